//! What the metadata has about one partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{DirectoryId, LeaderEpoch, NodeId, PartitionEpoch, Uuid};
use net::protocol::records::partition_change_record::PartitionChangeRecord;
use net::protocol::records::partition_record::PartitionRecord as Wire;
use replication::{DurableSet, Moves, PartitionRecord};

/// One partition as the metadata has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, [`Uuid::ZERO`] where it is not known; empty if none is.
    pub directories: Vec<DirectoryId>,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966): who may lead if nobody is in sync.
    pub elr: Vec<NodeId>,
    /// The leader; -1 if there is none.
    pub leader: NodeId,
    /// Rises with every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Rises with every change of the record.
    pub partition_epoch: i32,
    /// Where everything acknowledged is durable; `None` means on a majority of the replicas in sync.
    pub durable: Option<Arc<DurableSet>>,
    /// Which of the replicas come or go, if any do.
    pub moves: Option<Arc<Moves>>,
    /// The last epoch that an unclean election began; 0 if there was none.
    pub unclean_epoch: LeaderEpoch,
}

/// A partition without the lists of its replicas' ids.
const PARTITION_BYTES: usize = 190;

impl PartitionImage {
    /// Kafka's value for a partition that nobody leads.
    pub const NO_LEADER: NodeId = NodeId(-1);

    /// One for tests, led by node 1 alone.
    #[cfg(test)]
    pub(crate) fn sample() -> Self {
        Self {
            replicas: vec![NodeId(1)],
            directories: vec![Uuid([3; 16])],
            isr: vec![NodeId(1)],
            elr: Vec::new(),
            leader: NodeId(1),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: 4,
            durable: None,
            moves: None,
            unclean_epoch: LeaderEpoch(0),
        }
    }

    /// A new one, led by the first that is in sync. An acknowledgement takes `copies` on stable storage.
    pub(super) fn created(
        directories: Vec<DirectoryId>,
        replicas: Vec<NodeId>,
        isr: Vec<NodeId>,
        copies: usize,
    ) -> Self {
        let leader = isr.first().copied().unwrap_or(Self::NO_LEADER);
        let (leader_epoch, partition_epoch, elr) = (LeaderEpoch(0), 0, Vec::new());
        let (durable, moves) = (None, None);
        let mut image = Self {
            replicas,
            directories,
            isr,
            elr,
            leader,
            leader_epoch,
            partition_epoch,
            durable,
            moves,
            unclean_epoch: leader_epoch,
        };
        image.durable = image.unusual(DurableSet { copies, ..image.usual_durable(&image.isr) });
        image
    }

