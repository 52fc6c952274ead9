//! RabbitMQ's `definitions.json`.

mod export;
mod import;
mod permissions;

pub(crate) use export::export;
pub(crate) use import::import;

/// The runtime parameter that holds an operator policy.
const OPERATOR_POLICY: &str = "operator_policy";

/// Whether the broker itself creates the exchanges and queues with such a name.
fn is_reserved(name: &str) -> bool {
    name.is_empty() || name.starts_with("amq.")
}
