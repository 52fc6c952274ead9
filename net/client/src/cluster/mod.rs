//! A cluster's state and health, and the changes that an operator makes to it. `millrace cluster` and the console share this code.

mod diagnosis;
mod health;
mod kinds;
mod outline;
pub mod plan;
mod requests;
mod seen;
mod survey;
pub mod transactions;

pub use diagnosis::{Cause, Diagnosis, HEALTH_RESOURCE_TYPE, Health};
pub use health::{Problem, Severity, counted, is_degraded, named_brokers};
pub use kinds::{Kind, Scope};
pub use outline::{Outline, PartitionOutline};
pub use plan::{Assignment, Key};
pub use requests::{
    Moves, THROTTLED_RATES, moving, origins, plan_balance, plan_decommission,
    plan_decommission_with_leader_racks, request_elections, set_draining, set_throttled, set_throttled_rate,
    start_moves, targets, throttle, throttle_moves, undrain, unregister, with_leader_rack,
};
pub use seen::{
    QuorumMember, ReplicaCounts, Seen, ask_quorum, ask_topics, count_replicas, is_under_replicated,
};
pub use survey::Report;

use crate::{Error, name_of};

/// The resource types of the requests about settings.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const DRAINING: &str = "millrace.broker.draining";

/// Add what was attempted to an error's message. A refusal keeps its code.
fn with_context(attempt: &str, error: Error) -> Error {
    let text = format!("{attempt}: {error}");
    match error {
        Error::Refused { code, .. } => {
            let message = text.trim_end_matches(&format!(" ({})", name_of(code))).to_owned();
            Error::Refused { code, message: Some(message) }
        }
        Error::Connection { address, problem } => {
            Error::Connection { address: format!("{attempt}: {address}"), problem }
        }
        Error::Protocol(_) => Error::Protocol(text),
        other => other,
    }
}