    /// About what it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        let durable = self.durable.as_ref().map_or(0, |durable| 100 + 16 * durable.among.len());
        let moves = self.moves.as_ref().map_or(0, |moves| 25 * (moves.adding.len() + moves.removing.len()));
        let nodes = self.replicas.len() + self.isr.len() + self.elr.len() + moves;
        PARTITION_BYTES + 4 * nodes + 16 * self.directories.len() + durable
    }

    /// The log directory in which a node has its replica; [`Uuid::ZERO`] if that is not known.
    #[must_use]
    pub fn directory(&self, node: NodeId) -> DirectoryId {
        let place = self.replicas.iter().position(|replica| *replica == node);
        place.and_then(|place| self.directories.get(place).copied()).unwrap_or_default()
    }

    /// The same record with the replica of `node` in another log directory.
    #[must_use]
    pub fn in_directory(&self, node: NodeId, directory: DirectoryId) -> Self {
        let directories = self.replicas.iter().map(|replica| match *replica == node {
            true => directory,
            false => self.directory(*replica),
        });
        Self { directories: directories.collect(), partition_epoch: self.partition_epoch + 1, ..self.clone() }
    }

    /// The record that decisions about it are made on.
    #[must_use]
    pub fn record(&self) -> PartitionRecord {
        let isr: BTreeSet<NodeId> = self.isr.iter().copied().collect();
        let durable = match &self.durable {
            Some(durable) => DurableSet::clone(durable),
            None => self.usual_durable(&self.isr),
        };
        PartitionRecord {
            replicas: self.replicas.iter().map(|node| (*node, self.directory(*node))).collect(),
            isr,
            elr: self.elr.iter().copied().collect(),
            leader: Some(self.leader).filter(|leader| *leader != Self::NO_LEADER),
            leader_epoch: self.leader_epoch,
            partition_epoch: PartitionEpoch(self.partition_epoch),
            durable,
            moves: self.moves.as_deref().cloned().unwrap_or_default(),
            unclean_epoch: self.unclean_epoch,
        }
    }

    /// The same with the replicas in this order; those that it does not name come last.
    #[must_use]
    pub fn in_order(&self, order: &[NodeId]) -> Self {
        let place = |node: &NodeId| order.iter().position(|other| other == node).unwrap_or(order.len());
        let sorted = |nodes: &[NodeId]| {
            let mut nodes = nodes.to_vec();
            nodes.sort_by_key(place);
            nodes
        };
        let replicas = sorted(&self.replicas);
        let named = replicas.iter().map(|node| self.directory(*node)).collect();
        Self {
            directories: directories(named, replicas.len()),
            isr: sorted(&self.isr),
            elr: sorted(&self.elr),
            replicas,
            ..self.clone()
        }
    }

    /// How many replicas settings can ask for, see [`PartitionRecord::factor`].
    #[must_use]
    pub fn factor(&self) -> usize {
        let moving = self.moves.as_ref().map_or(0, |moves| moves.adding.len().max(moves.removing.len()));
        self.replicas.len() - moving.min(self.replicas.len())
    }

    /// The image of a record that was made of this one. New replicas come last.
    #[must_use]
    pub fn with_record(&self, record: &PartitionRecord) -> Self {
        let is_new = |node: &&NodeId| !self.replicas.contains(node);
        let before = self.replicas.iter().filter(|node| record.replicas.contains_key(node));
        let replicas: Vec<_> = before.chain(record.replicas.keys().filter(is_new)).copied().collect();
        let members =
            |set: &BTreeSet<NodeId>| replicas.iter().copied().filter(|it| set.contains(it)).collect();
        let named = replicas.iter().map(|node| record.replicas[node]).collect();
        let mut image = Self {
            directories: directories(named, replicas.len()),
            isr: members(&record.isr),
            elr: members(&record.elr),
            leader: record.leader.unwrap_or(Self::NO_LEADER),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch.0,
            durable: None,
            moves: moves(&record.moves.adding, &record.moves.removing),
            unclean_epoch: record.unclean_epoch,
            replicas,
        };
        image.durable = image.unusual(record.durable.clone());
        image
    }

    /// What `durable` is to say of this set.
    fn unusual(&self, durable: DurableSet) -> Option<Arc<DurableSet>> {
        (durable != self.usual_durable(&self.isr)).then(|| Arc::new(durable))
    }

    /// A majority of the members. It does not depend on settings, so that none of them can make a record say something
    /// else than it did.
    fn usual_durable(&self, isr: &[NodeId]) -> DurableSet {
        DurableSet { among: isr.iter().map(|node| self.directory(*node)).collect(), copies: majority(isr) }
    }

    /// What the log says.
    pub(super) fn from_wire(record: Wire) -> Self {
        let replicas = nodes(record.replicas);
        let mut image = Self {
            directories: directories(record.directories, replicas.len()),
            isr: nodes(record.isr),
            elr: nodes(record.eligible_leader_replicas.unwrap_or_default()),
            leader: NodeId(record.leader),
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: record.partition_epoch,
            durable: None,
            moves: moves(&nodes(record.adding_replicas), &nodes(record.removing_replicas)),
            unclean_epoch: LeaderEpoch(record.unclean_epoch),
            replicas,
        };
        if !record.durable_directories.is_empty() || record.durable_copies > 0 {
            let mut durable = image.usual_durable(&image.isr);
            if !record.durable_directories.is_empty() {
                durable.among = record.durable_directories.into_iter().collect();
            }
            if let Ok(copies @ 1..) = usize::try_from(record.durable_copies) {
                durable.copies = copies;
            }
            image.durable = image.unusual(durable);
        }
        image
    }

    /// The record of the log, without its topic and its number, and the version that it takes: as old as possible, since Apache
    /// Kafka may be set to an old one.
    pub(super) fn to_wire(&self) -> (Wire, i16) {
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let moves = self.moves.as_deref().cloned().unwrap_or_default();
        let usual = self.usual_durable(&self.isr);
        let durable = self.durable.as_deref().unwrap_or(&usual);
        let version = match (self.elr.is_empty(), self.directories.is_empty()) {
            (false, _) => 2,
            (true, has_none) => i16::from(!has_none),
        };
        let record = Wire {
            replicas: ids(&self.replicas),
            isr: ids(&self.isr),
            adding_replicas: moves.adding.iter().map(|node| node.0).collect(),
            removing_replicas: moves.removing.iter().map(|node| node.0).collect(),
            leader: self.leader.0,
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            unclean_epoch: self.unclean_epoch.0,
            eligible_leader_replicas: (!self.elr.is_empty()).then(|| ids(&self.elr)),
            durable_directories: match durable.among == usual.among {
                true => Vec::new(),
                false => durable.among.iter().copied().collect(),
            },
            durable_copies: match durable.copies == usual.copies {
                true => 0,
                false => i32::try_from(durable.copies).unwrap_or(i32::MAX),
            },
            ..Wire::default()
        };
        (record, version)
    }

    /// The record after a change that Apache Kafka has made.
    pub(super) fn changed(&self, change: PartitionChangeRecord) -> Self {
        let replicas = change.replicas.map_or_else(|| self.replicas.clone(), nodes);
        let has_new_leader = change.leader != SAME_LEADER;
        let before = self.moves.as_deref().cloned().unwrap_or_default();
        let moving = |named: Option<Vec<i32>>, before: BTreeSet<NodeId>| {
            named.map_or(before, |named| nodes(named).into_iter().collect())
        };
        let adding = moving(change.adding_replicas, before.adding);
        let removing = moving(change.removing_replicas, before.removing);
        Self {
            directories: match change.directories {
                Some(named) => directories(named, replicas.len()),
                None => directories(self.directories.clone(), replicas.len()),
            },
            replicas,
            isr: change.isr.map_or_else(|| self.isr.clone(), nodes),
            elr: change.eligible_leader_replicas.map_or_else(|| self.elr.clone(), nodes),
            leader: if has_new_leader { NodeId(change.leader) } else { self.leader },
            leader_epoch: LeaderEpoch(self.leader_epoch.0 + i32::from(has_new_leader)),
            partition_epoch: self.partition_epoch + 1,
            // Kafka does not know of it.
            durable: None,
            moves: moves(&adding, &removing),
            unclean_epoch: self.unclean_epoch,
        }
    }

    pub(super) fn check_invariants(&self) {
        let is_replica = |node: &NodeId| self.replicas.contains(node);
        let distinct: BTreeSet<_> = self.replicas.iter().collect();
        assert!(!self.replicas.is_empty(), "no replicas: {self:?}");
        assert_eq!(distinct.len(), self.replicas.len(), "a replica twice: {self:?}");
        let has_directories = self.directories.len() == self.replicas.len() || self.directories.is_empty();
        assert!(has_directories, "a directory for each replica, or none: {self:?}");
        assert!(self.isr.iter().all(is_replica), "in sync without being a replica: {self:?}");
        assert!(
            self.leader == Self::NO_LEADER || self.isr.contains(&self.leader),
            "the leader is not in sync: {self:?}"
        );
        self.record().check_invariants();
    }
}

