//! The statistics of queues, stores, feeds, AMQP and MQTT, and their rendering.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use queue_types::QueueStats;

use super::exposition::Exposition;
use super::exposition::Kind::{self, Counter, Gauge};

/// What the AMQP connections of a shard count. [`OF_SHARDS`] describes the fields.
#[derive(Debug, Clone, Default)]
pub(crate) struct AmqpCounters {
    pub(crate) connections: Cell<u64>,
    pub(crate) channels: Cell<u64>,
    pub(crate) consumers: Cell<u64>,
    pub(crate) blocked: Cell<u64>,
    pub(crate) opened: Cell<u64>,
    pub(crate) published: Cell<u64>,
    pub(crate) published_bytes: Cell<u64>,
    pub(crate) confirmed: Cell<u64>,
    pub(crate) nacked: Cell<u64>,
    pub(crate) unroutable: Cell<u64>,
    pub(crate) delivered: Cell<u64>,
    pub(crate) delivered_bytes: Cell<u64>,
    pub(crate) replies_dropped: Cell<u64>,
    /// These two are reported only under RabbitMQ's names.
    pub(crate) publishers: Cell<u64>,
    pub(crate) traffic: Cell<::amqp::server::Traffic>,
    pub(crate) channel_errors: Cell<u64>,
    pub(crate) connection_errors: Cell<u64>,
}

/// The same for MQTT.
#[derive(Debug, Clone, Default)]
pub(crate) struct MqttCounters {
    pub(crate) connections: Cell<u64>,
    pub(crate) blocked: Cell<u64>,
    pub(crate) opened: Cell<u64>,
    pub(crate) connection_errors: Cell<u64>,
    pub(crate) takeovers: Cell<u64>,
    pub(crate) published: Cell<u64>,
    pub(crate) published_bytes: Cell<u64>,
    pub(crate) refused: Cell<u64>,
    pub(crate) unroutable: Cell<u64>,
    pub(crate) delivered: Cell<u64>,
    pub(crate) delivered_bytes: Cell<u64>,
    pub(crate) skipped: Cell<u64>,
    pub(crate) stream_dropped: Cell<u64>,
}

/// The feeders of a shard, and the feeds in its stores.
#[derive(Debug, Clone, Default)]
pub(crate) struct FeedMetrics {
    pub(crate) connecting: u64,
    pub(crate) errors: u64,
    pub(crate) skipped: u64,
    /// At most `millrace.metrics.queues.max`.
    pub(crate) topics: Arc<[(Arc<str>, FeedSize)]>,
}

/// [`OF_FEEDS`] describes the fields.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FeedSize {
    pub(crate) unread: u64,
    pub(crate) delayed: u64,
    pub(crate) due: u64,
}

/// What one shard publishes.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueueMetrics {
    pub(crate) amqp: AmqpCounters,
    pub(crate) mqtt: MqttCounters,
    pub(crate) mqtt_stores: queue_engine::MqttStats,
    pub(crate) mqtt_live_dropped: u64,
    pub(crate) replies_not_forwarded: u64,
    pub(crate) unsent_file_bytes: u64,
    pub(crate) mqtt_delayed: u64,
    pub(crate) mqtt_delayed_bytes: u64,
    pub(crate) stores_serving: u64,
    pub(crate) stores_loading: u64,
    pub(crate) stores_blocked: u64,
    pub(crate) stores_lacking_memory: u64,
    pub(crate) store_reloads: u64,
    pub(crate) losses: u64,
    pub(crate) queues: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) memory_budget_bytes: u64,
    /// Only shard 0 reports the routing table.
    pub(crate) topology_bytes: u64,
    pub(crate) topology_budget_bytes: u64,
    pub(crate) relays: Arc<[(relay::RelayId, relay::Status)]>,
    pub(crate) transfers: u64,
    pub(crate) clock_steps: u64,
    pub(crate) feed_routed: u64,
    pub(crate) feed_dropped: u64,
    pub(crate) feeds: FeedMetrics,
    pub(crate) totals: QueueStats,
    /// At most `millrace.metrics.queues.max`.
    pub(crate) named: Arc<[NamedQueue]>,
}

#[derive(Debug, Default)]
pub(crate) struct NamedQueue {
    pub(crate) vhost: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) stats: QueueStats,
    pub(crate) utilisation: f64,
}

