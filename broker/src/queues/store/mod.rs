//! Runs the queue engine: a shared store on the leader of each partition of `__queues`, and a local store for each shard's exclusive queues.

mod calls;
mod creation;
mod disk_space;
mod handle;
mod outage;
mod runner;
mod scratch_log;
mod shared_log;
mod statistics;
mod supervisor;
mod sweeper;
mod topic_transfers;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use queue_engine::Now;
use queue_types::{QueueRef, QueueStats, Sender, StoreId, ToStore};
use runtime::{Clock, Effects};

pub(crate) use self::creation::{count, ensure, ensure_for_share_groups, is_ensured, leader, owner};
use self::handle::Handle;
pub(crate) use self::outage::{OUTAGE_INTERVAL, store_outage, topology_outage};
pub(crate) use self::statistics::{
    all_queue_stats, delayed_mqtt, failed_read, head_timestamp, peek, queue_stats, shares, stats,
    utilisation, visit_feeds, visit_holdings, visit_queue_stats,
};
use crate::queues::pipes::{self, Service};
use crate::queues::wall_clock;
use crate::shard::services::ShardServices;

/// A read of cold messages ends after about this many bytes.
const READ_BYTES_MAX: usize = 4 << 20;

/// One command may take this fraction of a shard's memory. Front ends enforce lower limits, but by the memory of their own broker.
const COMMAND_SHARE: usize = 3;

/// How long a stop waits for the stores to take the frames that have arrived.
const STOP_TIMEOUT: Duration = Duration::from_millis(200);

/// The stores of one shard.
#[derive(Default)]
struct Stores {
    handles: RefCell<BTreeMap<StoreId, Rc<Handle>>>,
    failures: RefCell<BTreeMap<StoreId, outage::Failure>>,
    is_active: Cell<bool>,
    is_stopped: Cell<bool>,
    /// A store has loaded since the last search for unused queues.
    has_loaded: Cell<bool>,
    reloads: Cell<u64>,
    totals: Cell<QueueStats>,
    /// For a queue with consumers, one bit for each of its latest samples: whether messages were waiting. Zero is left out.
    backlog_samples: RefCell<BTreeMap<QueueRef, u16>>,
}

impl Stores {
    fn get(&self, id: StoreId) -> Option<Rc<Handle>> {
        self.handles.borrow().get(&id).filter(|handle| !handle.has_ended.get()).cloned()
    }

    fn all(&self) -> Vec<Rc<Handle>> {
        self.handles.borrow().values().cloned().collect()
    }

    /// Bytes that have arrived and are not appended yet.
    fn backlog_bytes(&self) -> usize {
        self.handles.borrow().values().map(|handle| handle.inbox.borrow().bytes).sum()
    }

    fn has_stopped<E: Effects>(&self, shard: &ShardServices<E>) -> bool {
        self.is_stopped.get() || !shard.takes_appends()
    }
}

/// Run this shard's stores as soon as `__queues` exists.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    wall_clock::read(shard);
    pipes::register(shard, Service::Store, calls::answer);
    let here = Rc::clone(shard);
    shard.effects.spawn(async move {
        while count(&here.image()) == 0 {
            here.current.image_changed().await;
        }
        supervisor::activate(&here, &here.extension(Stores::default));
    });
}

/// End this shard's stores. They append nothing afterwards.
pub(crate) async fn stop<E: Effects>(shard: &Rc<ShardServices<E>>) {
    let (stores, clock) = (shard.extension(Stores::default), shard.effects.clock());
    stores.is_stopped.set(true);
    let (handles, deadline) = (stores.all(), clock.now() + STOP_TIMEOUT);
    while clock.now() < deadline && handles.iter().any(|handle| !handle.inbox.borrow().is_empty()) {
        clock.sleep(Duration::from_millis(1)).await;
    }
    handles.iter().for_each(|handle| handle.end());
}

/// Whether this shard takes frames for a store. They wait while it loads.
pub(crate) fn is_serving<E: Effects>(shard: &Rc<ShardServices<E>>, store: StoreId) -> bool {
    supervisor::find_or_start(shard, &shard.extension(Stores::default), store).is_some()
}

/// Queue frames for the store's next turn.
pub(crate) fn receive<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    store: StoreId,
    from: Sender,
    frames: Vec<ToStore>,
) {
    let Some(handle) = shard.extension(Stores::default).get(store) else { return };
    let command_bytes_max = shard.config().memory_per_shard_bytes() / COMMAND_SHARE;
    for frame in frames {
        if matches!(frame, ToStore::Open { .. } | ToStore::Resume { .. }) {
            handle.newcomers.borrow_mut().insert(from);
        }
        if let (ToStore::Open { .. }, Sender::Gateway(gateway)) = (&frame, from) {
            supervisor::note_opening(shard, &handle, gateway);
        }
        handle.inbox.borrow_mut().push(from, frame, command_bytes_max);
    }
    handle.wake.notify_one();
}

/// Give each store of this shard a turn, because the routing table or the rights of its routes have changed.
pub(crate) fn wake_all<E: Effects>(shard: &ShardServices<E>) {
    shard.extension(Stores::default).handles.borrow().values().for_each(|handle| handle.wake.notify_one());
}

fn now<E: Effects>(effects: &E) -> Now {
    Now { monotonic_us: effects.clock().now().0 / 1_000, wall_us: effects.clock().unix_us() }
}

/// Log a failure that is retried, at a limited rate.
fn warn_limited<E: Effects>(shard: &ShardServices<E>, log: &dyn Display, what: &str, error: &anyhow::Error) {
    if !shard.stopping() && shard.failure_lines.next(shard.effects.clock().now()).is_some() {
        tracing::warn!(%log, error = format!("{error:#}"), "{what}; retrying");
    }
}
