//! Messages, commands and events that the parts of Millrace's queues exchange.
#![forbid(unsafe_code)]

mod catalog;
mod command;
mod event;
mod ids;
mod message;

pub use catalog::*;
pub use command::*;
pub use event::*;
pub use ids::*;
pub use message::*;
