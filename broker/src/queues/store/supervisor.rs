//! Starts the stores that a shard leads, and tells them of changes in the cluster, the topology and their memory.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join4;
use model::{LeaderEpoch, Uuid};
use queue_engine::Store;
use queue_types::{BlockReason, Catalog, FromStore, GatewayId, StoreId, TableVersion, Target};
use runtime::{Clock, Effects, yield_now};

use super::creation::{count, partition_key};
use super::handle::Handle;
use super::runner::{self, StoreLog};
use super::scratch_log::ScratchLog;
use super::shared_log::SharedLog;
use super::statistics::QUEUES_AT_ONCE;
use super::{Stores, statistics, sweeper};
use crate::config::BrokerConfig;
use crate::mutant::{Mutant, planted};
use crate::queues::{pipes, topology};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
const UNUSED_INTERVAL: Duration = Duration::from_secs(1);

/// Cached message bodies may take this fraction of a shard's memory.
const CACHE_SHARE: usize = 8;

/// Start the shard's background tasks, unless they run already.
pub(super) fn activate<E: Effects>(shard: &Rc<ShardServices<E>>, stores: &Rc<Stores>) {
    if stores.is_active.replace(true) {
        return;
    }
    shard.effects.spawn(sweeper::run(Rc::clone(shard), Rc::clone(stores)));
    shard.effects.spawn(statistics::keep_totals(Rc::clone(shard), Rc::clone(stores)));
    shard.effects.spawn(supervise(Rc::clone(shard), Rc::clone(stores)));
}

async fn supervise<E: Effects>(shard: Rc<ShardServices<E>>, stores: Rc<Stores>) {
    let start_led = || {
        (0..count(&shard.image())).for_each(|it| drop(find_or_start(&shard, &stores, StoreId::Shared(it))))
    };
    let metadata = async {
        while !stores.has_stopped(&shard) {
            stores.all().iter().for_each(|handle| fence(&shard, handle));
            start_led();
            shard.current.image_changed().await;
        }
    };
    let tables = async {
        let view = topology::view(&shard);
        while !stores.has_stopped(&shard) {
            view.changed().await;
            super::wake_all(&shard);
        }
    };
    // Logs open, disks fill and leases return without any new metadata.
    let reviews = async {
        while !stores.has_stopped(&shard) {
            start_led();
            stores.failures.borrow_mut().retain(|id, _| led_partition(&shard, *id).is_some());
            let handles = stores.all();
            divide_memory(&shard.config(), &handles);
            for handle in handles {
                fence(&shard, &handle);
                drop_deleted_sources(&shard, &handle);
                report_missing_replicas(&shard, &handle);
            }
            shard.effects.clock().sleep(REVIEW_INTERVAL).await;
        }
    };
    join4(metadata, tables, reviews, watch_unused_queues(&shard, &stores)).await;
}

/// Start the expiry of queues that no command has named. A policy may have given them one, or their gateway failed right after declaring them.
async fn watch_unused_queues<E: Effects>(shard: &ShardServices<E>, stores: &Stores) {
    let (view, mut seen) = (topology::view(shard), TableVersion(0));
    while !stores.has_stopped(shard) {
        shard.effects.clock().sleep(UNUSED_INTERVAL).await;
        let Some(table) = view.routable(shard) else { continue };
        let may_have_new_policies =
            table.removed_since(std::mem::replace(&mut seen, table.version())).is_none();
        if !stores.has_loaded.take() && !may_have_new_policies {
            continue;
        }
        for (visited, queue) in table.vhosts().flat_map(|vhost| vhost.queues()).enumerate() {
            if let Target::Queue(queue) = queue.target
                && let Some(handle) = stores.get(queue.store)
            {
                handle.input(|machine| machine.watch(queue.id, &*table));
            }
            if visited % QUEUES_AT_ONCE == 0 {
                yield_now().await;
            }
        }
    }
}

/// The store, if it runs on this shard or should.
pub(super) fn find_or_start<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    stores: &Rc<Stores>,
    id: StoreId,
) -> Option<Rc<Handle>> {
    if stores.handles.borrow().contains_key(&id) || stores.has_stopped(shard) {
        return stores.get(id);
    }
    let log = if id == StoreId::Local(pipes::gateway_id(shard)) {
        // The gateway's earlier identity ended when its broker was fenced.
        stores.all().iter().filter(|it| matches!(it.id, StoreId::Local(_))).for_each(|it| it.end());
        StoreLog::Local(Rc::new(ScratchLog::new(shard)?))
    } else {
        let partition = led_partition(shard, id)?;
        let manager = Rc::clone(shard.replicas.manager_of(&partition)?);
        StoreLog::Shared(Rc::new(SharedLog::new(partition, manager)))
    };
    let handle = Rc::new(Handle::new(id));
    stores.handles.borrow_mut().insert(id, Rc::clone(&handle));
    shard.effects.spawn(runner::run(Rc::clone(shard), Rc::clone(stores), Rc::clone(&handle), log));
    activate(shard, stores);
    Some(handle)
}

