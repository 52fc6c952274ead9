//! What a lane to a follower has to know of the partitions of one shard: the lane lives where its connection does, and asks each shard
//! for news, as a long poll does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use bytes::Bytes;
use model::{LeaderEpoch, NodeId, Offset, RecordBatch};
use replication::lane::{Handle, Led, LogExtent, PartitionKey, Read, Watermarks};
use runtime::Effects;
use storage::{ForReplica, Log, ReadError, ReadLimits};

use super::changes::Changes;
use super::partition::Partition;
use super::replica_manager::ReplicaManager;

/// Names a lane on this broker: the shard of its connection, and its number there.
pub type LaneId = (usize, u64);

/// A follower's wish to follow, as it came.
#[derive(Debug)]
pub struct Attach {
    /// Who wants to.
    pub follower: NodeId,
    /// What it calls the partition.
    pub handle: Handle,
    /// The partition.
    pub key: PartitionKey,
    /// The epoch that it has applied.
    pub epoch: LeaderEpoch,
    /// What it has.
    pub log: LogExtent,
}

/// Something new of a partition.
#[derive(Debug)]
pub enum News {
    /// The answer to [`Attach`]: what this broker leads, if it does.
    Attached(Attach, Option<Led>),
    /// The log has grown, or is committed or deleted further.
    Moved(PartitionKey, Offset, Watermarks),
    /// This broker does not lead in the follower's epoch any more.
    Resigned(PartitionKey, LeaderEpoch),
}

/// What a read for a follower has found.
#[derive(Debug)]
pub enum Batches {
    /// Whole batches, and where the last one ends.
    Found(Vec<Bytes>, Offset),
    /// None: the follower has to begin anew, in the epoch that this broker knows.
    Refused(LeaderEpoch),
    /// None: others have taken the room.
    Postponed,
}

/// The partitions that one lane copies from one shard.
#[derive(Default)]
pub(super) struct Feed {
    changes: Rc<Changes>,
    followed: RefCell<BTreeMap<PartitionKey, LeaderEpoch>>,
    asked: RefCell<Vec<Attach>>,
    /// The follower's latest log start for each partition in `asked`. It may move before the attachment is answered.
    asked_starts: RefCell<BTreeMap<PartitionKey, Offset>>,
}

impl<E: Effects> ReplicaManager<E> {
    /// Number a new lane whose connection is here.
    pub fn next_lane(&self) -> u64 {
        self.lanes.replace(self.lanes.get() + 1)
    }

    /// Have the next news of a lane answer a follower.
    pub fn attach_follower(&self, lane: LaneId, attach: Attach) {
        let feed = self.feed(lane);
        let key = attach.key;
        feed.asked_starts.borrow_mut().insert(key, attach.log.start);
        feed.asked.borrow_mut().push(attach);
        feed.changes.note(key);
    }

    /// Record that a follower's log now starts at `start`.
    pub(crate) fn follower_deleted(&self, lane: LaneId, follower: NodeId, key: PartitionKey, start: Offset) {
        self.feed(lane).asked_starts.borrow_mut().entry(key).and_modify(|asked| *asked = start);
        if let Some(partition) = self.hosted(key.topic, key.partition) {
            partition.note_follower_start(follower, start);
        }
    }

    /// Tell a lane nothing more of a partition.
    pub fn detach_follower(&self, lane: LaneId, key: PartitionKey) {
        self.feed(lane).followed.borrow_mut().remove(&key);
    }

    /// Wait for news of the partitions that a lane copies; none when it has ended.
    pub async fn lane_news(self: Rc<Self>, lane: LaneId) -> Vec<News> {
        let feed = self.feed(lane);
        let mut news = Vec::new();
        while news.is_empty() && !feed.changes.is_closed() {
            let changed = feed.changes.next().await;
            let asked = mem::take(&mut *feed.asked.borrow_mut());
            for attach in asked {
                let led = self.lead_for(&feed, &attach).await;
                news.push(News::Attached(attach, led));
            }
            news.extend(changed.into_iter().filter_map(|key| self.news_of(&feed, key)));
        }
        news
    }

    /// End the wait for news of a lane that has ended.
    pub fn end_lane(&self, lane: LaneId) {
        if let Some(feed) = self.feeds.borrow_mut().remove(&lane) {
            feed.changes.close();
        }
    }

    /// Read what a follower is to be sent next, log by log, until there are `bytes_max`.
    pub async fn read_for_follower(
        self: Rc<Self>,
        reads: Vec<Read>,
        mut bytes_max: usize,
    ) -> Vec<(Read, Batches)> {
        let mut found = Vec::with_capacity(reads.len());
        for read in reads {
            let batches =
                if bytes_max == 0 { Batches::Postponed } else { self.read_one(read, bytes_max).await };
            if let Batches::Found(parts, end) = &batches {
                let length: usize = parts.iter().map(Bytes::len).sum();
                let partition = self.hosted(read.key.topic, read.key.partition);
                let has_more = partition.is_some_and(|it| *end < it.log.log_end_offset());
                // What a backlog leaves of the frame would cost the next log a small read, and its follower a small write.
                bytes_max =
                    if has_more && length > bytes_max / 2 { 0 } else { bytes_max.saturating_sub(length) };
            }
            found.push((read, batches));
        }
        found
    }

