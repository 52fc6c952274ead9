//! AMQP 0-9-1 frames and channel state for the Millrace broker, without I/O.
#![forbid(unsafe_code)]

mod exception;
mod field;
mod frame;
mod method;
pub mod mutant;
mod output;
pub mod server;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use exception::{Code, Exception};
pub use field::{LongString, TableBuf};
pub use frame::{ContentHeader, FRAME_MAX, Frame, PROTOCOL_HEADER};
pub use method::Method;
pub use output::Output;
