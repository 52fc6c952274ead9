//! RabbitMQ's `definitions.json`, and the import of Mosquitto's users.

mod export;
mod import;
mod mosquitto;
mod parameters;
mod permissions;
mod policies;
mod report;
mod unknown_fields;
mod users;

pub(crate) use export::export;
pub(crate) use import::import;
pub use import::{load, preview};
pub(crate) use mosquitto::import as import_mosquitto;
pub(crate) use parameters::Encoded;
pub(crate) use unknown_fields::UnknownFields;

/// Why a broker refuses users with restricted rights.
pub(crate) const NOT_ENFORCED: &str = "this broker would not restrict users to their permissions; set authorizer.class.name, and leave allow.everyone.if.no.acl.found false";

/// The runtime parameter that holds an operator policy.
const OPERATOR_POLICY: &str = "operator_policy";

/// Whether the broker itself creates the exchanges and queues with such a name.
fn is_reserved(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}
