//! RabbitMQ's `definitions.json`.

mod export;
mod import;
mod permissions;
mod policies;
mod report;
mod unknown_fields;

pub(crate) use export::export;
pub(crate) use import::import;
pub(crate) use unknown_fields::UnknownFields;

/// The runtime parameter that holds an operator policy.
const OPERATOR_POLICY: &str = "operator_policy";

/// Whether the broker itself creates the exchanges and queues with such a name.
fn is_reserved(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}
