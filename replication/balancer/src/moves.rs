//! A move, and the form in which it is stored.

use model::{NodeId, PartitionId};

use crate::{Goal, Key};

/// The start of the names under which moves in progress are stored, among the dynamic settings of all brokers.
pub const MOVE_PREFIX: &str = "millrace.balancer.move.";

const FORMAT_VERSION: &str = "1";
const GOALS: [(Goal, &str); 4] =
    [(Goal::Replace, "replace"), (Goal::Rack, "rack"), (Goal::Disk, "disk"), (Goal::Traffic, "traffic")];

/// A new preferred leader for a partition, or the exchange of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub key: Key,
    /// Its replicas before the move.
    pub from: Vec<NodeId>,
    /// Its replicas after the move. The first one leads.
    pub to: Vec<NodeId>,
    /// What the move is for.
    pub goal: Goal,
}

/// A change of the metadata. Each is atomic, and is skipped if the partition has been reassigned meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Reassign the partition. Store the move if it adds a replica; otherwise elect the first replica.
    Start(Move),
    /// Restore the former replicas, and delete the stored move.
    Cancel(Move),
    /// Delete the stored move.
    Forget(Move),
}

impl Move {
    /// The broker that gets a replica.
    #[must_use]
    pub fn added(&self) -> Option<NodeId> {
        self.to.iter().copied().find(|node| !self.from.contains(node))
    }

    /// The name under which a move of this partition is stored.
    #[must_use]
    pub fn stored_name(key: Key) -> String {
        format!("{MOVE_PREFIX}{}.{}", key.topic, key.partition)
    }

    /// The stored value, such as `1 traffic 1,2,3 4,2,3`.
    #[must_use]
    pub fn stored_value(&self) -> String {
        let list = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(",");
        let goal = GOALS.iter().find(|(goal, _)| *goal == self.goal).map_or("", |(_, name)| name);
        format!("{FORMAT_VERSION} {goal} {} {}", list(&self.from), list(&self.to))
    }

    /// Read a stored move. `None` for any other setting, and for an unknown format.
    #[must_use]
    pub fn from_stored(name: &str, value: &str) -> Option<Self> {
        let (topic, partition) = name.strip_prefix(MOVE_PREFIX)?.split_once('.')?;
        let key = Key { topic: topic.parse().ok()?, partition: PartitionId(partition.parse().ok()?) };
        let [FORMAT_VERSION, goal, from, to] = Vec::from_iter(value.split(' '))[..] else { return None };
        let list = |text: &str| text.split(',').map(|id| id.parse().ok().map(NodeId)).collect::<Option<_>>();
        let (goal, _) = GOALS.into_iter().find(|(_, name)| *name == goal)?;
        Some(Self { key, from: list(from)?, to: list(to)?, goal })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let (name, value) = ("millrace.balancer.move.AQEBAQEBAQEBAQEBAQEBAQ.7", "1 disk 1,2,3 4,2,3");
        let read = Move::from_stored(name, value).unwrap();
        assert_eq!((read.added(), read.goal), (Some(NodeId(4)), Goal::Disk));
        assert_eq!((&*Move::stored_name(read.key), &*read.stored_value()), (name, value));
        for unknown in ["", "2 disk 1 2", "1 disk 1", "1 other 1 2", "1 disk 1,x 2"] {
            assert_eq!(Move::from_stored(name, unknown), None);
        }
    }
}
