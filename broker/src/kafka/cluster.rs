//! What several APIs say about the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::NodeId;
use net::protocol::ErrorCode;
use runtime::Effects;
use security::acl::Operation;

use crate::kafka::access::{Access, THE_CLUSTER};
use crate::kafka::request::RequestContext;
use crate::listeners::session::Session;
use crate::metadata::{BrokerImage, ControllerError, MetadataImage};
use crate::shard::services::ShardServices;

/// The host and port under which this client should reach this broker: what `advertised.listeners` says for the listener
/// that it has connected to, or else the address that it has connected to.
#[must_use]
pub(super) fn advertised<E: Effects>(shard: &ShardServices<E>, context: &RequestContext) -> (String, i32) {
    let (host, port) = reached_at(shard, &context.session);
    (host, i32::from(port))
}

/// The same for whoever has connected.
#[must_use]
pub(crate) fn reached_at<E: Effects>(shard: &ShardServices<E>, session: &Session) -> (String, u16) {
    match shard.config().advertised_for(&session.listener) {
        Some(listener) => (listener.host.clone(), listener.port),
        None => {
            // An IPv4 client of a dual-stack listener shows up as ::ffff:a.b.c.d.
            let address = session.local_addr.ip().to_canonical();
            (address.to_string(), session.local_addr.port())
        }
    }
}

/// Check that a request is for this cluster, if it says for which.
pub(super) fn check_cluster<E: Effects>(
    shard: &ShardServices<E>,
    asked: Option<&str>,
) -> Result<(), ControllerError> {
    let own = &shard.identity.cluster_id;
    match asked {
        Some(asked) if asked != own => {
            let message = format!("This broker belongs to cluster {own}, not to cluster {asked}.");
            Err(ControllerError::new(ErrorCode::InconsistentClusterId, message))
        }
        _ => Ok(()),
    }
}

/// How a client has come: that says which brokers it can reach, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entrance {
    /// The listener. Clients reach other brokers by their listener of the same name.
    pub listener: Arc<str>,
    /// Where they reach this one.
    pub here: (String, i32),
}

/// A broker as a client is told of it.
pub(super) struct ReachableBroker {
    pub(super) id: NodeId,
    pub(super) host: String,
    pub(super) port: i32,
    pub(super) rack: Option<String>,
    pub(super) is_fenced: bool,
}

impl Entrance {
    /// That of the client that asks.
    pub(super) fn of<E: Effects>(shard: &ShardServices<E>, context: &RequestContext) -> Self {
        Self { listener: Arc::clone(&context.session.listener), here: advertised(shard, context) }
    }

    /// A broker, if it has such a listener.
    pub(super) fn reach<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        broker: &BrokerImage,
    ) -> Option<ReachableBroker> {
        let (host, port) = if broker.id == shard.identity.node_id {
            self.here.clone()
        } else {
            let endpoint = broker.endpoint(&self.listener)?;
            (endpoint.host.clone(), i32::from(endpoint.port))
        };
        let (rack, is_fenced) = (broker.rack.clone(), broker.is_fenced);
        Some(ReachableBroker { id: broker.id, host, port, rack, is_fenced })
    }

    /// The brokers of a Metadata response: the unfenced ones, or else all, or else this one.
    ///
    /// All are fenced for a moment when a whole cluster restarts. librdkafka forgets each broker that a response lacks, and after an
    /// empty list it may never connect again.
    pub(super) fn listed<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        image: &MetadataImage,
    ) -> Vec<ReachableBroker> {
        let mut brokers: Vec<_> = image.brokers().filter_map(|broker| self.reach(shard, broker)).collect();
        if brokers.iter().any(|broker| !broker.is_fenced) {
            brokers.retain(|broker| !broker.is_fenced);
        }
        if brokers.is_empty() {
            let (id, (host, port)) = (shard.identity.node_id, self.here.clone());
            brokers.push(ReachableBroker { id, host, port, rack: None, is_fenced: true });
        }
        brokers
    }

    /// A broker that serves, and can be reached.
    pub(super) fn serving<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        image: &MetadataImage,
        id: NodeId,
    ) -> Option<ReachableBroker> {
        let broker = image.broker(id).filter(|broker| !broker.is_fenced)?;
        self.reach(shard, broker)
    }
}

/// Those of these leaders that a client can turn to (KIP-951).
pub(super) fn reachable<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    leaders: BTreeSet<NodeId>,
) -> Vec<ReachableBroker> {
    if leaders.is_empty() {
        return Vec::new();
    }
    let (image, entrance) = (shard.image(), Entrance::of(shard, context));
    leaders.into_iter().filter_map(|id| entrance.serving(shard, &image, id)).collect()
}

/// Kafka's value for "authorized operations were not asked for".
pub(super) const OPERATIONS_NOT_ASKED: i32 = i32::MIN;

/// The operations on a topic that exist, as a bit field of `AclOperation` codes; without an authorizer all are allowed:
/// READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS.
pub(super) const TOPIC_OPERATIONS: i32 =
    (1 << 3) | (1 << 4) | (1 << 5) | (1 << 6) | (1 << 7) | (1 << 8) | (1 << 10) | (1 << 11);

/// The operations on the cluster: CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE.
const CLUSTER_OPERATIONS: i32 = (1 << 5) | (1 << 7) | (1 << 8) | (1 << 9) | (1 << 10) | (1 << 11) | (1 << 12);

/// Those that the client may do. They are shown only to a client that may describe the cluster.
pub(super) fn cluster_operations<E: Effects>(access: &Access<'_, E>) -> i32 {
    if access.may(Operation::Describe, THE_CLUSTER) {
        access.operations(THE_CLUSTER, CLUSTER_OPERATIONS)
    } else {
        0
    }
}
