//! Restores a new cluster from a recovery point. The active controller takes the steps, and each replica loads its own log.

mod loading;
mod steps;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, bail};
use futures_util::lock::Mutex;
use runtime::{Clock, Effects};
use tiering::Remote;
use tiering::backup::{Choice, Point, Summary};

use crate::config::remote::{RESTORE_EXCLUDE, RESTORE_FROM, memory_bytes};
use crate::controller::Controller;
use crate::coordination::transactions::{ListFilter, Operation, Request, Response, TransactionState};
use crate::health::{Kind, Subject};
use crate::metadata::TRANSACTION_TOPIC;
use crate::metadata::backup::Restore;
use crate::partitions::transactions::advance;
use crate::shard::services::ShardServices;

const TICK: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The timeout that a transactional id has until its producer starts.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

const START_AGAIN: &str = "to use another point or millrace.restore.exclude.topics, start all nodes again with empty data directories";

/// The old prefix. A shard has this only if its settings name one.
struct Source<E: Effects> {
    remote: Rc<Remote<E>>,
    /// On shard 0: the point, for as long as any shard uses it.
    point: Mutex<Weak<Point>>,
    /// On shard 0: why the restore cannot begin.
    refusal: RefCell<Option<String>>,
}

/// Start the task that loads this shard's replicas.
pub(crate) fn start_loader<E: Effects>(shard: &Rc<ShardServices<E>>) {
    let config = shard.config();
    let Some(bucket) = config.restore_source().and_then(|it| crate::tiers::open(&it.storage)) else { return };
    let memory = memory_bytes(config.memory_per_shard_bytes());
    let remote = Remote::new(shard.effects.clone(), bucket, Arc::default(), memory, Box::new(|_, _| {}));
    let source = shard.extension(|| Source { remote, point: Mutex::default(), refusal: RefCell::default() });
    shard.effects.spawn(loading::run(Rc::clone(shard), source));
}

pub(super) fn start<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    brokers_min: usize,
) {
    if let Some(source) = shard.existing_extension::<Source<E>>() {
        shard.effects.spawn(steps::run(Rc::clone(shard), Rc::clone(controller), source, brokers_min));
        shard.effects.spawn(report_progress(Rc::clone(shard)));
    }
}

/// Wait on shard 0 until clients may be served. `still_waiting` is called now and then.
///
/// # Errors
/// The restore cannot begin, and waiting does not help.
pub(crate) async fn until_restored<E: Effects>(
    shard: &ShardServices<E>,
    still_waiting: impl Fn(),
) -> anyhow::Result<()> {
    let (clock, source) = (shard.effects.clock(), shard.existing_extension::<Source<E>>());
    let mut next_call = clock.now();
    while let Some(source) = source.as_ref().filter(|_| shard.replicas.is_restoring()) {
        if shard.image().restore().is_none() && shard.image().topic_count() > 0 {
            bail!(
                "cannot restore into a cluster that has topics: use empty data directories, or remove --restore-from ({RESTORE_FROM})"
            );
        }
        if let Some(refusal) = source.refusal.take() {
            bail!(refusal);
        }
        if clock.now() >= next_call {
            next_call = clock.now() + REPORT_INTERVAL;
            still_waiting();
        }
        clock.sleep(TICK).await;
    }
    Ok(())
}

pub(super) async fn has_loaded<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<bool, String> {
    shard.config().restore_source().ok_or("it was started without --restore-from")?;
    Ok(!shard.call_all(|shard| async move { shard.replicas.has_loaded_all() }).await.contains(&false))
}

/// Read a point, or share the one that another shard has read.
async fn point<E: Effects>(shard: &Rc<ShardServices<E>>, summary: Summary) -> anyhow::Result<Arc<Point>> {
    let read = move |shard: Rc<ShardServices<E>>| async move {
        let source =
            shard.existing_extension::<Source<E>>().context("this node has no bucket to restore from")?;
        let mut shared = source.point.lock().await;
        let point = match shared.upgrade() {
            Some(point) => point,
            None => Arc::new(Box::pin(source.remote.point(summary)).await?),
        };
        *shared = Arc::downgrade(&point);
        Ok(point)
    };
    shard.call(0, read).await
}

