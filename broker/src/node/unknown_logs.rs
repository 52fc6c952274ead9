//! Partition directories that a single broker finds at its start, and that its metadata does not account for.
//!
//! A broker of a cluster looks for them after its registration, see `replicas::strays`.

use std::cell::RefCell;
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use model::{NodeId, TopicId, TopicPartition};
use runtime::Effects;
use storage::{LogDir, LogManagers};

use super::replica_places::Found;
use super::start::first_of;
use crate::metadata::{CLUSTER_METADATA, MetadataImage};

/// Directories that are examined at the same time.
const AT_ONCE: usize = 32;

/// Return the emptied directories of deleted topics. Those with records are set aside, because an operator may have put them back.
/// Any other directory without a topic is kept and reported: the metadata may be older than the data, and a topic of that name stays offline.
pub(super) async fn sort_out<E: Effects>(
    effects: &E,
    node: NodeId,
    logs: &LogManagers<E>,
    found: &Found,
    image: &MetadataImage,
) -> Vec<(TopicId, TopicPartition)> {
    let recorded =
        |tp: &TopicPartition| Some(image.topic(&tp.topic)?.partition(tp.partition)?.directory(node));
    let is_suspect = |(dir, tp): &(&Arc<LogDir>, &TopicPartition)| {
        &*tp.topic != CLUSTER_METADATA
            && recorded(tp).is_none_or(|it| logs.dirs().are_several() && it != dir.directory_id())
    };
    let all = found.iter().flat_map(|(dir, partitions)| partitions.iter().map(move |tp| (dir, tp)));
    let suspects: Vec<_> = all.filter(is_suspect).collect();
    let (emptied, unknown) = (RefCell::new(Vec::new()), RefCell::new(Vec::new()));
    let examine = async |(dir, tp): (&Arc<LogDir>, &TopicPartition)| match dir.topic_id(effects, tp).await {
        Ok(Some(topic_id)) if image.was_removed(topic_id) => {
            if matches!(dir.is_emptied(effects, tp).await, Ok(true)) {
                emptied.borrow_mut().push((topic_id, tp.clone()));
            } else if let Err(error) = logs.set_aside(tp, dir.directory_id()).await {
                tracing::warn!(partition = %tp, %error, "cannot set aside the directory of a deleted topic; retrying at the next start");
            }
        }
        _ if recorded(tp).is_none() => unknown.borrow_mut().push(tp.dir_name()),
        _ => {}
    };
    stream::iter(suspects).for_each_concurrent(AT_ONCE, &examine).await;
    let mut unknown = unknown.into_inner();
    if !unknown.is_empty() {
        unknown.sort_unstable();
        tracing::warn!(
            count = unknown.len(),
            first = first_of(&unknown),
            "partitions on disk belong to no known topic"
        );
    }
    emptied.into_inner()
}
