//! Listeners and the connections that they have accepted, whatever their protocol.

pub(crate) mod address_overrides;
pub(crate) mod admission;
mod affinity;
pub(crate) mod clients;
pub mod connections;
pub(crate) mod first_bytes;
pub mod listener;
pub(crate) mod login;
pub(crate) mod moving;
pub(crate) mod protocol;
mod proxy_header;
pub mod rates;
pub mod session;
pub(crate) mod share_session;
pub(crate) mod shedding;
pub(crate) mod slots;
