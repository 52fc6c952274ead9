//! Other replicas for partitions (KIP-455). How a partition comes to them stands in `replication`.

use model::{NodeId, PartitionId};
use net::protocol::ErrorCode;

use super::super::error::ControllerError;
use super::super::image::MetadataImage;
use super::super::partition::PartitionImage;
use super::partition_changes::PartitionChanges;
use super::placement::{DirectoryChoice, check_accepts, check_replicas};
use super::{Command, Decision, Facts};

/// What a client wants of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The replicas that it shall have, the preferred leader first; `None` cancels a move.
    pub replicas: Option<Vec<i32>>,
}

/// Gives partitions other replicas, each on its own merits; yields what became of them in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReassignReplicas {
    /// The partitions, each once.
    pub partitions: Vec<Reassignment>,
    /// Whether there may be more or fewer replicas than before (KIP-860).
    pub allows_other_factor: bool,
}

impl Command for ReassignReplicas {
    type Outcome = Vec<Result<(), ControllerError>>;

    fn decide(
        self,
        image: &MetadataImage,
        facts: &Facts,
    ) -> Result<Decision<Self::Outcome>, ControllerError> {
        let mut changes = PartitionChanges::new(image, facts);
        let mut directories = DirectoryChoice::new(image, &facts.here);
        let mut reassign = |wanted: &Reassignment| {
            reassign(image, &mut changes, &mut directories, wanted, self.allows_other_factor)
        };
        let outcome = self.partitions.iter().map(&mut reassign).collect();
        Ok(Decision { records: changes.into_records(), outcome })
    }
}

fn reassign(
    image: &MetadataImage,
    changes: &mut PartitionChanges<'_>,
    directories: &mut DirectoryChoice<'_>,
    wanted: &Reassignment,
    allows_other_factor: bool,
) -> Result<(), ControllerError> {
    let Reassignment { topic: name, partition: index, replicas } = wanted;
    let missing = |message| ControllerError::new(ErrorCode::UnknownTopicOrPartition, message);
    let topic = image.topic(name).ok_or_else(|| missing(format!("Unable to find a topic named {name}.")))?;
    let id = PartitionId(*index);
    let before = topic.partition(id);
    let before = before.ok_or_else(|| missing(format!("Unable to find partition {name}:{index}.")))?;
    let target = match replicas {
        Some(replicas) => check_replicas(image, replicas, None)?,
        None => original(before, name, *index)?,
    };
    let mut added = target.iter().filter(|node| !before.replicas.contains(node));
    added.try_for_each(|node| check_accepts(image, *node))?;
    let removing = before.moves.as_ref().map(|moves| &moves.removing);
    let mut stay = before.replicas.clone();
    stay.retain(|node| removing.is_none_or(|removing| !removing.contains(node)));
    if replicas.is_some() && !allows_other_factor && target.len() != stay.len() {
        let message = format!("The replication factor is changed from {} to {}", stay.len(), target.len());
        return Err(ControllerError::new(ErrorCode::InvalidReplicationFactor, message));
    }
    if target == stay {
        return Ok(());
    }
    let mut record = before.record();
    let place = |node: NodeId| {
        let known = record.replicas.get(&node).copied();
        (node, known.unwrap_or_else(|| directories.next(node)))
    };
    let target_places = target.iter().copied().map(place).collect();
    record.reassign(&target_places);
    changes.reassign(topic, id, before, &before.with_record(&record).in_order(&target));
    Ok(())
}

/// The replicas that a partition has if its reassignment is cancelled.
fn original(partition: &PartitionImage, name: &str, index: i32) -> Result<Vec<NodeId>, ControllerError> {
    let Some(moves) = &partition.moves else {
        return Err(ControllerError::new(ErrorCode::NoReassignmentInProgress, ""));
    };
    let mut original = partition.replicas.clone();
    original.retain(|node| !moves.adding.contains(node));
    if !partition.isr.is_empty() && !partition.isr.iter().any(|node| original.contains(node)) {
        let message = format!(
            "Unable to revert partition assignment for {name}:{index} because it would require an unclean leader election."
        );
        return Err(ControllerError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    Ok(original)
}

#[cfg(test)]
mod tests {
    use super::super::test_image::{applied, counted, facts, with_brokers};
    use super::*;

    #[test]
    fn what_cannot_be_is_refused_and_what_is_there_changes_nothing() {
        let image = with_brokers(&applied(&MetadataImage::default(), 1, &[counted("t", 2, 1)]), 2);
        for (topic, partition, replicas, expected) in [
            ("t", 1, Some(&[1][..]), Ok(())),
            ("t", 0, None, Err((ErrorCode::NoReassignmentInProgress, ""))),
            (
                "t",
                0,
                Some(&[1, 2]),
                Err((ErrorCode::InvalidReplicationFactor, "The replication factor is changed from 1 to 2")),
            ),
            (
                "t",
                0,
                Some(&[1, 1]),
                Err((
                    ErrorCode::InvalidReplicaAssignment,
                    "The manual partition assignment includes the broker 1 more than once.",
                )),
            ),
            ("t", 2, Some(&[1]), Err((ErrorCode::UnknownTopicOrPartition, "Unable to find partition t:2."))),
            ("u", 0, None, Err((ErrorCode::UnknownTopicOrPartition, "Unable to find a topic named u."))),
        ] {
            let wanted =
                Reassignment { topic: topic.to_owned(), partition, replicas: replicas.map(<[i32]>::to_vec) };
            let command = ReassignReplicas { partitions: vec![wanted], allows_other_factor: false };
            let decision = command.decide(&image, &facts()).expect("each partition is judged by itself");
            assert!(decision.records.is_empty());
            let expected = expected.map_err(|(code, message)| ControllerError::new(code, message));
            assert_eq!(decision.outcome, [expected], "{topic}-{partition} {replicas:?}");
        }
    }
}
