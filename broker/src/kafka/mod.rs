//! The Kafka front end: connections, the way of a request to its handler and back, and one handler per API.

mod access;
mod answer_room;
pub(crate) mod cluster;
pub(crate) mod connection;
pub mod dispatch;
pub(crate) mod forwarding;
pub mod handlers;
pub(crate) mod inbound_memory;
pub mod listening;
mod named_topic;
mod named_twice;
pub(crate) mod outgoing;
mod pace;
mod peer;
pub mod reply;
pub mod request;
mod request_limits;
pub(crate) mod response_sender;
pub mod throttle;
