//! What operators see of a relay.

use serde::{Deserialize, Serialize};

/// The state of a relay, in RabbitMQ's words.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum State {
    /// A connection is missing.
    #[default]
    Starting,
    /// Both connections are ready.
    Running,
    /// The operator has paused it.
    Paused,
    /// It cannot continue until it is restarted.
    Terminated,
}

/// Messages since the relay started on its broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counts {
    /// Confirmed by a shovel's target, or by a bridge's remote broker.
    pub sent: u64,
    /// Taken from a bridge's remote broker.
    pub received: u64,
    /// Held at present. A bridge's unfinished copy of the retained messages counts as one more.
    pub pending: u64,
    /// Given up, because they cannot be delivered.
    pub dropped: u64,
}

/// The status of a relay. Brokers exchange it as JSON, so fields can be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// The broker that runs it.
    pub node: Option<i32>,
    /// Its state.
    pub state: State,
    /// Why it does not forward at present.
    pub reason: Option<String>,
    /// Why it last gave up a message above QoS 0.
    pub last_drop: Option<String>,
    /// The version of MQTT that a bridge speaks to its remote broker.
    pub protocol: Option<String>,
    /// Its messages.
    pub counts: Counts,
}

impl Status {
    /// The status of a relay that does not run.
    #[must_use]
    pub fn idle(state: State, reason: Option<String>) -> Self {
        Self { state, reason, ..Self::default() }
    }
}
