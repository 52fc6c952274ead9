//! Finds where a log has lost committed records, and reports such losses. See `docs/internals/lost-records.md`.

use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;

use model::{LeaderEpoch, Offset, PartitionId, TopicPartition};
use queue_engine::Notice;
use queue_types::{QueueId, TableVersion};
use runtime::{Clock, Effects};

use crate::health::Kind;
use crate::metadata::{MetadataImage, TOPOLOGY_TOPIC};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// The versions of the routing table start with the leader epoch of `__topology`, which is followed by this many bits.
const VERSION_BITS: u32 = 40;
/// A new leader of `__topology` skips one version for each of these intervals since 1970.
const MS_PER_VERSION: i64 = 4;

/// How many losses one shard has found.
#[derive(Default)]
struct Losses(Cell<u64>);

/// The leader epoch before a partition's last unclean election, if it has had one.
pub(crate) fn epoch_before_loss<E: Effects>(partition: &Partition<E>) -> Option<LeaderEpoch> {
    let unclean = partition.look_at_replica(|replica| replica.record().unclean_epoch);
    (unclean.0 > 0).then(|| LeaderEpoch(unclean.0 - 1))
}

/// Where the records of this leader epoch and all earlier ones end. If a reader of that epoch got further, the log has lost what it read, and
/// those offsets belong to other records.
pub(crate) fn end_of_epoch<E: Effects>(partition: &Partition<E>, epoch: LeaderEpoch) -> Offset {
    let (_, end) = partition.log.end_offset_for_epoch(epoch);
    if end < Offset::ZERO { partition.log.log_end_offset() } else { end }
}

/// Whether damage hides the records from this offset on. They are not lost yet, because a repair may bring them back.
pub(crate) fn is_hidden<E: Effects>(partition: &Partition<E>, offset: Offset) -> bool {
    partition.check_end_known().is_err() && offset >= partition.log.log_end_offset()
}

/// A version that a new leader of `__topology` skips. It is above those that the log may have lost without a change of the leader epoch, and
/// that stores still have as queue ids. An empty log is new, or was reset in a new epoch.
pub(crate) fn version_to_skip<E: Effects>(topology: &Partition<E>) -> TableVersion {
    if topology.log.log_end_offset() == Offset::ZERO {
        return TableVersion(0);
    }
    let time = (topology.effects.clock().unix_ms() / MS_PER_VERSION).clamp(0, 3 << (VERSION_BITS - 2));
    TableVersion(first_version(topology.leader_epoch()) + time.cast_unsigned())
}

fn first_version(epoch: LeaderEpoch) -> u64 {
    u64::try_from(epoch.0).unwrap_or(0) << VERSION_BITS
}

/// How many losses this shard has reported.
pub(crate) fn count<E: Effects>(shard: &ShardServices<E>) -> u64 {
    shard.existing_extension::<Losses>().map_or(0, |losses| losses.0.get())
}

/// Count, log and list that a partition has lost committed records. `effect` says what follows from that.
pub(crate) fn report<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    partition: &TopicPartition,
    effect: &dyn Display,
) {
    tracing::warn!(%partition, "the log has lost records; {effect}");
    shard.extension(Losses::default).0.update(|count| count + 1);
    shard.replicas.problems().raise(Kind::MessagesLost, partition, effect);
}

/// Report what the store of this partition of `__queues` has found. A local store has none.
pub(super) fn report_notice<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    store: Option<&TopicPartition>,
    notice: Notice,
) {
    let topology = TopicPartition::new(TOPOLOGY_TOPIC, PartitionId(0));
    let (partition, effect) = match notice {
        Notice::RecordsLost => {
            (store, "messages may be missing or delivered again, and clients must reconnect".to_owned())
        }
        Notice::TransfersLost { receiver } => {
            (store, format!("messages that it has moved to the store {receiver:?} may arrive there twice"))
        }
        Notice::DeliveriesLost { gateway } => {
            (store, format!("its clients on broker {} must reconnect", gateway.node))
        }
        Notice::Undefined { queue, table, messages } if predates_loss(&shard.image(), queue, table) => (
            Some(&topology),
            format!(
                "the queue with id {} is no longer defined, and its {messages} messages are dropped",
                queue.0
            ),
        ),
        Notice::Undefined { queue, messages, .. } => {
            return tracing::info!(
                queue = queue.0,
                messages,
                "dropped the messages of a queue that is no longer defined"
            );
        }
        Notice::Unbound { queue: Some((vhost, name)), messages } => {
            return tracing::warn!(?vhost, queue = ?name, messages, "dropping dead letters that waited for their exchange: it has had no matching binding for 5 minutes");
        }
        Notice::ExcessDeadLetters { queue: (vhost, name), dropped } => {
            return tracing::warn!(?vhost, queue = ?name, dropped, "dropping dead letters: their exchange does not exist, and the queue keeps no more than its length limit");
        }
        Notice::Unbound { queue: None, messages } => {
            return tracing::warn!(
                messages,
                "dropping records of a topic that waited for their exchange: it has had no matching binding for 5 minutes"
            );
        }
        other => return tracing::warn!(?other, "a queue store reports a loss"),
    };
    if let Some(partition) = partition {
        report(shard, partition, &effect);
    }
}

/// Whether a queue was last known to be defined before an unclean election of `__topology`.
fn predates_loss(image: &MetadataImage, queue: QueueId, table: TableVersion) -> bool {
    let partition = image.queue_topic(TOPOLOGY_TOPIC).and_then(|topic| topic.partition(PartitionId(0)));
    partition.is_some_and(|it| queue.0.max(table.0) < first_version(it.unclean_epoch))
}
