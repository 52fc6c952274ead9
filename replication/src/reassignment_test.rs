//! What becomes of a partition that goes to other replicas, step by step.

use std::collections::BTreeMap;

use model::{BrokerEpoch, DirectoryId, LeaderEpoch, NodeId};

use crate::{BrokerState, Brokers, Durability, IsrProposal, PartitionRecord, ReplicaConfig, Settle};

/// One that may have four replicas, and the brokers 0 to 3.
struct Partition {
    record: PartitionRecord,
    brokers: Brokers,
    config: ReplicaConfig,
}

fn replicas(nodes: &[i32]) -> BTreeMap<NodeId, DirectoryId> {
    let directory = |node: i32| model::Uuid([u8::try_from(node).unwrap() + 1; 16]);
    nodes.iter().map(|node| (NodeId(*node), directory(*node))).collect()
}

fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(ToString::to_string).collect()
}

impl Partition {
    fn new(nodes: &[i32], min_insync_replicas: usize) -> Self {
        let config = ReplicaConfig::new(min_insync_replicas, Durability::QuorumFsync);
        let state = BrokerState { epoch: BrokerEpoch(10), is_fenced: false };
        Self {
            record: PartitionRecord::new(replicas(nodes), NodeId(nodes[0]), config),
            brokers: (0..4).map(|node| (NodeId(node), state)).collect(),
            config,
        }
    }

    /// The replicas, the ISR and the leader behind a step.
    fn after(&mut self, step: impl FnOnce(&mut PartitionRecord, &Brokers, ReplicaConfig)) -> String {
        step(&mut self.record, &self.brokers, self.config);
        self.record.go_on(&self.brokers, self.config);
        self.record.check_invariants();
        let PartitionRecord { replicas, isr, leader, .. } = &self.record;
        format!("{} {} {}", ids(replicas.keys()), ids(isr), leader.map_or(-1, |leader| leader.0))
    }

    fn reassign(&mut self, nodes: &[i32]) -> String {
        self.after(|record, _, _| record.reassign(&replicas(nodes)))
    }

    /// The leader asks for this ISR.
    fn join(&mut self, isr: &[i32]) -> String {
        self.after(|record, brokers, config| {
            let leader = record.leader.unwrap();
            let said = |node: i32| (node != leader.0).then_some(BrokerEpoch(10));
            let proposal = IsrProposal {
                leader_epoch: record.leader_epoch,
                partition_epoch: record.partition_epoch,
                isr: isr.iter().map(|node| (NodeId(*node), said(*node))).collect(),
            };
            record.alter_isr(leader, &proposal, brokers, config).unwrap();
        })
    }

    fn settle(&mut self) -> String {
        self.after(|record, _, config| {
            let (leader_epoch, partition_epoch) = (record.leader_epoch, record.partition_epoch);
            let settle = Settle { leader_epoch, partition_epoch, copies: config.copies(record.isr.len()) };
            record.settle(record.leader.unwrap(), settle).unwrap();
        })
    }

    fn fence(&mut self, node: i32) -> String {
        self.brokers.get_mut(&NodeId(node)).unwrap().is_fenced = true;
        self.after(|record, brokers, config| record.fence(NodeId(node), brokers, config))
    }
}

#[test]
fn the_old_ones_leave_when_the_new_ones_have_everything_on_disk() {
    let mut partition = Partition::new(&[0, 1], 1);
    assert_eq!(partition.reassign(&[2, 3]), "0123 01 0");
    assert_eq!(partition.join(&[0, 1, 2]), "0123 012 0", "one is missing");
    assert_eq!(partition.join(&[0, 1, 2, 3]), "0123 23 2", "the leader goes, too");
    assert_eq!(partition.record.durable.among.len(), 4);
    assert!(partition.record.has_left(NodeId(0), partition.config));
    let epoch = partition.record.leader_epoch;
    assert_eq!(partition.settle(), "23 23 2");
    assert!(partition.record.moves.is_empty() && partition.record.leader_epoch > epoch);
    assert!(partition.record.is_settled(partition.config));
}

#[test]
fn who_goes_comes_back_while_the_others_cannot_do_without() {
    let mut partition = Partition::new(&[0, 1], 2);
    partition.reassign(&[0, 2]);
    assert_eq!(partition.join(&[0, 1, 2]), "012 02 0");
    assert_eq!(partition.fence(2), "012 0 0");
    assert!(!partition.record.has_left(NodeId(1), partition.config));
    assert_eq!(partition.join(&[0, 1]), "012 01 0");
    partition.brokers.get_mut(&NodeId(2)).unwrap().is_fenced = false;
    assert_eq!((&*partition.join(&[0, 1, 2]), &*partition.settle()), ("012 02 0", "02 02 0"));
}

#[test]
fn a_dead_broker_is_replaced() {
    let mut partition = Partition::new(&[0, 1, 2], 2);
    partition.fence(2);
    assert_eq!(partition.reassign(&[0, 1, 3]), "0123 01 0");
    assert_eq!(partition.join(&[0, 1, 3]), "0123 013 0", "what was acknowledged before may be on its disk");
    assert_eq!(partition.settle(), "013 013 0");
}

#[test]
fn there_are_more_or_fewer() {
    let mut partition = Partition::new(&[0], 1);
    assert_eq!((partition.reassign(&[0, 1, 2]), partition.record.factor()), ("012 0 0".to_owned(), 1));
    partition.join(&[0, 1]);
    assert!(!partition.record.moves.is_empty());
    partition.join(&[0, 1, 2]);
    assert!(partition.record.moves.is_empty(), "nobody has to go");
    assert_eq!((partition.record.factor(), partition.record.leader_epoch), (3, LeaderEpoch(0)));
    partition.fence(0);
    assert_eq!(partition.reassign(&[0, 1]), "012 12 1", "fewer begin with all that stay");
    partition.brokers.get_mut(&NodeId(0)).unwrap().is_fenced = false;
    assert_eq!((&*partition.join(&[0, 1, 2]), &*partition.settle()), ("012 01 1", "01 01 1"));
}

#[test]
fn another_reassignment_takes_the_place_of_the_first() {
    let mut partition = Partition::new(&[0, 1], 1);
    partition.reassign(&[0, 2]);
    partition.join(&[0, 1, 2]);
    assert_eq!(partition.reassign(&[0, 3]), "0123 02 0");
    let moves = &partition.record.moves;
    assert_eq!((&*ids(&moves.adding), &*ids(&moves.removing)), ("23", "12"));
    assert_eq!(partition.join(&[0, 2, 3]), "0123 03 0");
    assert_eq!(partition.settle(), "03 03 0");
}

#[test]
fn a_reassignment_is_cancelled() {
    let mut partition = Partition::new(&[0, 1], 1);
    let cancel = |partition: &mut Partition| {
        let original = partition.record.original();
        partition.after(|record, _, _| record.reassign(&original))
    };
    partition.reassign(&[2, 3]);
    assert_eq!(cancel(&mut partition), "01 01 0", "none has anything that counts");
    partition.reassign(&[2, 3]);
    partition.join(&[0, 1, 2]);
    assert_eq!(cancel(&mut partition), "0123 01 0");
    assert_eq!(partition.settle(), "01 01 0");
}
