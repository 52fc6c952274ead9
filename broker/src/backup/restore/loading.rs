//! Loads the replicas of one shard.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::{StreamExt, stream};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};
use tiering::backup::{LogId, Point};

use super::{RETRY_PAUSE, START_AGAIN, Source, TICK};
use crate::health::{Kind, Raised, Subject};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// The bucket's memory admits fewer. The others are waiting for that, or to retry.
const LOADS_MAX: usize = 64;

/// A single failure is usual, so only later ones are reported.
const FAILURES_TOLERATED: u32 = 1;

/// The bytes that are loaded, and those of all replicas so far.
#[derive(Default)]
struct Progress([Cell<u64>; 2]);

pub(super) fn progress<E: Effects>(shard: &ShardServices<E>) -> [u64; 2] {
    shard.extension(Progress::default).0.each_ref().map(Cell::get)
}

pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>, source: Rc<Source<E>>) {
    let (clock, progress) = (shard.effects.clock(), shard.extension(Progress::default));
    let [_, total] = &progress.0;
    loop {
        let mut keys = shard.replicas.next_unloaded().await;
        // A replica must not lead before the pointers and the links are there.
        while !shard.stopping() && shard.image().restore().is_some_and(|it| it.imported.is_some()) {
            clock.sleep(TICK).await;
        }
        let Some(summary) = shard.image().restore().map(|it| it.point).filter(|_| !keys.is_empty()) else {
            return;
        };
        let mut _raised = None;
        let point = loop {
            match super::point(&shard, summary).await {
                Ok(point) => break point,
                Err(_) if shard.stopping() => return,
                Err(error) => {
                    _raised = Some(report(&shard, Subject::Named(format!("shard {}", shard.index)), &error))
                }
            }
            clock.sleep(RETRY_PAUSE).await;
        };
        _raised = None;
        shard.replicas.log_changes_done().await;
        keys.append(&mut shard.replicas.take_unloaded());
        total.update(|sum| {
            sum + keys
                .iter()
                .map(|it| point.catalog.bytes_of(LogId::new(it.topic, it.partition)))
                .sum::<u64>()
        });
        stream::iter(keys)
            .for_each_concurrent(LOADS_MAX, |key| Box::pin(load(&shard, &source, &point, key)))
            .await;
    }
}

async fn load<E: Effects>(shard: &ShardServices<E>, source: &Source<E>, point: &Point, key: PartitionKey) {
    let (progress, mut failures, mut _raised) = (shard.extension(Progress::default), 0, None);
    let [done, _] = &progress.0;
    let attempt = async |partition: &Partition<E>| {
        let own = Cell::new(0);
        let count = |bytes| [done, &own].iter().for_each(|it| it.update(|sum| sum + bytes));
        let Err(error) = Box::pin(source.remote.load_log(&point.catalog, &partition.log, count)).await else {
            return true;
        };
        done.update(|sum| sum - own.get());
        failures += 1;
        if failures > FAILURES_TOLERATED {
            _raised = Some(report(shard, (&partition.name).into(), &error));
        }
        shard.effects.clock().sleep(RETRY_PAUSE).await;
        false
    };
    shard.replicas.load_with(key, attempt).await;
}

fn report<E: Effects>(shard: &ShardServices<E>, subject: Subject, error: &dyn std::fmt::Display) -> Raised {
    if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
        let partition =
            if let Subject::Partition(it) = &subject { Some(tracing::field::display(it)) } else { None };
        tracing::warn!(partition, %error, left_out, "cannot load from the recovery point, and retrying; {START_AGAIN}");
    }
    shard.replicas.problems().raise_scoped(Kind::RestoreFailing, subject, error)
}
