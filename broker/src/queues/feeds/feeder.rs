//! Sends the committed records of one partition to its store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use model::{LeaderEpoch, Offset, TopicPartition};
use queue_types::{FeedBatch, FeedCommand, StoreId};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects, Monotonic};

use super::copies::{Copier, Copies, Destination, RECORDS_MAX};
use super::statistics::{Feeders, Progress};
use super::supervisor::Assignment;
use super::{FeedClient, PROBE, retention};
use crate::mutant::{Mutant, planted};
use crate::partitions::leader_calls::retry_pauses;
use crate::partitions::{ReadFrom, read};
use crate::queues::{losses, streams, topology, wall_clock};
use crate::replicas::{FetchWait, Partition};
use crate::shard::services::ShardServices;

const READ_BYTES: u32 = 256 << 10;
const RETRY_READ_BYTES: u32 = 4 << 10;
/// The commands that a shard prepares or has in flight for one store. An unavailable store holds up only its own feeds.
const COMMANDS_PER_STORE: usize = 2;
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Turns(RefCell<BTreeMap<StoreId, Rc<Semaphore>>>);

struct Feeder<'a, E: Effects> {
    shard: &'a Rc<ShardServices<E>>,
    feed: &'a Assignment,
    progress: &'a Progress,
    store: FeedClient<E>,
    /// The store's committed cursor, unless it has none.
    cursor: Option<Offset>,
    /// The log end when this task started, until the cursor has been checked against it. New records may hide a loss later.
    first_end: &'a mut Option<Offset>,
    /// The earlier leader epoch that the store has for the cursor, until the cursor has been checked against it.
    earlier_epoch: Option<LeaderEpoch>,
    /// A queue may be full for hours, so a retry offers only one record.
    was_refused: bool,
    next_retention: Monotonic,
}

/// Feed until the future is dropped or the broker stops.
pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, feed: Assignment) {
    let feeders = shard.extension(Feeders::default);
    let progress = feeders.register(feed.key);
    let mut first_end = end_as_leader(&shard, &feed).await;
    while !shard.stopping() {
        if let Err(error) = Box::pin(connect_and_feed(&shard, &feed, &progress, &mut first_end)).await {
            // A change of the leader causes errors too, and ends this task during the pause.
            shard.effects.clock().sleep(FAILURE_PAUSE).await;
            feeders.errors.update(|count| count + 1);
            warn_limited(
                &shard,
                &feed,
                &format!("cannot deliver the records of a topic, retrying: {error:#}"),
            );
        }
    }
}

/// Wait until the partition is led here, and return its log end, unless the log is damaged.
async fn end_as_leader<E: Effects>(shard: &Rc<ShardServices<E>>, feed: &Assignment) -> Option<Offset> {
    let (key, mut next_pause) = (feed.key, retry_pauses());
    while !shard.stopping() {
        shard.replicas.opened(std::iter::once((key.topic, key.partition))).await;
        if let Ok(partition) = shard.replicas.led(key.topic, key.partition, feed.epoch) {
            return partition.log.offline().is_none().then(|| partition.log.log_end_offset());
        }
        shard.effects.clock().sleep(next_pause()).await;
    }
    None
}

fn warn_limited<E: Effects>(shard: &ShardServices<E>, feed: &Assignment, what: &str) {
    if !shard.stopping() && shard.failure_lines.next(shard.effects.clock().now()).is_some() {
        feed.warn(what);
    }
}

impl Assignment {
    fn warn(&self, what: &str) {
        tracing::warn!(topic = &*self.topic, partition = self.key.partition.0, "{what}");
    }
}

async fn connect_and_feed<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    feed: &Assignment,
    progress: &Progress,
    first_end: &mut Option<Offset>,
) -> anyhow::Result<()> {
    let (clock, key) = (shard.effects.clock(), feed.key);
    let store = FeedClient::connect(shard, key, feed.to.queue()).await?;
    let earlier_epoch = store.replace_epoch(feed.epoch, feed.epoch).await?.filter(|it| *it < feed.epoch);
    let cursor = store.cursor_after(PROBE).await?.map(Offset);
    let mut feeder = Feeder {
        shard,
        feed,
        progress,
        store,
        cursor,
        first_end,
        earlier_epoch,
        was_refused: false,
        next_retention: clock.now(),
    };
    let mut next_pause = retry_pauses();
    while !shard.stopping() {
        match feeder.step().await? {
            true => next_pause = retry_pauses(),
            false => clock.sleep(next_pause()).await,
        }
    }
    Ok(())
}