fn led_partition<E: Effects>(shard: &ShardServices<E>, id: StoreId) -> Option<Rc<Partition<E>>> {
    let StoreId::Shared(number) = id else { return None };
    let key = partition_key(&shard.image(), number)?;
    let partition = shard.replicas.hosted(key.topic, key.partition)?;
    (partition.check_leads(LeaderEpoch::NONE).is_ok() && partition.is_usable()).then_some(partition)
}

/// A broker serves clients as soon as it sees itself unfenced, which this shard may see later.
pub(super) fn note_opening<E: Effects>(shard: &ShardServices<E>, handle: &Handle, gateway: GatewayId) {
    if pipes::awaits_unfencing(&shard.image(), gateway) && !planted(Mutant::FencesByOlderImage) {
        let deadline = shard.effects.clock().now() + shard.config().broker_session();
        handle.early_gateways.borrow_mut().insert(gateway, deadline);
    }
}

/// Close the pipes of brokers that are fenced or have restarted.
pub(super) fn fence<E: Effects>(shard: &ShardServices<E>, handle: &Handle) {
    let (image, mut early) = (shard.image(), handle.early_gateways.borrow_mut());
    early.retain(|gateway, deadline| {
        shard.effects.clock().now() < *deadline && pipes::awaits_unfencing(&image, *gateway)
    });
    let is_gone = |gateway| !pipes::is_alive(&image, gateway) && !early.contains_key(&gateway);
    handle.input(|machine| machine.fence(&is_gone));
}

fn drop_deleted_sources<E: Effects>(shard: &Rc<ShardServices<E>>, handle: &Handle) {
    let Some(table) = topology::view(shard).routable(shard) else { return };
    let image = shard.image();
    handle.input(|machine| machine.drop_deleted_sources(&|id| image.was_removed(Uuid(id)), &*table));
}

/// The memory of all stores of a shard: for their state, and for cached bodies.
pub(super) fn memory_budget(config: &BrokerConfig) -> (usize, usize) {
    (config.queue_memory_bytes(), config.memory_per_shard_bytes() / CACHE_SHARE)
}

/// Give each store an equal share, or what the others leave unused if that is more.
fn divide_memory(config: &BrokerConfig, handles: &[Rc<Handle>]) {
    let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
    let used_by = |it: &Rc<Handle>| {
        it.inspect(Store::stats).map_or((0, 0), |it| (size(it.memory_bytes), size(it.cache_bytes)))
    };
    let used = handles.iter().map(used_by).fold((0, 0), |sum, own| (sum.0 + own.0, sum.1 + own.1));
    let share = |budget: usize, others| budget.saturating_sub(others).max(budget / handles.len());
    let (state, cache) = memory_budget(config);
    let shared = handles.iter().filter(|it| matches!(it.id, StoreId::Shared(_))).count().max(1);
    for handle in handles {
        let own = used_by(handle);
        handle.input(|machine| {
            machine.set_memory(share(state, used.0 - own.0), share(cache, used.1 - own.1));
            machine.set_mqtt_memory(state.saturating_mul(2) / shared, state / shared);
            limit_backlogs(config, machine);
        });
    }
}

pub(super) fn limit_backlogs(config: &BrokerConfig, machine: &mut Store) {
    machine.set_session_backlog(config.mqtt_backlog_messages(), config.mqtt_backlog_bytes());
}

/// With too few replicas nothing commits, so the machine cannot report the block: its events wait for its earlier batches.
fn report_missing_replicas<E: Effects>(shard: &Rc<ShardServices<E>>, handle: &Handle) {
    let mut unaware = handle.newcomers.take();
    let (senders, reason) = if led_partition(shard, handle.id).is_some_and(|it| it.is_under_min_isr()) {
        let mut warned = handle.warned.borrow_mut();
        handle.inspect(|machine| unaware.extend(machine.senders().filter(|it| !warned.contains(it))));
        warned.extend(&unaware);
        (unaware, Some(BlockReason::Replicas))
    } else {
        let reason = handle.inspect(|machine| machine.stats().blocked).flatten();
        (handle.warned.take(), reason.filter(|reason| *reason != BlockReason::Replicas))
    };
    for sender in senders {
        pipes::emit(shard, handle.id, sender, vec![FromStore::Blocked(reason)]);
    }
}