/// Those that come and those that go, if there are any.
fn moves<'a>(
    adding: impl IntoIterator<Item = &'a NodeId>,
    removing: impl IntoIterator<Item = &'a NodeId>,
) -> Option<Arc<Moves>> {
    let [adding, removing] = [adding.into_iter().copied().collect(), removing.into_iter().copied().collect()];
    let moves = Moves { adding, removing };
    (!moves.is_empty()).then(|| Arc::new(moves))
}

fn majority(isr: &[NodeId]) -> usize {
    isr.len() / 2 + 1
}

fn nodes(ids: Vec<i32>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

/// Kafka's value for a leader that stays.
const SAME_LEADER: i32 = -2;

/// Kafka's word for a replica that no log directory was chosen for yet.
const UNASSIGNED: DirectoryId = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// The directories of a record, one for each replica; none if nothing is known of any.
fn directories(mut named: Vec<DirectoryId>, replicas: usize) -> Vec<DirectoryId> {
    named.resize(replicas, DirectoryId::ZERO);
    named.iter_mut().filter(|directory| **directory == UNASSIGNED).for_each(|it| *it = DirectoryId::ZERO);
    if named.iter().all(|directory| directory.is_zero()) { Vec::new() } else { named }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use replication::ReplicaConfig;

    use super::*;

    #[test]
    fn a_part_of_a_partition_changes_as_in_kafka() {
        let before = PartitionImage::sample();
        let fenced = PartitionChangeRecord { isr: Some(vec![]), leader: -1, ..Default::default() };
        let without_leader = before.changed(fenced);
        let expected = PartitionImage {
            isr: Vec::new(),
            leader: PartitionImage::NO_LEADER,
            leader_epoch: LeaderEpoch(4),
            partition_epoch: 5,
            ..before.clone()
        };
        assert_eq!(without_leader, expected);
        let moved = PartitionChangeRecord {
            replicas: Some(vec![1, 2]),
            adding_replicas: Some(vec![2]),
            ..Default::default()
        };
        let expected = PartitionImage {
            replicas: vec![NodeId(1), NodeId(2)],
            directories: vec![Uuid([3; 16]), Uuid::ZERO],
            partition_epoch: 5,
            moves: moves(&[NodeId(2)], &[]),
            ..before.clone()
        };
        assert_eq!(before.changed(moved), expected);
        let done = PartitionChangeRecord { adding_replicas: Some(vec![]), ..Default::default() };
        assert_eq!(expected.changed(done), PartitionImage { partition_epoch: 6, moves: None, ..expected });
    }

    #[test]
    fn a_record_says_where_acknowledged_records_are_durable() {
        let ids = |ids: &[u8]| ids.iter().map(|id| Uuid([*id; 16])).collect::<Vec<_>>();
        let image = |isr: &[i32], durable: Option<(&[u8], usize)>| PartitionImage {
            replicas: vec![NodeId(3), NodeId(1), NodeId(2)],
            directories: ids(&[3, 1, 2]),
            isr: isr.iter().copied().map(NodeId).collect(),
            leader: NodeId(isr[0]),
            durable: durable.map(|(among, copies)| {
                Arc::new(DurableSet { among: ids(among).into_iter().collect(), copies })
            }),
            ..PartitionImage::sample()
        };
        // What is to stand in the log: the directories, and how many of them.
        for (image, directories, copies) in [
            (image(&[3, 1, 2], None), 0, 0),
            (image(&[3, 1, 2], Some((&[1, 2, 3], 3))), 0, 3),
            (image(&[1, 2], Some((&[1, 2, 3], 2))), 3, 0),
            (image(&[1], Some((&[1, 2, 3], 2))), 3, 2),
        ] {
            let (wire, _) = image.to_wire();
            assert_eq!(
                (wire.durable_directories.len(), wire.durable_copies),
                (directories, copies),
                "{image:?}"
            );
            assert_eq!(PartitionImage::from_wire(wire), image);
            assert_eq!(image.with_record(&image.record()), image);
            image.check_invariants();
        }
        let mut shrunk = image(&[3, 1, 2], None).record();
        shrunk.fence(NodeId(3), &BTreeMap::new(), ReplicaConfig::default());
        let shrunk = image(&[3, 1, 2], None).with_record(&shrunk);
        assert_eq!((shrunk.isr.len(), shrunk.leader), (2, PartitionImage::NO_LEADER), "all are fenced");
        assert_eq!(
            shrunk.record().durable,
            DurableSet { among: ids(&[1, 2, 3]).into_iter().collect(), copies: 2 }
        );
    }

    #[test]
    fn what_kafka_says_of_directories_is_understood() {
        let (none, unassigned, lost) =
            (DirectoryId::ZERO, UNASSIGNED, Uuid([[0; 15].as_slice(), &[2]].concat().try_into().unwrap()));
        let some = Uuid([7; 16]);
        assert_eq!(directories(vec![], 2), []);
        assert_eq!(directories(vec![unassigned, none], 2), []);
        assert_eq!(directories(vec![unassigned, some], 2), [none, some]);
        assert_eq!(directories(vec![lost], 1), [lost], "not one that may be chosen anew");
        assert_eq!(directories(vec![some, some], 1), [some], "a record that is damaged");
    }
}
