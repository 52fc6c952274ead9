//! Runs shovels and MQTT bridges. A hash of a relay's name selects a store, and the shard that leads that store runs it.
//! docs/internals/relays.md describes the design.

mod connections;
mod runner;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::topology::{Change, Parameter, RoutingTable};
use queue_types::StoreId;
use relay::{Kind, RelayId, Status};
use runtime::{Clock, Effects};

use self::runner::{Order, Runner};
use crate::queues::{gateway, store, topology};
use crate::shard::services::ShardServices;
use crate::transport::InProcess;

/// How often a shard looks for changed leaders, while the cluster has relays.
const TICK: Duration = Duration::from_millis(200);
/// A review reads all virtual hosts and parameters, so the pause after it grows with their number.
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);
/// A broker that is cut off from its cluster for this long stops its relays, because another one has taken over.
const ISOLATION_MAX: Duration = Duration::from_secs(5);
/// The relays of a shard divide this fraction of its memory, within the bounds for each direction.
const MEMORY_SHARE: usize = 16;
const WINDOW_BYTES_MIN: usize = 64 << 10;
const WINDOW_BYTES_MAX: usize = 16 << 20;

/// Serves the other end of a connection with this broker's AMQP or MQTT front end.
pub(crate) type Accept = Rc<dyn Fn(Kind, InProcess)>;

/// The relays of one shard, including the paused ones.
#[derive(Default)]
struct Relays {
    runners: RefCell<BTreeMap<RelayId, Rc<Runner>>>,
    /// A runner has ended, and may need a successor.
    has_ended_runner: Cell<bool>,
    is_stopped: Cell<bool>,
}

/// Keep this shard's relays in step with the topology and the stores' leaders, until the broker stops.
pub(crate) async fn supervise<E: Effects>(shard: Rc<ShardServices<E>>, accept: Accept) {
    let (relays, view, clock) =
        (shard.extension(Relays::default), topology::view(&shard), shard.effects.clock());
    // The table of the last review at which this broker was up to date.
    let (mut reviewed, mut current_at) = (None::<Rc<RoutingTable>>, clock.now());
    while !shard.stopping() && !relays.is_stopped.get() {
        let table = view.newest();
        let mut wanted: BTreeMap<_, _> = defined(&table).collect();
        let (count, is_unused) = (wanted.len() + table.vhosts().count(), wanted.is_empty());
        let is_current = if is_unused { view.is_current(&shard) } else { view.routable(&shard).is_some() };
        let stores = led_stores(&shard);
        wanted.retain(|id, _| {
            (is_current || clock.now().since(current_at) < ISOLATION_MAX)
                && store_of(&shard, id).is_some_and(|it| stores.contains(&it))
        });
        relays.retire(&table, &wanted);
        let is_current = is_current && !shard.replicas.is_restoring();
        if is_current {
            for (id, parameter) in wanted {
                relays.runners.borrow_mut().entry(id).or_insert_with_key(|id| {
                    let has_predecessor =
                        reviewed.as_ref().is_none_or(|table| find(table, id) == Some(parameter));
                    Runner::start(&shard, &accept, id, parameter, has_predecessor)
                });
            }
            (reviewed, current_at) = (Some(Rc::clone(&table)), clock.now());
        }
        let pause = PAUSE_PER_ENTRY * u32::try_from(count).unwrap_or(u32::MAX);
        if pause >= Duration::from_millis(1) {
            clock.sleep(pause).await;
        }
        if !Rc::ptr_eq(&table, &view.newest()) {
            continue;
        }
        if is_unused && relays.runners.borrow().is_empty() {
            view.changed().await;
            continue;
        }
        loop {
            clock.finish_by(clock.now() + TICK, pin!(view.changed())).await;
            let is_unchanged = is_current
                && view.is_current(&shard)
                && Rc::ptr_eq(&table, &view.newest())
                && led_stores(&shard) == stores;
            if !is_unchanged || relays.has_ended_runner.take() || shard.stopping() {
                break;
            }
            current_at = clock.now();
        }
    }
}