    async fn read_one(&self, read: Read, bytes_max: usize) -> Batches {
        let Some(partition) = self.hosted(read.key.topic, read.key.partition) else {
            return Batches::Refused(LeaderEpoch::NONE);
        };
        let log = &partition.log;
        // The first batch may begin before the log does, if records were deleted up to its middle.
        let from = read.from.max(log.log_start_offset());

        // A lane reads one log at a time, a few megabytes at most.
        let found: Vec<Bytes> = match read_batches(log, from, bytes_max).await {
            Ok(found) if log.has_gaps() => without_gaps(found, from),
            Ok(found) => found,
            Err(error) => {
                report(&partition, &error);
                Vec::new()
            }
        };
        // A log that is not led in that epoch any more may have other records there.
        match ends_of(&found).filter(|_| partition.check_leads(read.epoch).is_ok()) {
            Some((first, end)) if can_continue(read.from, from, first) => Batches::Found(found, end),
            _ => Batches::Refused(partition.leader_epoch()),
        }
    }

    fn feed(&self, lane: LaneId) -> Rc<Feed> {
        Rc::clone(self.feeds.borrow_mut().entry(lane).or_default())
    }

    /// What the follower of a partition has to know, from now on with all that changes.
    async fn lead_for(&self, feed: &Feed, attach: &Attach) -> Option<Led> {
        let partition = self.hosted(attach.key.topic, attach.key.partition);
        let partition = partition.filter(|partition| partition.has_replica_on(attach.follower))?;
        partition.watch(&feed.changes);
        if let Some(start) = feed.asked_starts.borrow_mut().remove(&attach.key) {
            partition.note_follower_start(attach.follower, start);
        }
        let starts_over = |led: &Led| led.log.is_copied_from_start(&attach.log);
        let mut led = partition.led().filter(|led| led.epoch == attach.epoch);
        if let Some(led) = &mut led
            && let Some(start) = self.tiered_start(&partition, &led.log, &attach.log)
        {
            led.log.start = start;
        } else if led.as_ref().is_some_and(starts_over) {
            // Without it the follower is refused and asks again. A log that began in the middle of a batch could never take that batch.
            let first =
                first_batch_start(&partition).await.inspect_err(|error| report(&partition, error)).ok()?;
            // It may have gone on meanwhile.
            led = partition.led().filter(|led| led.epoch == attach.epoch);
            if let (Some(led), Some(first)) = (&mut led, first) {
                led.log.start_with_batch(first);
            }
        }
        if led.is_some() {
            feed.followed.borrow_mut().insert(attach.key, attach.epoch);
        }
        led.or_else(|| partition.led())
    }

    fn news_of(&self, feed: &Feed, key: PartitionKey) -> Option<News> {
        let mut followed = feed.followed.borrow_mut();
        let epoch = *followed.get(&key)?;
        let partition = self.hosted(key.topic, key.partition);
        let known = partition.as_ref().map_or(LeaderEpoch::NONE, |partition| partition.leader_epoch());
        if let Some(partition) = partition.filter(|partition| partition.leads() && known == epoch) {
            return Some(News::Moved(key, partition.log.log_end_offset(), partition.watermarks()));
        }
        followed.remove(&key);
        Some(News::Resigned(key, known))
    }
}

/// Whether a follower whose log ends at `end` can take batches that were read at `from` and begin at `first`.
fn can_continue(end: Offset, from: Offset, first: Offset) -> bool {
    from == end || first == end
}

/// React to a failed read for a follower.
fn report<E: Effects>(partition: &Partition<E>, error: &ReadError) {
    partition.note_failed_read(error);
    let is_deleted = matches!(error, ReadError::OffsetOutOfRange { .. });
    if !is_deleted && !error.is_passing() && !partition.log.was_released() {
        tracing::error!(partition = %partition.name, %error, "cannot read the log for a follower");
    }
}

/// Where the batch begins that the log starts with: records may have been deleted up to its middle, and a follower can only begin
/// with a whole one.
pub(super) async fn first_batch_start<E: Effects>(
    partition: &Partition<E>,
) -> Result<Option<Offset>, ReadError> {
    let log = &partition.log;
    let start = log.log_start_offset();
    Ok(copy_start(&read_batches(log, start, 1).await?, start))
}

/// Where a copy begins, given the batch that holds the log's `start`. A batch that only stands for removed records can be entered anywhere.
/// Its base must not be used: a follower whose log ends between that base and `start` would be neither reset nor served.
fn copy_start(parts: &[Bytes], start: Offset) -> Option<Offset> {
    let mut header = [0; RecordBatch::HEADER_SIZE];
    let is_gap = copy_from(parts, 0, &mut header)
        && RecordBatch::parse(&header)
            .is_ok_and(|it| it.record_count() == 0 && !it.is_control() && !it.producer_id().is_some());
    if is_gap { Some(start) } else { ends_of(parts).map(|(first, _)| first) }
}

