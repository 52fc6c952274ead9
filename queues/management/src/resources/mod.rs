//! The handlers, with one module for each kind of object.

pub(crate) mod bindings;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod exchanges;
pub(crate) mod global_parameters;
pub(crate) mod health;
pub(crate) mod limits;
pub(crate) mod messages;
pub(crate) mod mqtt;
pub(crate) mod parameters;
pub(crate) mod permissions;
pub(crate) mod policies;
pub(crate) mod queues;
pub(crate) mod relays;
pub(crate) mod storage;
pub(crate) mod topic_permissions;
pub(crate) mod users;
pub(crate) mod vhosts;
