//! Connections of clients: listeners, requests on their way in, responses on their way out, and the memory of both.

mod address_overrides;
mod admission;
pub(crate) mod connection;
pub(crate) mod connection_end;
pub mod connections;
mod first_bytes;
pub(crate) mod inbound_memory;
pub mod listener;
pub mod listening;
pub(crate) mod outgoing;
mod peer;
mod protocol;
pub mod rates;
pub(crate) mod response_sender;
mod slots;
pub mod slow_arrivals;