/// The name, type, description and value of a metric.
pub(super) type Metric<T> = (&'static str, Kind, &'static str, fn(&T) -> u64);

#[rustfmt::skip]
const OF_SHARDS: &[Metric<QueueMetrics>] = &[
    ("millrace_amqp_connections", Gauge, "Open AMQP connections.", |it| it.amqp.connections.get()),
    ("millrace_amqp_connections_blocked", Gauge, "AMQP connections whose publishing is blocked.", |it| it.amqp.blocked.get()),
    ("millrace_amqp_connections_opened_total", Counter, "AMQP connections that have been opened.", |it| it.amqp.opened.get()),
    ("millrace_amqp_connection_errors_total", Counter, "AMQP connections that the broker has closed with an error.", |it| it.amqp.connection_errors.get()),
    ("millrace_amqp_channels", Gauge, "Open AMQP channels.", |it| it.amqp.channels.get()),
    ("millrace_amqp_channel_errors_total", Counter, "AMQP channels that the broker has closed with an error.", |it| it.amqp.channel_errors.get()),
    ("millrace_amqp_consumers", Gauge, "Consumers on this broker's AMQP connections.", |it| it.amqp.consumers.get()),
    ("millrace_amqp_published_total", Counter, "Messages received from AMQP clients.", |it| it.amqp.published.get()),
    ("millrace_amqp_published_bytes_total", Counter, "Bytes of messages received from AMQP clients.", |it| it.amqp.published_bytes.get()),
    ("millrace_amqp_confirmed_total", Counter, "Messages confirmed to their publishers.", |it| it.amqp.confirmed.get()),
    ("millrace_amqp_nacked_total", Counter, "Messages whose publishers got a basic.nack.", |it| it.amqp.nacked.get()),
    ("millrace_amqp_unroutable_total", Counter, "Published messages that matched no queue.", |it| it.amqp.unroutable.get()),
    ("millrace_amqp_delivered_total", Counter, "Messages sent to AMQP clients.", |it| it.amqp.delivered.get()),
    ("millrace_amqp_delivered_bytes_total", Counter, "Bytes of messages sent to AMQP clients.", |it| it.amqp.delivered_bytes.get()),
    ("millrace_amqp_replies_dropped_total", Counter, "Direct replies that were dropped because their client or its broker was too slow.", |it| it.amqp.replies_dropped.get() + it.replies_not_forwarded),
    ("millrace_queue_unsent_file_bytes", Gauge, "Bytes for AMQP and MQTT clients that wait in temporary files, because the clients do not read them.", |it| it.unsent_file_bytes),
    ("millrace_mqtt_connections", Gauge, "Open MQTT connections.", |it| it.mqtt.connections.get()),
    ("millrace_mqtt_connections_blocked", Gauge, "MQTT connections whose publishing is blocked.", |it| it.mqtt.blocked.get()),
    ("millrace_mqtt_connections_opened_total", Counter, "MQTT connections that have been accepted.", |it| it.mqtt.opened.get()),
    ("millrace_mqtt_connection_errors_total", Counter, "MQTT connections that the broker has refused, or closed with an error.", |it| it.mqtt.connection_errors.get()),
    ("millrace_mqtt_takeovers_total", Counter, "MQTT connections that were closed because another used their client id.", |it| it.mqtt.takeovers.get()),
    ("millrace_mqtt_published_total", Counter, "Messages received from MQTT clients.", |it| it.mqtt.published.get()),
    ("millrace_mqtt_published_bytes_total", Counter, "Payload bytes received from MQTT clients.", |it| it.mqtt.published_bytes.get()),
    ("millrace_mqtt_refused_total", Counter, "Messages from MQTT clients that were denied, invalid or over a limit.", |it| it.mqtt.refused.get()),
    ("millrace_mqtt_unroutable_total", Counter, "Messages from MQTT clients that matched no subscription or binding.", |it| it.mqtt.unroutable.get()),
    ("millrace_mqtt_delivered_total", Counter, "Messages sent to MQTT clients.", |it| it.mqtt.delivered.get()),
    ("millrace_mqtt_delivered_bytes_total", Counter, "Payload bytes sent to MQTT clients.", |it| it.mqtt.delivered_bytes.get()),
    ("millrace_mqtt_skipped_total", Counter, "Messages not sent to an MQTT client because of its ACLs, its Maximum Packet Size or their expiry.", |it| it.mqtt.skipped.get()),
    ("millrace_mqtt_qos0_dropped_total", Counter, "QoS 0 messages that were dropped because a subscriber or a broker was too slow.", |it| it.mqtt_live_dropped),
    ("millrace_mqtt_stream_dropped_total", Counter, "Messages from MQTT clients that a bound stream did not get because its topic does not exist.", |it| it.mqtt.stream_dropped.get()),
    ("millrace_mqtt_delayed_messages", Gauge, "Delayed MQTT messages that wait in this broker's stores.", |it| it.mqtt_delayed),
    ("millrace_mqtt_delayed_bytes", Gauge, "Disk space that those messages take on each replica.", |it| it.mqtt_delayed_bytes),
    ("millrace_mqtt_sessions", Gauge, "MQTT sessions in this broker's stores.", |it| it.mqtt_stores.sessions),
    ("millrace_mqtt_retained_messages", Gauge, "Retained messages in this broker's stores.", |it| it.mqtt_stores.retained),
    ("millrace_mqtt_memory_bytes", Gauge, "Memory that those sessions and the names of those messages take.", |it| it.mqtt_stores.memory_bytes),
    ("millrace_mqtt_wills_total", Counter, "Wills that the stores which this broker leads have published.", |it| it.mqtt_stores.wills),
    ("millrace_mqtt_sessions_expired_total", Counter, "MQTT sessions that have expired in those stores.", |it| it.mqtt_stores.expired_sessions),
    ("millrace_mqtt_backlog_dropped_total", Counter, "Messages that those stores have dropped at the backlog limit of a session.", |it| it.mqtt_stores.dropped),
    ("millrace_queue_stores_serving", Gauge, "Queue stores that this broker serves.", |it| it.stores_serving),
    ("millrace_queue_stores_loading", Gauge, "Queue stores that this broker leads and is still loading.", |it| it.stores_loading),
    ("millrace_queue_stores_blocked", Gauge, "Queue stores that take no messages, for lack of disk space, memory or in-sync replicas.", |it| it.stores_blocked),
    ("millrace_queue_store_reloads_total", Counter, "Times that a queue store was loaded again after a failure.", |it| it.store_reloads),
    ("millrace_queue_log_losses_total", Counter, "Times that a queue store, feed, share group or stream consumer has found that a log lost committed records.", |it| it.losses),
    ("millrace_queue_memory_bytes", Gauge, "Memory that the state of queues takes.", |it| it.memory_bytes),
    ("millrace_queue_memory_budget_bytes", Gauge, "Memory that the state of queues may take.", |it| it.memory_budget_bytes),
    ("millrace_queue_topology_bytes", Gauge, "Memory that the definitions of queues, exchanges and bindings take.", |it| it.topology_bytes),
    ("millrace_queue_topology_budget_bytes", Gauge, "Memory that those definitions may take.", |it| it.topology_budget_bytes),
    ("millrace_queues", Gauge, "Queues that have state in this broker's stores.", |it| it.queues),
    ("millrace_queue_store_transfers", Gauge, "Messages that this broker's stores have routed to a topic or another store, which has not confirmed them.", |it| it.transfers),
    ("millrace_clock_steps_total", Counter, "Steps of the wall clock by 1 ms or more.", |it| it.clock_steps),
    ("millrace_feeds_connecting", Gauge, "Feeds whose store has not answered yet. A feed copies one partition to a topic, an exchange or a queue.", |it| it.feeds.connecting),
    ("millrace_feed_errors_total", Counter, "Failed attempts of feeds to read their partition or reach their store.", |it| it.feeds.errors),
    ("millrace_feed_skipped_total", Counter, "Offsets that feeds have skipped because the records were deleted or too large.", |it| it.feeds.skipped),
    ("millrace_feed_routed_total", Counter, "Due records that the stores which this broker leads have routed to their targets.", |it| it.feed_routed),
    ("millrace_feed_dropped_total", Counter, "Due records that those stores have discarded: cancelled, expired or without a matching binding.", |it| it.feed_dropped),
];

