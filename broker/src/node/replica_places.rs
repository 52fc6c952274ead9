//! In which log directory the replicas of this broker are. The metadata says so, and a start looks whether it is true, before any
//! of their logs is opened:
//!
//! | the metadata says | it is found in | then |
//! |---|---|---|
//! | a directory | that one | it is there |
//! | a directory that is open, or nothing | another one | it was moved there by hand: the metadata is corrected |
//! | a directory that is not open | another one, and all directories of the settings are open | the same |
//! | a directory that is not open | another one, but one of the settings could not be opened | offline: what was acknowledged may be there |
//! | a directory | none | it is there: created if it is new, else offline |
//! | nothing | none, and all directories of the settings are open | the one with fewest gets it |
//! | nothing | none, but one could not be opened | offline |
//! | anything | two | offline |

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use model::{DirectoryId, NodeId, TopicId, TopicPartition};
use replication::lane::PartitionKey;
use runtime::{Clock, Disk, Effects};
use storage::{LogDir, LogDirs};

use crate::controller::Controller;
use crate::metadata::decide::{DirectoryChoice, OwnDirectories};
use crate::metadata::{MetadataRecord, TopicImage};
use crate::replicas::move_note;

/// The partitions in each open directory.
pub(super) type Found = [(Arc<LogDir>, Vec<TopicPartition>)];

/// What becomes of a replica.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It is where the metadata says, or offline.
    AsRecorded,
    /// The metadata is to say this directory.
    In(DirectoryId),
    /// It has no log yet, and any directory will do.
    Anywhere,
    /// It is offline until its owner has decided.
    Doubled,
}

fn place_of(recorded: DirectoryId, found: &[DirectoryId], open: &[DirectoryId], all_open: bool) -> Verdict {
    match found {
        [_, _, ..] => Verdict::Doubled,
        [only] if *only == recorded => Verdict::AsRecorded,
        [only] if all_open || recorded.is_zero() || open.contains(&recorded) => Verdict::In(*only),
        [] if all_open && recorded.is_zero() => Verdict::Anywhere,
        _ => Verdict::AsRecorded,
    }
}

/// Look for the replicas of this broker and correct the metadata where they are somewhere else than it says.
///
/// # Errors
/// The metadata log did not take it.
pub(super) async fn settle<E: Effects>(
    effects: &E,
    node: NodeId,
    dirs: &LogDirs,
    found: &Found,
    controller: &Controller<E>,
) -> anyhow::Result<()> {
    let image = controller.image();
    let is_only = |directory: DirectoryId| directory.is_zero() || directory == dirs.metadata().directory_id();
    if !dirs.are_several() && image.directories().all(is_only) {
        return Ok(());
    }
    let search = Search::new(effects, node, dirs, found);
    let here = OwnDirectories { node, working: dirs.working().map(|dir| dir.directory_id()).collect() };
    let mut choice = DirectoryChoice::new(&image, &here);
    let mut records = Vec::new();
    for topic in image.topics() {
        for partition in topic.partition_ids() {
            let directory =
                match search.look_for(topic, &TopicPartition::new(Arc::clone(&topic.name), partition)).await?
                {
                    Verdict::In(directory) => directory,
                    Verdict::Anywhere => choice.next(node),
                    Verdict::AsRecorded | Verdict::Doubled => continue,
                };
            let Some(image) = topic.partition(partition) else { continue };
            let image = image.in_directory(node, directory);
            records.push(MetadataRecord::Partition { topic_id: topic.id, partition, image });
        }
    }
    if records.is_empty() {
        return Ok(());
    }
    tracing::info!(
        partitions = records.len(),
        "recording the log directories in which these partitions were found"
    );
    let recorded = controller.change_unpublished(&records, effects.clock().unix_ms()).await;
    recorded.context("cannot record the partitions' log directories in the metadata log")
}