/// Read at least one batch into memory, committed or not.
///
/// # Errors
/// [`ReadError`].
pub async fn read_batches<E: Effects>(
    log: &Log<E>,
    from: Offset,
    max_bytes: usize,
) -> Result<Vec<Bytes>, ReadError> {
    let limits = ReadLimits { max_bytes, min_one: true, up_to: log.log_end_offset() };
    Ok(log.read_within(from, limits, false, &ForReplica).await?.in_memory().collect())
}

/// Where each of these batches begins and ends. A batch may lie in several parts, as it does in memory.
fn offsets_of(parts: &[Bytes]) -> impl Iterator<Item = (Offset, Offset)> {
    let (mut at, mut header) = (0, [0; RecordBatch::HEADER_SIZE]);
    std::iter::from_fn(move || {
        at += copy_from(parts, at, &mut header).then(|| RecordBatch::peek_size(&header))?.ok()?;
        Some(RecordBatch::peek_offsets(&header))
    })
}

/// Where the first of these batches begins, and the last one ends.
fn ends_of(parts: &[Bytes]) -> Option<(Offset, Offset)> {
    offsets_of(parts).reduce(|(first, _), (_, end)| (first, end))
}

/// The batches from an offset on; copied only if offsets are missing.
fn without_gaps(parts: Vec<Bytes>, from: Offset) -> Vec<Bytes> {
    let follows = offsets_of(&parts).try_fold(from, |due, (start, end)| (start <= due).then_some(end));
    if follows.is_some() { parts } else { vec![storage::fill_gaps(&parts.concat(), from).into()] }
}

/// Copy what stands so many bytes behind the beginning of `parts`; say whether all of it is there.
fn copy_from(parts: &[Bytes], mut at: usize, mut to: &mut [u8]) -> bool {
    for part in parts {
        let here = part.get(at..).unwrap_or_default();
        let (filled, rest) = to.split_at_mut(here.len().min(to.len()));
        filled.copy_from_slice(&here[..filled.len()]);
        (to, at) = (rest, at.saturating_sub(part.len()));
    }
    to.is_empty()
}

#[cfg(test)]
mod tests {
    use model::RecordBatchBuilder;
    use replication::AttachAt;

    use super::*;

    #[test]
    fn batches_end_where_they_do_however_they_are_cut_up() {
        let batch = |start| RecordBatchBuilder::new(Offset(start)).record(1, None, Some(b"value")).build();
        let all = Bytes::from([batch(7), batch(8), batch(9)].concat());
        for first in 0..all.len() {
            for second in (first..all.len()).step_by(7) {
                let parts = [all.slice(..first), all.slice(first..second), all.slice(second..)];
                assert_eq!(ends_of(&parts), Some((Offset(7), Offset(10))), "{first} {second}");
            }
        }
        assert_eq!(ends_of(&[]), None);
    }

    #[test]
    fn a_copy_begins_at_the_log_start_inside_a_gap_and_with_the_whole_of_any_other_batch() {
        let batch = RecordBatchBuilder::new(Offset(20)).record(1, None, None).record(1, None, None).build();
        let after_gap = without_gaps(vec![batch.clone()], Offset(5));
        assert_eq!(copy_start(&after_gap, Offset(12)), Some(Offset(12)));
        assert_eq!(copy_start(&[batch], Offset(21)), Some(Offset(20)));
    }

    /// Replicas sweep by themselves, so the log start that one took from its leader may lie anywhere in its own gap of 5 to 19.
    #[test]
    fn a_follower_is_reset_or_served_wherever_it_ends_in_the_first_gap() {
        let extent = |start, end| LogExtent { start, end, epochs: vec![(LeaderEpoch(1), start)] };
        let batch = RecordBatchBuilder::new(Offset(20)).record(1, None, None).build();
        let batches = without_gaps(vec![batch], Offset(5));
        for (start, end) in (5..20).flat_map(|start| (1..20).map(move |end| (Offset(start), Offset(end)))) {
            let (mut leader, follower) = (extent(start, Offset(21)), extent(Offset::ZERO, end));
            if leader.is_copied_from_start(&follower) {
                leader.start_with_batch(copy_start(&batches, start).expect("there is a batch"));
            }
            let (AttachAt::End(at) | AttachAt::LogStart(at)) = leader.attach_at(&follower);
            assert!(at >= end && can_continue(at, at.max(start), Offset(5)), "start {start}, end {end}");
        }
    }

    #[test]
    fn a_follower_is_sent_every_offset() {
        let batch = |start| RecordBatchBuilder::new(Offset(start)).record(1, None, Some(b"value")).build();
        let far = 8 + (1 << 31);
        let sent = without_gaps(vec![batch(7), batch(far + 1)], Offset(5));
        let ends = offsets_of(&sent).map(|(start, end)| (start.0, end.0));
        assert_eq!(Vec::from_iter(ends), [(5, 7), (7, 8), (8, far), (far, far + 1), (far + 1, far + 2)]);
        assert!(model::batches(&sent[0]).all(|batch| batch.is_ok_and(|batch| batch.verify_crc().is_ok())));
    }
}