/// Stop this shard's relays for good, and wait until they have settled their messages.
pub(crate) async fn stop<E: Effects>(shard: &ShardServices<E>) {
    let relays = shard.extension(Relays::default);
    relays.is_stopped.set(true);
    relays.runners.borrow().values().for_each(|runner| runner.order(Order::Stop));
    while relays.runners.borrow().values().any(|runner| !runner.has_ended()) {
        shard.effects.clock().sleep(Duration::from_millis(5)).await;
    }
}

/// Pause every relay of the cluster.
pub(crate) async fn pause_all<E: Effects>(shard: &Rc<ShardServices<E>>) -> Result<(), ::topology::Error> {
    if store::count(&shard.image()) == 0 {
        return Ok(());
    }
    let table = topology::current(shard).await?;
    for ((kind, vhost, name), parameter) in defined(&table) {
        if let Ok(serde_json::Value::Object(mut fields)) = parameter.value.parse() {
            fields.insert("paused".to_owned(), true.into());
            let value = serde_json::Value::Object(fields).to_string();
            Box::pin(topology::change_for(
                shard,
                Change::put_parameter(vhost, kind.component(), &name, value),
                None,
            ))
            .await?;
        }
    }
    Ok(())
}

/// Start a relay again, if this shard runs it.
pub(crate) fn restart<E: Effects>(shard: &ShardServices<E>, id: &RelayId) {
    shard.extension(Relays::default).runners.borrow().get(id).inspect(|runner| runner.order(Order::Stop));
}

/// The relays of this shard.
pub(crate) fn statuses<E: Effects>(shard: &ShardServices<E>) -> Vec<(RelayId, Status)> {
    let describe = |(id, runner): (&RelayId, &Rc<Runner>)| {
        let mut status = runner.status();
        status.node = Some(shard.identity.node_id.0);
        (id.clone(), status)
    };
    shard.extension(Relays::default).runners.borrow().iter().map(describe).collect()
}

impl Relays {
    /// Stop the runners that are not wanted as they are. A successor starts only after its predecessor has ended.
    fn retire(&self, table: &RoutingTable, wanted: &BTreeMap<RelayId, &Arc<Parameter>>) {
        self.runners.borrow_mut().retain(|id, runner| {
            if wanted.get(id) != Some(&&runner.parameter) {
                runner.order(if find(table, id).is_some() { Order::Stop } else { Order::Delete });
            }
            !runner.has_ended()
        });
    }

    fn window_bytes<E: Effects>(&self, shard: &ShardServices<E>) -> usize {
        let share =
            shard.config().memory_per_shard_bytes() / MEMORY_SHARE / self.runners.borrow().len().max(1);
        share.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }
}

fn defined(table: &RoutingTable) -> impl Iterator<Item = (RelayId, &Arc<Parameter>)> {
    table.vhosts().flat_map(|vhost| {
        vhost
            .parameters()
            .filter_map(|it| Some(((Kind::of(&it.component)?, vhost.name.clone(), it.name.clone()), it)))
    })
}

fn find<'a>(table: &'a RoutingTable, (kind, vhost, name): &RelayId) -> Option<&'a Arc<Parameter>> {
    table.vhost(vhost)?.parameter(kind.component(), name)
}

fn store_of<E: Effects>(shard: &ShardServices<E>, (kind, vhost, name): &RelayId) -> Option<StoreId> {
    // A bridge runs beside its local session.
    let key = [if *kind == Kind::Bridge { Kind::BRIDGE_SESSION_PREFIX } else { vhost }, name].concat();
    gateway::store_for(&shard.image(), key.as_bytes())
}

fn led_stores<E: Effects>(shard: &ShardServices<E>) -> Vec<StoreId> {
    let image = shard.image();
    let is_led = |&store: &StoreId| {
        store::leader(&image, store).is_some_and(|(node, _)| node == shard.identity.node_id)
            && store::owner(shard, store) == Some(shard.index)
    };
    (0..store::count(&image)).map(StoreId::Shared).filter(is_led).collect()
}
