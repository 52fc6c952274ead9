//! An operator's requests about disk space: what takes it, and the removal of directories that no topic owns.

use ::management::{Error, Inventory, Need, Result, StorageUsage, UsageKind};
use ::topology::RoutingTable;
use futures_util::future::{join, join_all};
use model::{NodeId, Uuid};
use queue_engine::{Holding, HoldingOwner};
use queue_types::{QueueInfo, QueueKind, StoreId};
use runtime::Effects;

use super::Shard;
use super::actions::Actor;
use super::cluster::{ask, ask_brokers, ask_store};
use super::files::NotRemoved;
use super::queries::Query;
use super::session::timed_out;
use crate::metadata::MetadataImage;
use crate::queues::pipes::Place;
use crate::queues::{store, topology};

/// An inventory is trimmed after this many holdings, which bounds its memory.
const TRIM_EVERY: usize = 4096;

impl<E: Effects> Actor<E> {
    pub(super) async fn storage_usage(&self) -> Result<StorageUsage> {
        self.require(&Need::Monitor)?;
        let (shard, mut usage) = (&self.shard, StorageUsage::default());
        let stores = (0..store::count(&shard.image())).map(async |number| {
            let store = StoreId::Shared(number);
            (number, ask_store::<E, Inventory>(shard, store, &Query::Holdings(store), self.retry_until).await)
        });
        let files = ask_brokers::<E, (Inventory, Vec<String>)>(shard, &Query::Files, false);
        let (mut files, stores) = join(files, join_all(stores)).await;
        for node in shard.image().brokers().map(|broker| broker.id) {
            let was_asked = files.contains_key(&node);
            match files.remove(&node).flatten() {
                Some((inventory, gaps)) => {
                    usage.brokers.push((node.0, inventory));
                    usage.gaps.extend(gaps.into_iter().map(|gap| format!("broker {node}: {gap}")));
                }
                None if !was_asked => {
                    usage.gaps.push(format!("broker {node} is down or fenced, so it was not asked"))
                }
                None => usage.gaps.push(format!("broker {node} did not respond, or runs an earlier release")),
            }
        }
        for (number, inventory) in stores {
            match inventory {
                Some(inventory) => usage.stores.merge(inventory),
                None => usage.gaps.push(format!(
                    "the leader of queue store {number} did not respond, or runs an earlier release"
                )),
            }
        }
        if !self.permits(&Need::Administrator) {
            for inventory in usage.brokers.iter_mut().map(|it| &mut it.1).chain([&mut usage.stores]) {
                inventory.hide_topics(&|topic| self.user.may_describe_topic(shard, topic));
            }
        }
        Ok(usage)
    }

    pub(super) async fn remove_directory(&self, broker: i32, name: String) -> Result<u64> {
        self.require(&Need::Administrator)?;
        if self.shard.image().broker(NodeId(broker)).is_none() {
            return Err(Error::bad_request(format!("the cluster has no broker {broker}")));
        }
        self.user.audit(&self.shard, "storage.remove", "", &format!("{broker}/{name}"));
        let query = Query::RemoveDirectory(name.clone());
        let outcome: std::result::Result<u64, NotRemoved> =
            ask(&self.shard, Place::Broker(NodeId(broker)), &query).await.ok_or_else(timed_out)?;
        outcome.map_err(|cause| match cause {
            NotRemoved::Missing => Error::not_found(),
            NotRemoved::InUse => Error::bad_request(format!(
                "{name} is neither set aside nor of an unknown topic, so it stays; see `millrace storage`"
            )),
            NotRemoved::Failed(cause) => {
                Error::unavailable(format!("broker {broker} cannot remove {name}: {cause}"))
            }
        })
    }
}

/// The contents of a store by owner, if it is serving on this shard.
pub(super) async fn holdings<E: Effects>(shard: &Shard<E>, id: StoreId) -> Option<Inventory> {
    let (image, table) = (shard.image(), topology::view(shard).newest());
    let (mut inventory, mut visited) = (Inventory::default(), 0);
    let mut visit = |holding| {
        add(&mut inventory, holding, &image, &table);
        visited += 1;
        if visited % TRIM_EVERY == 0 {
            inventory.trim(Inventory::NAMED_MAX);
        }
    };
    store::visit_holdings(shard, id, &*table, &mut visit).await.ok()?;
    inventory.trim(Inventory::NAMED_MAX);
    Some(inventory)
}

fn add(inventory: &mut Inventory, holding: Holding, image: &MetadataImage, table: &RoutingTable) {
    let named = |kind, info: QueueInfo| (kind, Some(info.vhost), Some(info.name));
    let (kind, vhost, name) = match holding.owner {
        HoldingOwner::Queue(info) if info.settings.kind == QueueKind::Hidden => {
            named(UsageKind::DelayedExchange, info)
        }
        HoldingOwner::Queue(info) if info.settings.has_mqtt_backlog => {
            (UsageKind::MqttSharedSubscription, None, Some(info.name))
        }
        HoldingOwner::Queue(info) => named(UsageKind::Queue, info),
        HoldingOwner::DeadLetters(info) => named(UsageKind::WaitingDeadLetters, info),
        HoldingOwner::Session(client_id) => (UsageKind::MqttSession, None, Some(client_id)),
        HoldingOwner::DelayedMqtt => (UsageKind::MqttDelayed, None, None),
        HoldingOwner::Retained => (UsageKind::MqttRetained, None, None),
        HoldingOwner::Wills => (UsageKind::MqttWills, None, None),
        HoldingOwner::Feed(key) => match key.queue {
            Some(id) => {
                let (vhost, name) =
                    table.queue_by_id(id).map(|it| (it.vhost.clone(), it.name.clone())).unzip();
                (UsageKind::RecordsForQueue, vhost, name)
            }
            None => {
                let topic = image.topic_by_id(Uuid(key.partition.topic));
                (UsageKind::ScheduledRecords, None, topic.map(|it| it.name.clone()))
            }
        },
        HoldingOwner::Share(key) => (UsageKind::ShareGroup, None, Some(key.group)),
        HoldingOwner::ToTopic(topic) => (UsageKind::WaitingForTopic, None, Some(topic)),
        _ => (UsageKind::InTransit, None, None),
    };
    inventory.add(kind, vhost, name, holding.messages, holding.bytes);
}
