//! What the removal of a broker does to the metadata quorum.

use std::sync::Arc;

use net::protocol::describe_cluster::DescribeClusterBroker;

use crate::cluster::Seen;
use crate::{Client, Result, address};

const BROKER_RESOURCE: i8 = 4;
/// The fewest voters that survive the failure of one.
const VOTERS_MIN: usize = 3;
/// The quorum has no more members.
const MEMBERS_MAX: usize = 16;

impl Client {
    /// A warning with its cure, if the cluster would not survive one failure after this broker is removed, because it is one of three voters
    /// and no running node can take its place.
    #[must_use]
    pub fn warning_before_removal(&self, seen: &Seen, id: i32) -> Option<String> {
        let voters = &seen.quorum.current_voters;
        if voters.len() != VOTERS_MIN || voters.iter().all(|voter| voter.replica_id != id) {
            return None;
        }
        let has_successor = seen.quorum.observers.iter().take(MEMBERS_MAX).any(|observer| {
            match seen.broker(observer.replica_id) {
                Ok(broker) => !broker.is_fenced && self.may_vote(broker).unwrap_or(false),
                // A controller-only node.
                Err(_) => observer.log_end_offset >= 0,
            }
        });
        (!has_successor).then(|| {
            format!(
                "broker {id} is one of three voters of the metadata quorum, and no running node is known to be able to take its place. \
                 Without it, the failure of either other voter stops the cluster. Start a node that may vote: one with the controller role, \
                 or one that joins with --join"
            )
        })
    }

    /// Whether a broker's settings let the controller promote it.
    fn may_vote(&self, broker: &DescribeClusterBroker) -> Result<bool> {
        let mut client = match self.relay() {
            Some(relay) => Self::relayed(Arc::clone(relay), broker.broker_id)?,
            None => Self::connect_with(&address::join(&broker.host, broker.port), self.security())?,
        };
        let settings = client.describe_configs(BROKER_RESOURCE, &broker.broker_id.to_string())?;
        let value = |key: &str| {
            settings.iter().find(|it| it.name == key).and_then(|it| it.value.as_deref()).unwrap_or("").trim()
        };
        // Roles apply only together with one of these.
        let has_roles = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"]
            .iter()
            .any(|key| !value(key).is_empty());
        Ok((!has_roles || value("process.roles").contains("controller"))
            && !value("millrace.quorum.votes").eq_ignore_ascii_case("false"))
    }
}