impl<E: Effects> Feeder<'_, E> {
    /// Send the next records, or wait for some. Returns false if that has to be tried again after a pause.
    async fn step(&mut self) -> anyhow::Result<bool> {
        let (replicas, key) = (&self.shard.replicas, self.feed.key);
        let Some(partition) = self.led() else { return Ok(false) };
        let (start, end) = (partition.log_start(), partition.log.log_end_offset());
        let (from, known_end) =
            (self.cursor.unwrap_or(start), self.first_end.unwrap_or(end).min(end).max(start));
        self.progress.next.set(Some(from));
        let known_end = self.lost_from(&partition).map_or(known_end, |lost| lost.min(known_end).max(start));
        if from > known_end {
            drop(partition);
            return self.rewind(from, known_end).await;
        }
        *self.first_end = None;
        if self.shard.effects.clock().now() >= self.next_retention {
            self.apply_retention(&partition);
        }
        if let Some(earlier) = self.earlier_epoch {
            drop(partition);
            let stored = self.store.replace_epoch(earlier, self.feed.epoch).await?;
            self.earlier_epoch = stored.filter(|it| *it < self.feed.epoch);
            return Ok(self.earlier_epoch.is_none());
        }
        if from < start {
            return self.move_cursor(from, start).await;
        }
        if from >= partition.last_stable_offset() {
            let more = Rc::new(FetchWait::default());
            replicas.register_fetch(key.topic, key.partition, &more);
            drop(partition);
            self.shard.effects.clock().finish_by(self.next_retention, pin!(more.woken())).await;
            return Ok(true);
        }
        drop(partition);
        self.report_missing_target();
        let turns = self.turns();
        let _turn = turns.acquire(1).await;
        let copies = self.read(from).await?;
        // A read follows a change of the leader. The new one would take a cursor beyond its first log end for a loss.
        let is_own = self.led().is_some_and(|it| copies.next <= it.log.log_end_offset());
        Ok(is_own && copies.next != from && self.append(from, copies).await?)
    }

    fn led(&self) -> Option<Rc<Partition<E>>> {
        let Assignment { key, epoch, .. } = *self.feed;
        self.shard.replicas.led_with_lease(key.topic, key.partition, epoch).ok()
    }

    /// Where the log has other records than the cursor's epoch had, if there has been an unclean election since. Without one the epoch
    /// proves nothing, because a leader of release 0.2.0 moves only the cursor.
    fn lost_from(&self, partition: &Partition<E>) -> Option<Offset> {
        if planted(Mutant::FeedsPastLoss) {
            return None;
        }
        let epoch = self.earlier_epoch.filter(|it| Some(*it) <= losses::epoch_before_loss(partition))?;
        Some(losses::end_of_epoch(partition, epoch))
    }

    fn turns(&self) -> Rc<Semaphore> {
        let (all, new) =
            (self.shard.extension(Turns::default), || Rc::new(Semaphore::new(COMMANDS_PER_STORE)));
        Rc::clone(all.0.borrow_mut().entry(self.store.store).or_insert_with(new))
    }

    async fn read(&self, from: Offset) -> anyhow::Result<Copies> {
        let (shard, clock) = (self.shard, self.shard.effects.clock());
        let (max_bytes, records_max) =
            if self.was_refused { (RETRY_READ_BYTES, 1) } else { (READ_BYTES, RECORDS_MAX) };
        let wanted = ReadFrom { key: self.feed.key, offset: from, max_bytes, committed_only: true };
        let found = read(shard, wanted, clock.now())
            .await
            .map_err(|code| anyhow!("reading offset {from}: {code}"))?;
        let record_bytes_max = streams::record_bytes_max(&shard.config());
        let copier =
            Copier { feed: self.feed.clone(), now: wall_clock::now(shard), records_max, record_bytes_max };
        let began = clock.now();
        let copies = match streams::is_cheap(&found.batches) {
            true => copier.copy(found, from),
            false => shard.effects.compute(move || copier.copy(found, from)).await?,
        };
        copies.map(|it| it.after(crate::config::millis(clock.now().since(began)))).with_context(|| {
            format!("the record at offset {from} is malformed; `millrace topic purge` can skip it")
        })
    }

    /// Returns whether the cursor has moved.
    async fn append(&mut self, from: Offset, copies: Copies) -> anyhow::Result<bool> {
        let batch = FeedBatch {
            from: from.0.cast_unsigned(),
            to: copies.next.0.cast_unsigned(),
            target: self.feed.to.for_store(),
            unix_ms: copies.unix_ms,
            records: copies.records,
        };
        self.cursor = self.store.cursor_after(FeedCommand::Append(batch)).await?.map(Offset);
        for offset in copies.too_large.iter().filter(|_| self.cursor == Some(copies.next)) {
            self.count_skipped(1);
            self.feed.warn(&format!(
                "the record at offset {offset} is too large for a queue, and is not delivered"
            ));
        }
        self.was_refused = self.cursor.is_none_or(|cursor| cursor == from);
        Ok(!self.was_refused)
    }

    /// Move the cursor back after an unclean election, or a power cut with `durability=kafka`.
    async fn rewind(&mut self, cursor: Offset, end: Offset) -> anyhow::Result<bool> {
        // The cursor may be that of a newer leader. This broker then hears of it, or loses its lease, within one session.
        let key = self.feed.key;
        let replicas = self
            .shard
            .image()
            .topic_by_id(key.topic)
            .and_then(|it| Some(it.partition(key.partition)?.replicas.len()));
        if replicas != Some(1) {
            self.shard.effects.clock().sleep(self.shard.config().broker_session()).await;
        }
        // A damaged log may get its records back.
        if self.led().is_none_or(|it| it.log.offline().is_some()) {
            return Ok(false);
        }
        self.move_cursor(cursor, end).await
    }

    async fn move_cursor(&mut self, cursor: Offset, next: Offset) -> anyhow::Result<bool> {
        let has_moved = self.append(cursor, Copies::none(next, self.shard.effects.clock().unix_ms())).await?;
        let effect = format!("continuing at offset {next} instead of {cursor}");
        if self.cursor == Some(next) && next < cursor {
            let partition = TopicPartition::new(self.feed.topic.clone(), self.feed.key.partition);
            losses::report(self.shard, &partition, &format_args!("they were delivered; {effect}"));
        } else if self.cursor == Some(next) {
            self.count_skipped((next.0 - cursor.0).cast_unsigned());
            self.feed.warn(&format!("records were deleted before they were delivered; {effect}"));
        }
        Ok(has_moved)
    }

    fn count_skipped(&self, offsets: u64) {
        self.shard.extension(Feeders::default).skipped.update(|count| count + offsets);
    }

    fn apply_retention(&mut self, partition: &Partition<E>) {
        let shard = self.shard;
        self.next_retention = shard.effects.clock().now() + shard.config().retention_check_interval();
        if self.feed.to.queue().is_none()
            && let Some(cursor) = self.cursor
            && let Some(topic) = shard.image().topic_by_id(self.feed.key.topic)
        {
            partition.tier.delivered.set(cursor);
            // In a task of its own, so that it is not cancelled halfway and delays no record.
            shard.effects.spawn(retention::apply(shard, topic, Rc::clone(&partition.log), cursor));
        }
    }

    fn report_missing_target(&self) {
        let table = topology::view(self.shard).newest();
        let target = match &self.feed.to {
            Destination::Topic { name, .. } if self.shard.image().topic(name).is_none() => {
                format!("topic '{name}'")
            }
            Destination::Exchange { vhost, name }
                if table.vhost(vhost).and_then(|it| it.exchange(name)).is_none() =>
            {
                format!("exchange '{}' in vhost '{}'", name.escape_debug(), vhost.escape_debug())
            }
            _ => return,
        };
        warn_limited(
            self.shard,
            self.feed,
            &format!("the target {target} does not exist; records wait until it does"),
        );
    }
}
