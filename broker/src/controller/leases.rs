//! Which heartbeats renew a broker's lease. A broker with a lease answers clients as the leader of what its metadata says it leads.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{NodeId, Offset};
use replication::lane::PartitionKey;
use replication::link::LeaderReply;
use replication::{BrokerRole, Heartbeat};
use runtime::{Clock, Effects, Monotonic};

use super::{Committed, Controller, ControllerHost};
use crate::metadata::{ControllerError, MetadataImage};

/// For each broker, the metadata offset at which it last lost a leadership.
#[derive(Debug, Default)]
pub(super) struct LostLeaderships(BTreeMap<NodeId, Offset>);

impl LostLeaderships {
    /// Note a committed change that ends at `end`.
    pub(super) fn note(&mut self, change: &Committed, end: Offset) {
        for (topic, partition) in change.delta.partitions() {
            let leader =
                |image: &MetadataImage| Some(image.partition(PartitionKey { topic, partition })?.leader);
            if let Some(former) =
                leader(&change.before).filter(|former| leader(&change.image) != Some(*former))
            {
                self.0.insert(former, end);
            }
        }
    }

    /// Whether the sender of a heartbeat still believes that it leads a partition that it has lost.
    fn is_unaware(&self, heartbeat: &Heartbeat) -> bool {
        self.0.get(&heartbeat.node).is_some_and(|lost_at| heartbeat.applied < *lost_at)
    }
}

impl<E: Effects> Controller<E> {
    /// The end of this broker's lease after an answered heartbeat that was sent at `sent`.
    pub(crate) fn lease_end(&self, sent: Monotonic, session: Duration) -> Monotonic {
        let end = sent + session;
        if self.leads() { end.min(self.log.quorum().contact().own_lease_end(session)) } else { end }
    }

    /// Take in a heartbeat. A broker that is reported as fenced while its own metadata says otherwise does not renew its lease.
    ///
    /// # Errors
    /// [`ControllerError`]: the broker has to register, or to catch up with the metadata.
    pub(super) fn answer_heartbeat<H: ControllerHost<E>>(
        &self,
        host: &H,
        heartbeat: Heartbeat,
    ) -> Result<LeaderReply, ControllerError> {
        let is_active = self
            .image()
            .broker(heartbeat.node)
            .is_some_and(|it| it.is_active() && it.epoch == heartbeat.epoch);
        if is_active && !heartbeat.wants_shutdown && self.lost_leaderships.borrow().is_unaware(&heartbeat) {
            // Its session ends with its lease. Otherwise it would keep leaderships that it cannot serve.
            return Err(ControllerError::timed_out());
        }
        let role = self.hear(host, heartbeat)?;
        if !self.log.quorum().contact().may_grant_leases(self.effects.clock().now()) {
            return Ok(LeaderReply::NotController);
        }
        let is_being_fenced =
            self.in_flight.borrow().newest().broker(heartbeat.node).is_some_and(|it| it.is_fenced);
        let is_stale = is_being_fenced || self.lost_leaderships.borrow().is_unaware(&heartbeat);
        Ok(LeaderReply::Heard {
            role: if is_stale && role != BrokerRole::Gone { BrokerRole::Fenced } else { role },
        })
    }
}
