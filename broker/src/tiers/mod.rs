//! Runs the crate `tiering` on a shard. docs/internals/tiering.md describes the design.

mod calls;
mod collector;
mod failures;
mod leading;
mod rounds;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bucket::{Bucket, WithFallback};
use runtime::Effects;
use tiering::{Directory, Error, Layout, Remote};

pub(crate) use self::calls::{answer_node, ask, claim};
use self::failures::ReadFailures;
pub(crate) use self::rounds::stats;
use crate::config::remote::{RemoteStorage, memory_bytes};
use crate::shard::services::ShardServices;

/// Returns the bucket with a URL.
pub(crate) type Buckets = Rc<dyn Fn(&str) -> Rc<dyn Bucket>>;

thread_local! {
    /// Takes the place of the configured buckets for the shards that start on this thread.
    pub(crate) static SIMULATED: RefCell<Option<(Buckets, Layout)>> = const { RefCell::new(None) };
}

/// `None` if the process has not started the bucket's threads.
pub(crate) fn open(storage: &RemoteStorage) -> Option<(Rc<dyn Bucket>, Layout)> {
    let simulated = SIMULATED
        .with_borrow(|it| it.as_ref().map(|(buckets, layout)| (buckets(storage.location.url()), *layout)));
    simulated.or_else(|| Some((Rc::new(storage.client()?.clone()) as Rc<dyn Bucket>, Layout::default())))
}

/// Start this shard's tasks. Without a bucket and a tiered topic, none of them ever wakes.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    let weak = Rc::downgrade(shard);
    shard.replicas.tiers().controller.get_or_init(|| {
        Box::new(move |request| {
            let shard = weak.upgrade();
            Box::pin(async move { ask(&shard.ok_or(Error::Interrupted)?, request).await })
        })
    });
    let reads = Rc::new(ReadFailures::default());
    if let Some(remote) = connect(shard, Rc::clone(&reads)) {
        shard.replicas.tiers().remote.get_or_init(|| Rc::clone(&remote));
        if shard.index == 0 {
            shard.effects.spawn(collector::run(Rc::clone(shard), remote));
        }
    }
    shard.effects.spawn(Rc::clone(&shard.replicas).reset_superseded_logs());
    shard.effects.spawn(rounds::run(Rc::clone(shard), reads));
}

fn connect<E: Effects>(shard: &Rc<ShardServices<E>>, reads: Rc<ReadFailures>) -> Option<Rc<Remote<E>>> {
    let (config, replicas) = (shard.config(), Rc::downgrade(&shard.replicas));
    let storage = config.remote()?;
    let mut bucket = open(storage)?;
    if let Some((source, _)) = config.restore_source().and_then(|it| open(&it.storage)) {
        let replicas = replicas.clone();
        bucket.0 = Rc::new(WithFallback::new(bucket.0, move |key| {
            let is_needed = replicas.upgrade()?.image().restore()?.lacks_tiers && tiering::is_tiered_key(key);
            is_needed.then(|| Rc::clone(&source))
        }));
    }
    let on_load = move |directory: Directory, error: Option<&Error>| {
        if let Some(replicas) = replicas.upgrade()
            && let Some(partition) = replicas.hosted(directory.generation.topic, directory.partition)
        {
            error.inspect(|error| reads.note(&replicas, &partition.name, error));
            partition.note_load();
        }
    };
    let memory = memory_bytes(config.memory_per_shard_bytes());
    Some(Remote::new(shard.effects.clone(), bucket, Arc::clone(&storage.traffic), memory, Box::new(on_load)))
}

/// The bound keeps its multiples from overflowing.
pub(crate) fn task_interval<E: Effects>(shard: &ShardServices<E>) -> Duration {
    shard.config().remote_task_interval().min(Duration::from_hours(24))
}
