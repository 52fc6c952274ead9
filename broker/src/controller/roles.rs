//! How the active controller learns of Kafka's `process.roles`. Both ways use frames that older versions accept.
//!
//! | role | what the node sends | effect |
//! |---|---|---|
//! | broker | a marker among the features of its registration | it is never promoted to voter |
//! | broker | a second marker there, and after its join request | it is an observer: it fetches the metadata, and no controller connects to it |
//! | controller | no registration, and heartbeats without a broker epoch | it has a session, so it can be promoted |
//!
//! A broker gets its session only after its registration is committed, so it cannot be promoted before its marker is known.

use std::rc::Rc;

use model::{BrokerEpoch, NodeId};
use replication::link::{LeaderReply, LeaderRequest, Registration};
use replication::quorum::MEMBERS_MAX;
use replication::{BrokerRole, Heartbeat};
use runtime::Effects;

use super::{Controller, ControllerHost};
use crate::config::{BrokerConfig, NodeRole};
use crate::metadata::{MetadataImage, QuorumMember};

const BROKER_ONLY: &str = "millrace.broker.only";

/// Older broker-only nodes lack it, because they expect to be learners.
pub(crate) const ONLY_OBSERVES: &str = "millrace.only.observes";

/// The epoch in the heartbeats of a controller-only node.
pub(super) const NO_BROKER_EPOCH: BrokerEpoch = BrokerEpoch(-1);

/// Add the markers to the registration of a broker-only node. One that is still a voter is no observer.
pub(crate) fn with_role(
    mut registration: Registration,
    config: &BrokerConfig,
    is_observer: bool,
) -> Registration {
    if config.quorum().role == NodeRole::Broker {
        registration.features.push((BROKER_ONLY.to_owned(), 0, 1));
        registration.features.extend(is_observer.then(|| (ONLY_OBSERVES.to_owned(), 0, 1)));
    }
    registration
}

pub(super) fn is_broker_only(image: &MetadataImage, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.features.iter().any(|it| it.name == BROKER_ONLY))
}

pub(super) fn only_observes(image: &MetadataImage, node: NodeId) -> bool {
    image.broker(node).is_some_and(|broker| broker.features.iter().any(|it| it.name == ONLY_OBSERVES))
}

/// Whether `node` can become a member of the quorum. A place is reserved for each node of `controller.quorum.voters`.
pub(super) fn has_place(config: &BrokerConfig, members: &[QuorumMember], node: NodeId) -> bool {
    let listed = config.quorum().controllers.iter().filter_map(|listed| listed.id.map(NodeId));
    let missing: Vec<NodeId> = listed.filter(|id| members.iter().all(|it| it.node_id != *id)).collect();
    let reserved = if missing.contains(&node) { 0 } else { missing.len() };
    members.iter().any(|it| it.node_id == node) || members.len() + reserved < MEMBERS_MAX
}

impl<E: Effects> Controller<E> {
    /// Tell the active controller that this controller-only node is running.
    pub(crate) async fn send_controller_heartbeat<H: ControllerHost<E>>(self: &Rc<Self>, host: &H) {
        let (node, applied) = (host.node_id(), self.committed_offset());
        let heartbeat = Heartbeat { node, epoch: NO_BROKER_EPOCH, applied, wants_shutdown: false };
        let _sent_again = self.have_done(host, LeaderRequest::Heartbeat { heartbeat }).await;
    }

    /// Renew the session of a controller-only node.
    pub(super) fn hear_controller<H: ControllerHost<E>>(&self, host: &H, node: NodeId) -> LeaderReply {
        // A node that was a broker before must be fenced first, which takes the end of its old session.
        let is_serving = self.image().broker(node).is_some_and(|broker| !broker.is_fenced);
        let is_member = self.members().unwrap_or_default().iter().flatten().any(|it| it.node_id == node);
        if is_member && !is_serving {
            self.with_sessions(host, |sessions, now| sessions.register(node, NO_BROKER_EPOCH, now));
        }
        LeaderReply::Heard { role: BrokerRole::Fenced }
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;
    use crate::config::StaticSettings;

    #[test]
    fn brokers_leave_places_for_the_listed_voters() {
        let mut settings = StaticSettings::default();
        settings.add("controller.quorum.voters", "1@a:1,101@b:1,102@c:1", "test");
        let (listing, plain) = (settings.build().unwrap(), BrokerConfig::default());
        let member = |id| QuorumMember { node_id: NodeId(id), directory: Uuid([1; 16]), endpoint: None };
        for (config, members, node, expected) in [
            (&listing, 13, 50, true),
            (&listing, 14, 50, false),
            (&listing, 14, 101, true),
            (&listing, 14, 14, true),
            (&plain, 15, 50, true),
            (&plain, 16, 50, false),
            (&plain, 16, 16, true),
        ] {
            let members: Vec<_> = (1..=members).map(member).collect();
            assert_eq!(has_place(config, &members, NodeId(node)), expected, "{node} and {}", members.len());
        }
    }
}