async fn report_progress<E: Effects>(shard: Rc<ShardServices<E>>) {
    let (clock, problems) = (shard.effects.clock(), shard.replicas.problems());
    let (mut next_line, mut was_restoring) = (clock.now() + REPORT_INTERVAL, false);
    while !shard.stopping() && shard.image().restore().is_none_or(|it| it.needs_source()) {
        let parts = shard.call_all(|shard| async move { loading::progress(&shard) }).await;
        let [done, total] = [0, 1].map(|at| parts.iter().map(|it| it[at]).sum::<u64>() >> 20);
        let state = match shard.image().restore() {
            None => "waiting for the active controller to begin; every node needs --restore-from".to_owned(),
            Some(it) if it.imported.is_some() => "importing the metadata".to_owned(),
            Some(it) if it.loading.contains(&shard.identity.node_id) => {
                format!("loading logs: {done} of {total} MiB")
            }
            Some(it) if !it.loading.is_empty() => {
                format!(
                    "waiting for the logs of brokers {:?}",
                    Vec::from_iter(it.loading.iter().map(|it| it.0))
                )
            }
            Some(it) if !it.serves_clients => {
                "aborting open transactions, and pausing shovels and bridges".to_owned()
            }
            Some(it) => format!("copying tiered records from {}", it.url),
        };
        if clock.now() >= next_line {
            next_line = clock.now() + REPORT_INTERVAL;
            tracing::info!("restoring: {state}");
        }
        problems.raise(Kind::Restoring, Subject::Broker, state);
        if let Some(restore) = shard.image().restore().filter(|it| !was_restoring && it.needs_source()) {
            was_restoring = true;
            warn_about(&shard, restore);
        }
        clock.sleep(RETRY_PAUSE / 4).await;
    }
    problems.clear(Kind::Restoring, Subject::Broker);
    if let Some(restore) = shard.image().restore().filter(|it| was_restoring && !it.needs_source()) {
        tracing::info!(
            point = restore.point.number,
            url = restore.url,
            "the restore is complete, and no longer needs the old prefix"
        );
    }
}

fn warn_about<E: Effects>(shard: &ShardServices<E>, restore: &Restore) {
    if shard.config().restore_source().is_some_and(|it| it.excluded != restore.excluded) {
        tracing::warn!(excluded = ?restore.excluded, "ignoring {RESTORE_EXCLUDE}, because the restore has begun with another list; {START_AGAIN}");
    }
    let point = restore.point;
    let choice = shard.config().restore_source().map(|it| it.choice).filter(|it| *it != Choice::Newest);
    if choice.is_some_and(|it| it.among(&[point]).is_none()) {
        tracing::warn!(
            point = point.number,
            "ignoring --restore-point, because the restore of another point has begun; {START_AGAIN}"
        );
    }
    if point.missing > 0 {
        tracing::warn!(
            point = point.number,
            partitions = point.missing,
            "the point is partial: some partitions lack their latest records, and transactions may be torn"
        );
    }
}

/// Fence the producers of the open transactions that this broker coordinates. No client has begun one yet.
/// Returns the partitions of the coordinators, because a broker that has just restarted may not know of all that it leads.
pub(super) async fn abort_transactions<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<Vec<i32>, String> {
    let aborts = shard.call_all(|shard| async move {
        let (image, mut done) = (shard.image(), Vec::new());
        let Some(topic) = image.topic(TRANSACTION_TOPIC) else { return Ok(done) };
        let open =
            Arc::new(ListFilter { states: Some(vec![TransactionState::Ongoing]), ..ListFilter::default() });
        for (id, partition) in topic.partition_ids().zip(&topic.partitions) {
            if partition.leader != shard.identity.node_id || shard.owner(topic.id, id) != shard.index {
                continue;
            }
            let listed =
                shard.coordinators.transactions.ask((topic.id, id), Request::List(Arc::clone(&open))).await;
            let Ok(Response::Listed(listed)) = listed else {
                return Err("its transactions are not loaded".to_owned());
            };
            for (id, ..) in listed.iter().take_while(|_| shard.replicas.is_restoring()) {
                let fence = Operation::Init { timeout_ms: TRANSACTION_TIMEOUT_MS, expected: None };
                Box::pin(advance(&shard, id, fence))
                    .await
                    .map_err(|code| format!("cannot abort a transaction: {code}"))?;
            }
            done.push(id.0);
        }
        Ok(done)
    });
    Result::<Vec<_>, _>::from_iter(aborts.await).map(|all| all.concat())
}
