//! Copies of a broker's disk, and their restoration. The generations that expose a restored disk have tests of their own, so here the
//! broker simply knows of it when it registers.

use crate::Ablation;
use crate::world::World;

impl World {
    /// Take a snapshot of a disk, whether its broker runs or not.
    pub(crate) fn back_up(&mut self, node: usize) -> bool {
        let broker = &mut self.brokers[node];
        broker.backup = Some(broker.disk.clone());
        true
    }

    /// Restore a snapshot, if every acknowledged record has another durable copy.
    pub(crate) fn restore(&mut self, node: usize) -> bool {
        let broker = &self.brokers[node];
        let Some(backup) = broker.backup.clone().filter(|it| it.directory == broker.disk.directory) else {
            return false;
        };
        if self.brokers.iter().any(|it| it.is_rolled_back) || self.record.durable.copies < 2 {
            return false;
        }
        self.kill(node);
        let broker = &mut self.brokers[node];
        (broker.disk, broker.is_rolled_back) = (backup, true);
        true
    }

    /// What a registration does first about a restored disk. Returns whether the disk's clean-shutdown marker counts.
    pub(crate) fn report_rollback(&mut self, node: usize) -> bool {
        let broker = &mut self.brokers[node];
        if !std::mem::take(&mut broker.is_rolled_back) || self.ablation == Some(Ablation::HidesRollback) {
            return true;
        }
        let directory = broker.disk.directory;
        if self.record.replicas.get(&broker.node) == Some(&directory) {
            self.record.roll_back(broker.node, &|it| it == directory);
        }
        false
    }
}