#[rustfmt::skip]
const OF_FEEDS: &[Metric<FeedSize>] = &[
    ("millrace_feed_unread", Gauge, "Committed offsets that are not copied to a store yet, by source topic.", |it| it.unread),
    ("millrace_feed_delayed", Gauge, "Copied records that are not due yet, by source topic.", |it| it.delayed),
    ("millrace_feed_due", Gauge, "Due records that their targets have not confirmed, by source topic.", |it| it.due),
];

/// Each is reported by queue as `millrace_queue_NAME`, and a gauge also for the broker as `millrace_queues_NAME`.
#[rustfmt::skip]
const OF_QUEUES: &[Metric<QueueStats>] = &[
    ("ready", Gauge, "Messages ready for delivery", |it| it.ready),
    ("ready_bytes", Gauge, "Bytes of the messages ready for delivery", |it| it.ready_bytes),
    ("unacked", Gauge, "Delivered messages that are not acknowledged yet", |it| it.unacked),
    ("delayed", Gauge, "Messages that wait for a delay or a retry backoff", |it| it.delayed),
    ("transferring", Gauge, "Dead letters and due messages on their way to other queues", |it| it.outbox),
    ("consumers", Gauge, "Consumers", |it| it.consumers.into()),
    ("published_total", Counter, "Enqueued messages", |it| it.published),
    ("acked_total", Counter, "Acknowledged messages", |it| it.acked),
    ("redelivered_total", Counter, "Repeated deliveries", |it| it.redelivered),
    ("refused_total", Counter, "Messages refused at a length limit", |it| it.refused),
    ("expired_total", Counter, "Messages whose TTL has passed", |it| it.expired),
    ("dead_lettered_total", Counter, "Dead-lettered messages", |it| it.dead_lettered),
    ("dropped_total", Counter, "Messages discarded without reaching a dead-letter queue", |it| it.dropped),
];

