//! Reads the partitions of a fetch that one shard owns.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::join_all;
use model::{Compression, ErrorCode, LeaderEpoch, Offset};
use runtime::{Clock, Effects};
use storage::{Log, ReadError, ReadLimits};

use crate::mutant::{Mutant, planted};
use crate::partitions::errors::{partition_error_code, read_error_code};
use crate::partitions::read::Found;
use crate::partitions::read::fetched::{Fetched, Limits};
use crate::partitions::read::item::Item;
use crate::partitions::read::records::{ReadRequest, read_records};
use crate::partitions::response_records::RecordSource;
use crate::replicas::{Partition, PartitionError};
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

/// Read one after the other until one has given something, which may be larger than the limits; the rest together,
/// as many at once as the limits allow, so that partitions on disk do not wait for each other.
pub(crate) async fn read_all<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    items: &[Item],
    limits: Limits,
    patience: Patience,
) -> Vec<Fetched<E>> {
    shard.replicas.opened(items.iter().map(|item| (item.topic_id, item.partition))).await;
    let mut fetched: Vec<Fetched<E>> = Vec::with_capacity(items.len());
    // Fewer bytes than asked for are as good an answer.
    let mut left = limits.max_bytes.min(shard.fetch_memory.allowance_bytes());
    let mut total = 0;
    // Most reads do not wait, and take turns in one allocation.
    let mut spare = None::<Pin<Box<_>>>;
    while let Some(rest) = items.get(fetched.len()..).filter(|rest| !rest.is_empty()) {
        let (first, start, mut waiting) = (total == 0, fetched.len(), Vec::new());
        let together = if first { 1 } else { count_within(rest, left) };
        poll_fn(|context| {
            for item in &rest[..together] {
                let new = || read_one(shard, item, Reading { bytes_left: left, first, limits, patience });
                if let Some(spare) = &mut spare {
                    Pin::set(spare, new());
                }
                let (place, mut read) = (fetched.len(), spare.take().unwrap_or_else(|| Box::pin(new())));
                if let Poll::Ready(answer) = read.poll_unpin(context) {
                    fetched.push(answer);
                    spare = Some(read);
                } else {
                    fetched.push(Fetched::failed(item.slot, ErrorCode::None));
                    waiting.push(read.map(move |answer| (place, answer)));
                }
            }
            Poll::Ready(())
        })
        .await;
        if !waiting.is_empty() {
            join_all(waiting).await.into_iter().for_each(|(place, answer)| fetched[place] = answer);
        }
        for (answer, item) in fetched[start..].iter().zip(rest) {
            left = left.saturating_sub(if first { answer.bytes } else { answer.cost(item) });
            total += answer.bytes;
        }
    }
    fetched
}

/// How one partition is read.
#[derive(Debug, Clone, Copy)]
struct Reading {
    bytes_left: usize,
    /// Nothing has been read yet: one batch may be larger than the limits, and no memory is held.
    first: bool,
    limits: Limits,
    patience: Patience,
}

/// How many of `items`, from the first on, can have all that they may want out of `bytes`; at least one.
fn count_within(items: &[Item], bytes: usize) -> usize {
    let mut wanted = 0_usize;
    let within = items.iter().take_while(|item| {
        wanted = wanted.saturating_add(item.max_bytes.min(bytes));
        wanted <= bytes
    });
    within.count()
}

async fn read_one<E: Effects>(shard: &ShardServices<E>, item: &Item, reading: Reading) -> Fetched<E> {
    let mut answer = read_partition(shard, item, reading).await;
    if shard.replicas.lacks_lease_for(item.topic_id, item.partition) {
        answer = without_lease(answer);
    }
    let trouble = answer.trouble();
    Fetched { urgent: answer.urgent || (trouble.is_some() && trouble != item.told), ..answer }
}

/// What remains of an answer when another broker may lead by now. Committed records never change and are still served. The end of
/// the log, an offset out of range, a divergence, a leader or a preferred replica may all be out of date.
fn without_lease<E: Effects>(answer: Fetched<E>) -> Fetched<E> {
    // A placeholder is not counted. Some clients never advance past one, and would never look for the new leader.
    if answer.counted > 0 {
        return Fetched { high_watermark: -1, last_stable_offset: -1, urgent: true, ..answer };
    }
    Fetched { not_led: answer.not_led, ..Fetched::failed(answer.slot, ErrorCode::NotLeaderOrFollower) }
}

