//! Messages, commands and events that the parts of Millrace's queues exchange.
#![forbid(unsafe_code)]

mod catalog;
mod command;
pub mod convert;
pub mod death;
mod event;
mod feed;
mod ids;
mod message;
pub mod mqtt;
mod properties;
mod queue_headers;
mod share;
mod table;
mod wall_clock;

pub use catalog::*;
pub use command::*;
pub use event::*;
pub use feed::*;
pub use ids::*;
pub use message::*;
pub use properties::*;
pub use queue_headers::*;
pub use share::*;
pub use table::*;
pub use wall_clock::*;
