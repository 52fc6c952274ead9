//! Gathers a shard's statistics of queues for the admin listener.

use std::cmp::Reverse;
use std::rc::Rc;
use std::sync::Arc;

use queue_types::StoreId;
use runtime::{Clock, Effects};

use crate::metrics::{AmqpCounters, MqttCounters, NamedQueue, QueueMetrics, StatsBoard, rabbitmq};
use crate::queues::connection::Unsent;
use crate::queues::{feeds, gateway, losses, pipes, relays, store, topology, wall_clock};
use crate::shard::services::ShardServices;

/// A shard with more queues than this looks at them only once after each scrape.
const ALWAYS_LISTED_MAX: u64 = 1_000;

#[derive(Default)]
pub(super) struct QueuePublisher {
    named: Arc<[NamedQueue]>,
    /// The number of scrapes when `named` was made.
    scrapes: u64,
}

impl QueuePublisher {
    /// It publishes nothing until queues are in use.
    pub(super) async fn publish<E: Effects>(&mut self, shard: &Rc<ShardServices<E>>, board: &StatsBoard) {
        if shard.index == 0 {
            board.publish_rabbitmq(shard.config().has_rabbitmq_metrics().then(|| rabbitmq_node(shard)));
        }
        let amqp = shard.existing_extension::<AmqpCounters>();
        let mqtt = shard.existing_extension::<MqttCounters>();
        if amqp.is_none() && mqtt.is_none() && store::count(&shard.image()) == 0 {
            return;
        }
        let (stores, config, scrapes) = (store::stats(shard), shard.config(), board.scrapes());
        if stores.queues <= ALWAYS_LISTED_MAX || scrapes != self.scrapes {
            *self = Self { named: longest(shard, config.metrics_queues_max()).await, scrapes };
        }
        let once = |bytes: usize| if shard.index == 0 { bytes as u64 } else { 0 };
        let metrics = QueueMetrics {
            amqp: amqp.as_deref().cloned().unwrap_or_default(),
            mqtt: mqtt.as_deref().cloned().unwrap_or_default(),
            mqtt_stores: stores.mqtt,
            mqtt_live_dropped: gateway::live_dropped(shard),
            replies_not_forwarded: pipes::dropped_replies(shard),
            unsent_file_bytes: shard.existing_extension::<Unsent>().map_or(0, |it| it.file_bytes() as u64),
            mqtt_delayed: stores.mqtt_delayed,
            mqtt_delayed_bytes: stores.mqtt_delayed_bytes,
            stores_serving: stores.serving,
            stores_loading: stores.loading,
            stores_blocked: stores.blocked,
            stores_lacking_memory: stores.lacking_memory,
            store_reloads: stores.reloads,
            losses: losses::count(shard),
            queues: stores.queues,
            memory_bytes: stores.memory_bytes,
            memory_budget_bytes: config.queue_memory_bytes() as u64,
            topology_bytes: once(topology::view(shard).newest().bytes()),
            topology_budget_bytes: once(config.topology_memory_bytes()),
            relays: relays::statuses(shard).into(),
            transfers: stores.transfers,
            clock_steps: if shard.index == 0 { wall_clock::steps(shard) } else { 0 },
            feed_routed: stores.feed_routed,
            feed_dropped: stores.feed_dropped,
            feeds: feeds::metrics(shard, config.metrics_queues_max()).await,
            totals: stores.totals,
            named: Arc::clone(&self.named),
        };
        board.publish_queues(shard.index, metrics);
    }
}

fn rabbitmq_node<E: Effects>(shard: &Rc<ShardServices<E>>) -> rabbitmq::Node {
    rabbitmq::Node {
        id: shard.identity.node_id,
        cluster_id: shard.identity.cluster_id.clone(),
        now_ms: shard.effects.clock().unix_ms(),
        disk_reserve_bytes: shard.config().disk_reserve_bytes(),
        image: shard.image(),
        table: Rc::unwrap_or_clone(topology::view(shard).newest()),
    }
}

/// The queues with the most messages. Exclusive queues are left out, because their names change with every connection.
async fn longest<E: Effects>(shard: &Rc<ShardServices<E>>, count: usize) -> Arc<[NamedQueue]> {
    if count == 0 {
        return Arc::default();
    }
    let mut all = store::all_queue_stats(shard).await;
    all.retain(|(queue, _)| matches!(queue.store, StoreId::Shared(_)));
    if all.len() > count {
        all.select_nth_unstable_by_key(count, |(queue, it)| {
            (Reverse(it.ready + it.unacked + it.delayed + it.outbox), queue.id)
        });
    }
    let table = topology::view(shard).newest();
    let named = all.into_iter().take(count).filter_map(|(queue, stats)| {
        let utilisation = store::utilisation(shard, queue).unwrap_or(0.0);
        let queue = table.queue_by_id(queue.id).filter(|it| it.kind != queue_types::QueueKind::Hidden)?;
        Some(NamedQueue {
            vhost: Arc::clone(&queue.vhost),
            name: Arc::clone(&queue.name),
            stats,
            utilisation,
        })
    });
    named.collect()
}
