//! Delivery of single messages with acknowledgements: queues and share groups. No wire type is known here.

pub(crate) mod access;
pub(crate) mod acquire;
pub(crate) mod connection;
pub(crate) mod dependencies;
pub(crate) mod feeds;
pub(crate) mod gateway;
pub(crate) mod limits;
pub(crate) mod losses;
pub(crate) mod pipes;
pub(crate) mod registry;
pub(crate) mod relays;
pub(crate) mod routes;
mod scratch;
pub(crate) mod sharer;
pub(crate) mod shares;
pub(crate) mod store;
pub(crate) mod streams;
pub(crate) mod topology;
pub(crate) mod wall_clock;
