//! A broker's part in an attempt: each shard marks the partitions that it leads, and uploads them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use replication::lane::PartitionKey;
use runtime::sync::{Notify, oneshot};
use runtime::{Clock, Effects, Monotonic, yield_now};
use storage::LogPin;
use tiering::backup::{Order, Report, Source, Window};
use tiering::{Claim, Remote};

use crate::config::remote::URL;
use crate::metadata::is_queue_topic;
use crate::replicas::tier::NO_BUCKET;
use crate::shard::services::ShardServices;

/// A shard stops uploading after so many task intervals, which are a minute by default. That ends the pins, and the next attempt resumes.
const UPLOAD_INTERVALS: u32 = 2;
const UPLOAD_TIME_MIN: Duration = Duration::from_secs(5);

/// A poll waits for so long, and an attempt is given up after `SILENCE_MAX` without one.
const POLL_WAIT: Duration = Duration::from_secs(1);
const SILENCE_MAX: Duration = Duration::from_secs(10);

const ORDERS_AT_ONCE: usize = 256;

const GIVEN_UP: &str = "it has restarted, or has given up the attempt";

/// One attempt on one shard.
struct Attempt {
    number: u64,
    orders: RefCell<Option<oneshot::Sender<Vec<Order>>>>,
    report: RefCell<Option<Report>>,
    heard: Cell<Monotonic>,
    has_ended: Cell<bool>,
    changed: Notify,
}

/// The latest attempt.
#[derive(Default)]
struct Latest(RefCell<Option<Rc<Attempt>>>);

impl Attempt {
    fn find<E: Effects>(shard: &ShardServices<E>, number: u64) -> Result<Rc<Self>, String> {
        let attempt = shard.extension(Latest::default).0.borrow().clone();
        let attempt = attempt.filter(|it| it.number == number && !it.has_ended.get()).ok_or(GIVEN_UP)?;
        attempt.heard.set(shard.effects.clock().now());
        Ok(attempt)
    }

    fn end(&self) {
        self.has_ended.set(true);
        self.changed.notify_all();
    }

    async fn until_given_up<E: Effects>(&self, shard: &ShardServices<E>) {
        let clock = shard.effects.clock();
        while !self.has_ended.get() && !shard.stopping() && clock.now() < self.heard.get() + SILENCE_MAX {
            clock.finish_by(clock.now() + POLL_WAIT, pin!(self.changed.notified())).await;
        }
        self.end();
    }
}

pub(super) async fn find_claim<E: Effects>(shard: &Rc<ShardServices<E>>, claim: Claim) -> Result<(), String> {
    let found = shard.call(0, move |shard| async move {
        let remote = shard.replicas.tiers().remote.get().ok_or(NO_BUCKET)?;
        let outcome = Box::pin(remote.find_claim(claim)).await;
        outcome.map_err(|error| format!("it cannot read what the controller has written to {URL}: {error}"))
    });
    found.await
}

/// Returns whether all shards were in time for the instant.
pub(super) async fn mark<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    number: u64,
    window: Window,
) -> Result<bool, String> {
    let marks = shard.call_all(move |shard| mark_here(shard, number, window)).await;
    marks.into_iter().try_fold(true, |all, mark| Ok(mark? && all))
}