/// What the look for replicas goes by.
struct Search<'a, E: Effects> {
    effects: &'a E,
    node: NodeId,
    dirs: &'a LogDirs,
    by_name: BTreeMap<&'a TopicPartition, Vec<&'a Arc<LogDir>>>,
    open: Vec<DirectoryId>,
    all_open: bool,
}

impl<'a, E: Effects> Search<'a, E> {
    fn new(effects: &'a E, node: NodeId, dirs: &'a LogDirs, found: &'a Found) -> Self {
        let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (dir, partitions) in found {
            partitions.iter().for_each(|tp| by_name.entry(tp).or_default().push(dir));
        }
        let open = found.iter().map(|(dir, _)| dir.directory_id()).collect();
        let all_open = dirs.unopened().is_empty() && found.len() == dirs.all().len();
        Self { effects, node, dirs, by_name, open, all_open }
    }

    async fn look_for(&self, topic: &TopicImage, tp: &TopicPartition) -> anyhow::Result<Verdict> {
        let partition = topic.partition(tp.partition).filter(|it| it.replicas.contains(&self.node));
        let Some(partition) = partition else { return Ok(Verdict::AsRecorded) };
        let recorded = partition.directory(self.node);
        let named = self.by_name.get(tp).map(Vec::as_slice).unwrap_or_default();
        if let [only] = named
            && only.directory_id() == recorded
        {
            return Ok(Verdict::AsRecorded);
        }
        let found = self.of_topic(named, tp, topic.id, recorded).await;
        let ids: Vec<DirectoryId> = found.iter().map(|dir| dir.directory_id()).collect();
        let verdict = place_of(recorded, &ids, &self.open, self.all_open);
        match (&verdict, &found[..]) {
            (Verdict::Doubled, [first, second, ..]) => {
                self.dirs.refuse_doubled(tp, topic.id, [*first, *second]);
            }
            (Verdict::In(directory), _) => {
                self.dirs.note_moved(self.effects, tp, recorded, *directory).await?;
            }
            _ => {}
        }
        Ok(verdict)
    }

    /// Those directories whose partition of that name is this topic's, and not what is left of another one or of a move.
    async fn of_topic(
        &self,
        named: &[&'a Arc<LogDir>],
        tp: &TopicPartition,
        topic_id: TopicId,
        recorded: DirectoryId,
    ) -> Vec<&'a Arc<LogDir>> {
        let mut found = Vec::new();
        for dir in named {
            let is_its = match dir.topic_id(self.effects, tp).await {
                Ok(Some(id)) => id == topic_id,
                Ok(None) => dir.directory_id() == recorded,
                // It cannot be read, and so may be.
                Err(_) => true,
            };
            let note = move_note(dir, PartitionKey { topic: topic_id, partition: tp.partition });
            if is_its
                && (dir.directory_id() == recorded || self.effects.disk().read_file(&note, 0).await.is_err())
            {
                found.push(*dir);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;

    #[test]
    fn a_replica_is_where_it_is_found_unless_it_may_be_where_nobody_can_look() {
        let [a, b, gone, none] = [1, 2, 3, 0].map(|id| Uuid([id; 16]));
        for (recorded, found, all_open, verdict) in [
            (a, &[a][..], true, Verdict::AsRecorded),
            (a, &[b], true, Verdict::In(b)),
            (a, &[b], false, Verdict::In(b)),
            (none, &[b], true, Verdict::In(b)),
            (none, &[b], false, Verdict::In(b)),
            (gone, &[b], true, Verdict::In(b)),
            (gone, &[b], false, Verdict::AsRecorded),
            (a, &[], true, Verdict::AsRecorded),
            (gone, &[], true, Verdict::AsRecorded),
            (gone, &[], false, Verdict::AsRecorded),
            (none, &[], true, Verdict::Anywhere),
            (none, &[], false, Verdict::AsRecorded),
            (a, &[a, b], true, Verdict::Doubled),
            (gone, &[a, b], false, Verdict::Doubled),
        ] {
            assert_eq!(
                place_of(recorded, found, &[a, b], all_open),
                verdict,
                "{recorded} {found:?} {all_open}"
            );
        }
    }
}