/// The metrics in Prometheus' text format. There are none until a shard has published any.
pub(super) fn render(shards: &[QueueMetrics]) -> String {
    if shards.is_empty() {
        return String::new();
    }
    let mut out = Exposition::default();
    for (name, kind, help, value) in OF_SHARDS {
        out.family(name, *kind, help);
        out.sample(name, &[], shards.iter().map(value).sum::<u64>());
    }
    super::relays::render(&mut out, shards);
    for (name, kind, help, value) in OF_FEEDS {
        let mut sums = BTreeMap::<&str, u64>::new();
        for (topic, size) in shards.iter().flat_map(|it| &*it.feeds.topics) {
            *sums.entry(topic).or_default() += value(size);
        }
        out.family(name, *kind, help);
        for (topic, sum) in sums {
            out.sample(name, &[("topic", &topic)], sum);
        }
    }
    let queues = named(shards);
    for (suffix, kind, help, value) in OF_QUEUES {
        let (total, each) = (format!("millrace_queues_{suffix}"), format!("millrace_queue_{suffix}"));
        // A sum of counters would fall whenever a queue is deleted or its store moves.
        if *kind == Gauge {
            out.family(&total, *kind, &format!("{help}, in all stores of this broker."));
            out.sample(&total, &[], shards.iter().map(|it| value(&it.totals)).sum::<u64>());
        }
        out.family(&each, *kind, &format!("{help}, by queue."));
        for queue in &queues {
            out.sample(&each, &[("vhost", &queue.vhost), ("queue", &queue.name)], value(&queue.stats));
        }
    }
    out.finish()
}

/// The queues that are reported by name, in order.
pub(super) fn named(shards: &[QueueMetrics]) -> Vec<&NamedQueue> {
    let mut queues: Vec<_> = shards.iter().flat_map(|it| &*it.named).collect();
    queues.sort_by_key(|&it| (&it.vhost, &it.name));
    // A queue that was declared again can be on two shards' lists for a moment.
    queues.dedup_by_key(|&mut it| (&it.vhost, &it.name));
    queues
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_summed_and_a_queue_is_listed_once() {
        let stats = QueueStats { ready: 3, ..QueueStats::default() };
        let named = [NamedQueue { vhost: "/".into(), name: "a\"\n".into(), stats, utilisation: 0.0 }].into();
        let shards =
            vec![QueueMetrics { totals: stats, stores_blocked: 1, named, ..QueueMetrics::default() }; 2];
        let text = render(&shards);
        for line in ["millrace_queues_ready 6", r#"millrace_queue_ready{vhost="/",queue="a\"\n"} 3"#] {
            assert_eq!(text.lines().filter(|it| *it == line).count(), 1, "{line}");
        }
        assert_eq!(render(&[]), "");
    }
}
