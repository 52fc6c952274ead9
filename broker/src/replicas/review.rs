//! What the replicas of a shard want of the controller as time passes: leaders another ISR, and those that cannot be used that others do
//! without them. Only partitions to which something has happened are looked at: thousands at rest cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use model::{LeaderEpoch, NodeId};
use replication::lane::PartitionKey;
use replication::link::Alteration;
use replication::{LagLimits, RecoveryReport, Settle};
use runtime::{Clock, Effects, yield_now};

use super::replica_manager::VISITED_AT_ONCE;
use super::{ControllerRequests, ReplicaManager};

/// How often they are looked at.
const INTERVAL: Duration = Duration::from_millis(100);

impl<E: Effects> ReplicaManager<E> {
    /// Have replicas of this shard ask `controller` for what they want, from now on.
    pub fn ask(&self, controller: Rc<dyn ControllerRequests>) {
        self.tasks.set_controller(controller);
    }

    /// What this shard has of partitions that nobody leads, for the controller to choose a leader by.
    #[must_use]
    pub fn recovery_reports(&self) -> Vec<(PartitionKey, RecoveryReport)> {
        let report =
            |key: &PartitionKey| Some((*key, self.hosted(key.topic, key.partition)?.recovery_report()?));
        self.tasks.restless.borrow().iter().filter_map(report).collect()
    }

    /// Look at the replicas until the broker stops.
    pub async fn review(self: Rc<Self>, limits: LagLimits) {
        // Of each replica that cannot be used, in which epoch that was found.
        let (mut fenced, mut unusable) = (BTreeSet::new(), BTreeMap::new());
        let is_strict = self.config().is_set("replica.lag.time.max.ms");
        while !self.is_stopping() {
            let is_fenced: BTreeSet<NodeId> =
                self.image().brokers().filter(|it| !it.is_active()).map(|it| it.id).collect();
            if is_fenced != fenced {
                fenced = is_fenced;
                self.tasks.restless.borrow_mut().extend(self.replicated.borrow().iter());
            }
            let restless: Vec<_> = self.tasks.restless.borrow().iter().copied().collect();
            for some in restless.chunks(VISITED_AT_ONCE).take_while(|_| !self.may_lag()) {
                for key in some {
                    let is_at_rest = match self.hosted(key.topic, key.partition).filter(|it| it.is_usable()) {
                        Some(partition) => {
                            unusable.remove(key);
                            partition.review(limits, is_strict, &fenced)
                        }
                        None => self.withdraw(*key, &mut unusable),
                    };
                    if is_at_rest {
                        self.tasks.restless.borrow_mut().remove(key);
                    }
                }
                yield_now().await;
            }
            self.effects.clock().sleep(INTERVAL).await;
        }
    }

    /// Have the others do without a replica that cannot be used; once they can, have it copied again if its repair asks for that. Say whether there is
    /// nothing to do until its record changes.
    fn withdraw(
        self: &Rc<Self>,
        key: PartitionKey,
        found_in: &mut BTreeMap<PartitionKey, LeaderEpoch>,
    ) -> bool {
        let image = self.image();
        let is_hosted = self.hosted.borrow().contains_key(&(key.topic, key.partition));
        let record =
            image.partition(key).filter(|it| it.replicas.len() > 1 && it.replicas.contains(&self.node));
        let Some(record) = record.filter(|_| is_hosted).map(|it| it.record()) else {
            found_in.remove(&key);
            return true;
        };
        let leader_epoch = record.leader_epoch;
        let may_count = *found_in.entry(key).or_insert(leader_epoch) == leader_epoch;
        if may_count || record.isr.contains(&self.node) || record.elr.contains(&self.node) {
            self.tasks.alter(key, Alteration::Withdraw { leader_epoch });
            return false;
        }
        let source = self.log_changes.intact_sources.borrow().get(&key).copied();
        if source.is_none() || source != record.leader {
            return true;
        }
        if !record.durable.among.contains(&record.replicas[&self.node]) {
            self.replace_log(key);
        } else if record.durable.copies > 1 {
            let settle = Settle { leader_epoch, partition_epoch: record.partition_epoch, copies: 0 };
            self.tasks.alter(key, Alteration::Settle { settle });
            return false;
        }
        true
    }
}
