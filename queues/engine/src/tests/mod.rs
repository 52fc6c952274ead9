//! Tests of whole stores on a log in memory.

mod bad_records;
mod behavior;
mod faults;
mod fixtures;
mod lost_records;
mod mqtt;
mod node;
mod operator;
mod oracle;
mod salvage;
mod scale;
mod single;
mod sources;
mod walk;
mod walk_clients;
mod windows;

pub(crate) use single::busy_store;
