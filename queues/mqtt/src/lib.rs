//! MQTT 3.1, 3.1.1 and 5 for the Millrace broker, without I/O: packets, connection state and WebSocket framing.
#![forbid(unsafe_code)]

mod field;
pub mod mutant;
mod packet;
mod property;
mod reason;
pub mod server;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod topic;
mod websocket;

pub use packet::{Ack, Connect, Options, Packet, Publish, RetainHandling, Version, Will};
pub use property::{Properties, Property};
pub use reason::{Error, Reason};