async fn mark_here<E: Effects>(
    shard: Rc<ShardServices<E>>,
    number: u64,
    window: Window,
) -> Result<bool, String> {
    let remote = Rc::clone(shard.replicas.tiers().remote.get().ok_or(NO_BUCKET)?);
    let (latest, (sender, orders)) = (shard.extension(Latest::default), oneshot::channel());
    if latest.0.borrow().as_ref().is_some_and(|it| it.number >= number) {
        return Err("a later attempt has begun".to_owned());
    }
    let attempt = Rc::new(Attempt {
        number,
        orders: RefCell::new(Some(sender)),
        report: RefCell::default(),
        heard: Cell::new(shard.effects.clock().now().max(window.until())),
        has_ended: Cell::new(false),
        changed: Notify::new(),
    });
    latest.0.replace(Some(Rc::clone(&attempt))).inspect(|earlier| earlier.end());
    let Some(pins) = shard.replicas.mark_leaders(number, window).await else { return Ok(false) };
    shard.effects.clone().spawn(async move {
        let uploading = async {
            if let Ok(orders) = orders.await {
                attempt.report.replace(Some(upload(&shard, &remote, number, orders, pins).await));
                attempt.changed.notify_all();
            }
        };
        select(Box::pin(uploading), pin!(attempt.until_given_up(&shard))).await;
    });
    Ok(true)
}

async fn upload<E: Effects>(
    shard: &ShardServices<E>,
    remote: &Remote<E>,
    number: u64,
    orders: Vec<Order>,
    mut pins: BTreeMap<PartitionKey, LogPin<E>>,
) -> Report {
    let (mut sources, mut unavailable) = (Vec::new(), Vec::new());
    for (at, order) in orders.into_iter().enumerate() {
        let key = PartitionKey { topic: order.log.topic(), partition: order.log.partition() };
        let Some((partition, pin)) = shard.replicas.hosted(key.topic, key.partition).zip(pins.remove(&key))
        else {
            unavailable.push((order.log, "its leader is not ready".to_owned()));
            continue;
        };
        match partition.marked_offsets(number, order.leader_epoch) {
            Ok(offsets) => {
                sources.push(Source::new(order, pin, offsets, is_queue_store(&partition.name.topic, key)))
            }
            Err(cause) => unavailable.push((order.log, cause)),
        }
        if at % ORDERS_AT_ONCE == ORDERS_AT_ONCE - 1 {
            yield_now().await;
        }
    }
    drop(pins);
    remote.limit_uploads(shard.config().remote_copy_bytes_per_s());
    let time = (crate::tiers::task_interval(shard) * UPLOAD_INTERVALS).max(UPLOAD_TIME_MIN);
    let mut report = remote.copy_logs(number, sources, shard.effects.clock().now() + time).await;
    report.unavailable.append(&mut unavailable);
    report
}

fn is_queue_store(topic: &str, key: PartitionKey) -> bool {
    topic == crate::metadata::QUEUE_TOPIC && is_queue_topic(topic, key.topic)
}

pub(super) async fn copy<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    number: u64,
    orders: Vec<Order>,
) -> Result<(), String> {
    let mut by_shard = vec![Vec::new(); shard.placement.shards()];
    orders.into_iter().for_each(|it| by_shard[shard.owner(it.log.topic(), it.log.partition())].push(it));
    for (target, orders) in by_shard.into_iter().enumerate() {
        let begin = move |shard: Rc<ShardServices<E>>| async move {
            let sender = Attempt::find(&shard, number)?.orders.take();
            sender.and_then(|it| it.send(orders).ok()).ok_or_else(|| GIVEN_UP.to_owned())
        };
        shard.call(target, begin).await?;
    }
    Ok(())
}

pub(super) async fn poll<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    number: u64,
) -> Result<Option<Vec<Report>>, String> {
    let waits = shard.call_all(move |shard| async move {
        let (attempt, clock) = (Attempt::find(&shard, number)?, shard.effects.clock());
        if attempt.report.borrow().is_none() {
            clock.finish_by(clock.now() + POLL_WAIT, pin!(attempt.changed.notified())).await;
        }
        Ok(attempt.report.borrow().is_some())
    });
    if Result::<Vec<bool>, String>::from_iter(waits.await)?.contains(&false) {
        return Ok(None);
    }
    let reports =
        shard.call_all(move |shard| async move { Attempt::find(&shard, number).ok()?.report.take() });
    Ok(Some(Option::from_iter(reports.await).ok_or(GIVEN_UP)?))
}
