//! Requests to change the topology, and their results.

use queue_types::{GatewayId, QueueId, Target};
use serde::{Deserialize, Serialize};

use crate::mqtt::Edit;
use crate::{Binding, ExchangeSpec, Name, Owner, PolicyKind, PolicySpec, QueueSpec, VhostSpec};

/// A request to change the topology. Each is idempotent. `by` is the requesting connection, if there is one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Change {
    /// Create a virtual host or replace its properties.
    PutVhost { vhost: Name, spec: VhostSpec },
    /// Delete a virtual host and everything in it.
    DeleteVhost { vhost: Name },
    /// Create an exchange, or check that the existing one is equivalent.
    DeclareExchange { vhost: Name, name: Name, spec: ExchangeSpec },
    /// Delete an exchange with its bindings and its delayed messages.
    DeleteExchange { vhost: Name, name: Name, if_unused: bool },
    /// Create a queue, or check that the existing one is equivalent.
    DeclareQueue { vhost: Name, name: Name, spec: QueueSpec, by: Option<Owner>, naming: Naming },
    /// Remove a queue with its bindings.
    RemoveQueue { id: QueueId },
    /// Remove the exclusive queues of a connection.
    Release { owner: Owner },
    /// Add a binding.
    Bind { vhost: Name, binding: Binding, by: Option<Owner> },
    /// Remove a binding.
    Unbind { vhost: Name, binding: Binding, by: Option<Owner> },
    /// Create or replace a policy.
    PutPolicy { vhost: Name, kind: PolicyKind, name: Name, spec: PolicySpec },
    /// Delete a policy.
    DeletePolicy { vhost: Name, kind: PolicyKind, name: Name },
    /// Remove the exclusive queues and unlogged subscriptions of `lost` gateways, and auto-delete exchanges that have lost their bindings.
    CleanUp { lost: Vec<GatewayId> },
    /// Edit MQTT subscriptions. Each edit has its connection's epoch, and is skipped if its persistent session has had a higher one.
    Subscriptions { edits: Vec<(u64, Edit)> },
    /// Remove the subscriptions of persistent MQTT sessions that have ended.
    EndSessions { sessions: Vec<QueueId> },
}

/// Which side chose the name of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Naming {
    /// The client, which must not use the prefix `amq.`.
    Client,
    /// The broker.
    Server,
}

/// The result of a [`Change`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// False if the topology was already as requested.
    pub changed: bool,
    /// The queue of a [`Change::DeclareQueue`].
    pub queue: Option<(QueueId, Target)>,
}
