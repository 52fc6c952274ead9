//! Balances a cluster: moves leaders and replicas by measured traffic and disk use, and replaces the replicas of brokers that are gone.
//!
//! [`Balancer`] is a pure state machine. It is given [`Report`]s, a picture of the [`Cluster`] and the time, and returns
//! [`Action`]s, throttle rates and a [`Status`]. Its only durable state is the list of its moves in progress, which the caller stores.
#![forbid(unsafe_code)]

mod cluster;
mod combination;
mod describe;
mod layout;
mod loads;
mod machine;
mod moves;
pub mod mutant;
mod notes;
mod planner;
mod running;
mod settings;
#[cfg(test)]
mod simulation;
mod status;
mod throttle;

pub use cluster::{Broker, Cluster, Key, Partition};
pub use loads::{BrokerSample, PartitionSample, Report};
pub use machine::{Balancer, Output};
pub use moves::{Action, MOVE_PREFIX, Move};
pub use settings::Settings;
pub use status::{
    BrokerStatus, Entry, Goal, LISTED_MAX, MODE_SETTING, Mode, MoveStatus, RESOURCE_TYPE, State, Status,
};
pub use throttle::{LatencyWatch, p99};

/// Round an estimate to a whole number.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(value: f64) -> u64 {
    value.round() as u64
}
