//! Sends the committed records of one partition to its store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use model::Offset;
use queue_types::{FeedBatch, FeedCommand, StoreId};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects, Monotonic};

use super::copies::{Copier, Copies, Destination};
use super::supervisor::Assignment;
use super::{FeedClient, PROBE, retention};
use crate::partitions::leader_calls::retry_pauses;
use crate::partitions::{ReadFrom, read};
use crate::queues::{streams, topology};
use crate::replicas::{FetchWait, Partition};
use crate::shard::services::ShardServices;

const READ_BYTES: u32 = 256 << 10;
/// The commands that a shard prepares or has in flight for one store. An unavailable store holds up only its own feeds.
const COMMANDS_PER_STORE: usize = 2;
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Turns(RefCell<BTreeMap<StoreId, Rc<Semaphore>>>);

struct Feeder<'a, E: Effects> {
    shard: &'a Rc<ShardServices<E>>,
    feed: &'a Assignment,
    store: FeedClient<E>,
    /// The store's committed cursor, unless it has none.
    cursor: Option<Offset>,
    next_retention: Monotonic,
}

/// Feed until the future is dropped or the broker stops.
pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, feed: Assignment) {
    while !shard.stopping() {
        if let Err(error) = Box::pin(connect_and_feed(&shard, &feed)).await {
            // A change of the leader causes errors too, and ends this task during the pause.
            shard.effects.clock().sleep(FAILURE_PAUSE).await;
            warn_limited(
                &shard,
                &feed,
                &format!("cannot deliver the records of a topic, retrying: {error:#}"),
            );
        }
    }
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

async fn connect_and_feed<E: Effects>(shard: &Rc<ShardServices<E>>, feed: &Assignment) -> anyhow::Result<()> {
    let (clock, key) = (shard.effects.clock(), feed.key);
    let store = FeedClient::connect(shard, key, feed.to.queue()).await?;
    shard.replicas.opened(std::iter::once((key.topic, key.partition))).await;
    let cursor = store.cursor_after(PROBE).await?.map(Offset);
    let mut feeder = Feeder { shard, feed, store, cursor, next_retention: clock.now() };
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
        // The lease is checked after the cursor was read. So the cursor does not come from a later leader.
        let Ok(partition) = replicas.led_with_lease(key.topic, key.partition, self.feed.epoch) else {
            return Ok(false);
        };
        if self.shard.effects.clock().now() >= self.next_retention {
            self.apply_retention(&partition);
        }
        let (start, end) = (partition.log.log_start_offset(), partition.log.log_end_offset());
        let from = self.cursor.unwrap_or(start);
        if !(start..=end).contains(&from) {
            return self.resume_inside(&partition, from).await;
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
        Ok(copies.next != from && self.append(from, copies).await?)
    }

    fn turns(&self) -> Rc<Semaphore> {
        let (all, new) =
            (self.shard.extension(Turns::default), || Rc::new(Semaphore::new(COMMANDS_PER_STORE)));
        Rc::clone(all.0.borrow_mut().entry(self.store.store).or_insert_with(new))
    }

    async fn read(&self, from: Offset) -> anyhow::Result<Copies> {
        let (shard, clock) = (self.shard, self.shard.effects.clock());
        let wanted =
            ReadFrom { key: self.feed.key, offset: from, max_bytes: READ_BYTES, committed_only: true };
        let found = read(shard, wanted, clock.now())
            .await
            .map_err(|code| anyhow!("reading offset {from}: {code}"))?;
        let record_bytes_max = streams::record_bytes_max(&shard.config());
        let copier = Copier { feed: self.feed.clone(), unix_ms: clock.unix_ms(), record_bytes_max };
        let copies = match streams::is_cheap(&found.batches) {
            true => copier.copy(found, from),
            false => shard.effects.compute(move || copier.copy(found, from)).await?,
        };
        copies.with_context(|| {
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
            self.feed.warn(&format!(
                "the record at offset {offset} is too large for a queue, and is not delivered"
            ));
        }
        Ok(self.cursor.is_some_and(|cursor| cursor != from))
    }

    /// Move a cursor that is outside the log, after records were deleted on request or lost in an unclean election.
    async fn resume_inside(&mut self, partition: &Partition<E>, cursor: Offset) -> anyhow::Result<bool> {
        let (log, start) = (&partition.log, partition.log.log_start_offset());
        let (next, what) = if cursor < start {
            (start, "records were deleted before they were delivered")
        } else {
            let own = log.epochs().into_iter().find(|(epoch, _)| *epoch == self.feed.epoch);
            (
                own.map_or(log.log_end_offset(), |(_, first)| first.max(start)),
                "the log has lost records that were delivered",
            )
        };
        let has_moved = self.append(cursor, Copies::none(next, self.shard.effects.clock().unix_ms())).await?;
        if self.cursor == Some(next) {
            self.feed.warn(&format!("{what}; continuing at offset {next} instead of {cursor}"));
        }
        Ok(has_moved)
    }

    fn apply_retention(&mut self, partition: &Partition<E>) {
        let shard = self.shard;
        self.next_retention = shard.effects.clock().now() + shard.config().retention_check_interval();
        if self.feed.to.queue().is_none()
            && let Some(cursor) = self.cursor.filter(|cursor| *cursor <= partition.log.log_end_offset())
            && let Some(topic) = shard.image().topic_by_id(self.feed.key.topic)
        {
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