async fn read_partition<E: Effects>(shard: &ShardServices<E>, item: &Item, reading: Reading) -> Fetched<E> {
    let limits = reading.limits;
    let partition = match item.partition(shard, limits) {
        Ok(partition) => partition,
        Err(error) => {
            let code = partition_error_code(&error);
            let failed = Fetched::failed(item.slot, code);
            return Fetched { not_led: Some(code), current_leader: error.current_leader(), ..failed };
        }
    };
    if !limits.knows_zstd && is_packed_by_zstd(shard, partition.topic_id) {
        return Fetched::failed(item.slot, ErrorCode::UnsupportedCompressionType);
    }
    let mut answer = Fetched::failed(item.slot, ErrorCode::None);
    let log = &partition.log;
    if let Err(error) = check_position(&partition, item) {
        return Fetched { error: partition_error_code(&error), ..answer };
    }
    let stable = partition.last_stable_offset();
    let up_to = if limits.committed_only { stable } else { partition.high_watermark() };
    let up_to = if planted(Mutant::ReadsBeyondHighWatermark) { log.log_end_offset() } else { up_to };
    if let Some(high_watermark) = partition.known_high_watermark() {
        answer.high_watermark = high_watermark.0;
        answer.last_stable_offset = stable.0;
    }
    (answer.log_start, answer.loads) = (partition.log_start().0, partition.tier.loads.get());
    let near = item.near.as_deref().unwrap_or_default();
    if let Some(reader) = partition.preferred_reader(near, item.fetch_offset) {
        return Fetched { preferred_reader: Some(reader), urgent: true, ..answer };
    }
    if item.last_fetched_epoch > partition.leader_epoch() {
        answer.error = ErrorCode::OffsetOutOfRange;
        return answer;
    }
    answer.diverging = diverging(log, item);
    if answer.diverging.is_some() {
        return answer;
    }
    if log.note_caught_up(item.fetch_offset, up_to) {
        partition.note_work(0);
        return answer;
    }
    add_records(shard, &partition, (item, up_to), reading, answer).await
}

/// Add the records below `up_to` to an answer that has the partition's offsets.
async fn add_records<E: Effects>(
    shard: &ShardServices<E>,
    partition: &Partition<E>,
    (item, up_to): (&Item, Offset),
    reading: Reading,
    mut answer: Fetched<E>,
) -> Fetched<E> {
    let (Reading { bytes_left, first, limits, patience }, log) = (reading, &partition.log);
    // A consumer whose limits are spent still learns about the offsets.
    let max_bytes = item.max_bytes.min(bytes_left);
    answer.is_remote = item.fetch_offset < log.log_start_offset();
    answer.is_cold = item.fetch_offset < up_to
        && (first || max_bytes > 0)
        && (log.needs_disk(item.fetch_offset) || partition.has_loaded(item.fetch_offset));
    if answer.is_cold && !limits.reads_disk {
        return Fetched { counted: limits.min_bytes.max(1), ..answer };
    }
    let patience = if first { patience } else { Patience::None };
    let wanted = ReadRequest {
        from: item.fetch_offset,
        limits: ReadLimits { max_bytes, min_one: first, up_to },
        committed_only: limits.committed_only && !planted(Mutant::TellsNoAborts),
        takes_file_ranges: limits.takes_file_ranges,
    };
    match read_records(shard, partition, wanted, patience).await {
        Ok((Found { parts, bytes, more, starved, is_placeholder }, aborted)) => {
            partition.note_work(bytes);
            partition.traffic.note_read(bytes);
            (answer.bytes, answer.aborted, answer.parts) = (bytes, aborted, parts);
            // Some clients do not advance past a placeholder; an immediate response would make them spin.
            if !is_placeholder {
                answer.counted = if more { bytes.max(item.max_bytes) } else { bytes };
            }
            // Behind something that was read, what there is no memory for waits for the next request.
            answer.starved = starved && first;
            answer.source = Some(RecordSource {
                owner: shard.index,
                topic_id: item.topic_id,
                partition: item.partition,
                memory: shard.fetch_memory.watch(),
            });
        }
        Err(error) => return unreadable(shard, partition, item, &error),
    }
    answer
}

/// Check that this replica can judge the client's position.
fn check_position<E: Effects>(partition: &Partition<E>, item: &Item) -> Result<(), PartitionError> {
    partition.check_record_epoch(item.last_fetched_epoch)?;
    let log_end = partition.log.log_end_offset();
    if item.fetch_offset >= log_end {
        partition.check_end_known()?;
    }
    // A client that names no epoch may take a lagging follower for the leader, and would reset its position.
    if item.fetch_offset > log_end && item.current_leader_epoch.0 < 0 {
        partition.check_leads(LeaderEpoch::NONE)?;
    }
    Ok(())
}

fn unreadable<E: Effects>(
    shard: &ShardServices<E>,
    partition: &Partition<E>,
    item: &Item,
    error: &ReadError,
) -> Fetched<E> {
    if partition.log.was_released() {
        return Fetched::failed(item.slot, ErrorCode::NotLeaderOrFollower);
    }
    partition.note_failed_read(error);
    let mut answer = Fetched::failed(item.slot, read_error_code(error));
    if answer.error == ErrorCode::OffsetOutOfRange {
        answer.log_start = partition.log_start().0;
    } else if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
        tracing::warn!(partition = %partition.name, offset = %item.fetch_offset, %error, left_out, "fetch failed");
    }
    answer
}

/// The last epoch that the log shares with the client's, and where it ended, if the client has records behind that.
fn diverging<E: Effects>(log: &Log<E>, item: &Item) -> Option<(i32, i64)> {
    if item.last_fetched_epoch.0 < 0 {
        return None;
    }
    let (epoch, end) = log.end_offset_for_epoch(item.last_fetched_epoch);
    let diverges = end.0 >= 0 && (epoch < item.last_fetched_epoch || end < item.fetch_offset);
    diverges.then_some((epoch.0, end.0))
}

fn is_packed_by_zstd<E: Effects>(shard: &ShardServices<E>, topic: model::TopicId) -> bool {
    let packing =
        shard.image().topic_by_id(topic).and_then(|topic| shard.replicas.topic_config(topic).packing);
    packing.is_some_and(|it| it.codec == Compression::Zstd)
}
