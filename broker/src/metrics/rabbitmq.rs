//! The metrics of RabbitMQ's Prometheus plugin that its overview dashboard and common alerts use. What is not measured is left out.

use std::sync::Arc;

use ::topology::RoutingTable;
use model::{NodeId, PartitionId};
use queue_types::{QueueStats, StoreId, Target};

use super::exposition::Exposition;
use super::exposition::Kind::{Counter, Gauge};
use super::process::{ProcessStats, descriptors};
use super::queues::{self, Metric, QueueMetrics};
use super::shard_stats::ShardStats;
use crate::metadata::{MetadataImage, QUEUE_TOPIC};

/// What shard 0 knows about the broker.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) cluster_id: String,
    pub(crate) now_ms: i64,
    pub(crate) disk_reserve_bytes: u64,
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) table: RoutingTable,
}

impl Node {
    fn leader_of(&self, target: &Target) -> Option<NodeId> {
        let (topic, partition) = match target {
            Target::Topic(topic) => (self.image.topic(topic)?, 0),
            Target::Queue(queue) => match queue.store {
                StoreId::Shared(index) => (self.image.queue_topic(QUEUE_TOPIC)?, index.into()),
                StoreId::Local(gateway) => return Some(NodeId(gateway.node)),
            },
            _ => return None,
        };
        Some(topic.partition(PartitionId(partition))?.leader)
    }
}

/// A page of the plugin.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
    Aggregated,
    PerObject,
    /// Only the queues, with a prefix of their own.
    Detailed,
}

#[rustfmt::skip]
const OF_CLIENTS: &[Metric<QueueMetrics>] = &[
    ("connections", Gauge, "Open AMQP and MQTT connections.", |it| it.amqp.connections.get() + it.mqtt.connections.get()),
    ("connections_opened_total", Counter, "Connections that were opened.", |it| it.amqp.opened.get() + it.mqtt.opened.get()),
    ("connections_closed_total", Counter, "Connections that were closed.", |it| (it.amqp.opened.get() + it.mqtt.opened.get()).saturating_sub(it.amqp.connections.get() + it.mqtt.connections.get())),
    ("channels", Gauge, "Open channels.", |it| it.amqp.channels.get()),
    ("channels_opened_total", Counter, "Channels that were opened.", |it| it.amqp.traffic.get().channels_opened),
    ("channels_closed_total", Counter, "Channels that were closed.", |it| it.amqp.traffic.get().channels_opened.saturating_sub(it.amqp.channels.get())),
    ("consumers", Gauge, "AMQP consumers.", |it| it.amqp.consumers.get()),
    ("channel_messages_published_total", Counter, "Messages from AMQP clients.", |it| it.amqp.published.get()),
    ("channel_messages_unroutable_dropped_total", Counter, "Unroutable messages that were dropped.", dropped),
    ("channel_messages_unroutable_returned_total", Counter, "Unroutable messages that were returned.", |it| it.amqp.traffic.get().returned),
];

type Value = fn(&QueueMetrics) -> u64;

/// Each has the value for AMQP, and may have one for MQTT.
#[rustfmt::skip]
const BY_PROTOCOL: &[(Metric<QueueMetrics>, Option<Value>)] = &[
    (("publishers", Gauge, "Open channels that have published.", |it| it.amqp.publishers.get()), None),
    (("consumers", Gauge, "Consumers.", |it| it.amqp.consumers.get()), None),
    (("messages_received_total", Counter, "Messages from clients.", |it| it.amqp.published.get()), Some(|it| it.mqtt.published.get())),
    (("messages_received_confirm_total", Counter, "Messages from clients in confirm mode.", |it| it.amqp.traffic.get().awaiting_confirm), None),
    (("messages_confirmed_total", Counter, "Messages confirmed to publishers.", |it| it.amqp.confirmed.get()), None),
    (("messages_routed_total", Counter, "Copies routed to queues and streams.", |it| it.amqp.traffic.get().routed), None),
    (("messages_unroutable_dropped_total", Counter, "Unroutable messages that were dropped.", dropped), Some(|it| it.mqtt.unroutable.get())),
    (("messages_unroutable_returned_total", Counter, "Unroutable messages that were returned.", |it| it.amqp.traffic.get().returned), None),
    (("messages_delivered_total", Counter, "Messages sent to clients.", |it| it.amqp.delivered.get()), Some(|it| it.mqtt.delivered.get())),
    (("messages_delivered_consume_manual_ack_total", Counter, "Deliveries to consumers that acknowledge.", |it| it.amqp.traffic.get().consumed[0]), None),
    (("messages_delivered_consume_auto_ack_total", Counter, "Deliveries to consumers that do not acknowledge.", |it| it.amqp.traffic.get().consumed[1]), None),
    (("messages_delivered_get_manual_ack_total", Counter, "Gets that need an acknowledgement.", |it| it.amqp.traffic.get().got[0]), None),
    (("messages_delivered_get_auto_ack_total", Counter, "Gets that need no acknowledgement.", |it| it.amqp.traffic.get().got[1]), None),
    (("messages_get_empty_total", Counter, "Gets that found no message.", |it| it.amqp.traffic.get().got_nothing), None),
    (("messages_redelivered_total", Counter, "Repeated deliveries.", |it| it.amqp.traffic.get().redelivered), None),
    (("messages_acknowledged_total", Counter, "Deliveries that clients have acknowledged.", |it| it.amqp.traffic.get().acked), None),
];

#[rustfmt::skip]
const OF_QUEUES: &[Metric<QueueStats>] = &[
    ("messages", Gauge, "Ready, unacknowledged and delayed messages.", |it| it.ready + it.unacked + it.delayed),
    ("messages_ready", Gauge, "Messages ready for delivery.", |it| it.ready),
    ("messages_unacked", Gauge, "Unacknowledged messages.", |it| it.unacked),
    ("messages_bytes", Gauge, "Bytes of ready and unacknowledged messages.", |it| it.ready_bytes + it.unacked_bytes),
    ("messages_ready_bytes", Gauge, "Bytes of ready messages.", |it| it.ready_bytes),
    ("messages_unacked_bytes", Gauge, "Bytes of unacknowledged messages.", |it| it.unacked_bytes),
    ("consumers", Gauge, "Consumers.", |it| it.consumers.into()),
];

fn dropped(shard: &QueueMetrics) -> u64 {
    shard.amqp.unroutable.get().saturating_sub(shard.amqp.traffic.get().returned)
}

/// It reads files and visits all queues, so a shard must not call it.
pub(super) fn render(
    endpoint: Endpoint,
    node: &Node,
    stats: &[ShardStats],
    shards: &[QueueMetrics],
) -> String {
    let mut out = Exposition::default();
    identity(&mut out, endpoint, node);
    if endpoint != Endpoint::Detailed {
        resources(&mut out, node, stats, shards);
        clients(&mut out, shards);
    }
    queue_sizes(&mut out, endpoint, shards);
    out.finish()
}

fn identity(out: &mut Exposition, endpoint: Endpoint, node: &Node) {
    let endpoint = match endpoint {
        Endpoint::Aggregated => "aggregated",
        Endpoint::PerObject => "per-object",
        Endpoint::Detailed => "detailed",
    };
    out.family("rabbitmq_identity_info", Gauge, "The names of the broker and its cluster.");
    out.sample(
        "rabbitmq_identity_info",
        &[
            ("rabbitmq_node", &format!("millrace@{}", node.id)),
            ("rabbitmq_cluster", node.image.cluster_name().as_ref().unwrap_or(&node.cluster_id)),
            ("rabbitmq_cluster_permanent_id", &node.cluster_id),
            ("rabbitmq_endpoint", &endpoint),
        ],
        1,
    );
    out.family("rabbitmq_build_info", Gauge, "The version that is running.");
    out.sample(
        "rabbitmq_build_info",
        &[("rabbitmq_version", &concat!("Millrace ", env!("CARGO_PKG_VERSION")))],
        1,
    );
}

fn resources(out: &mut Exposition, node: &Node, stats: &[ShardStats], shards: &[QueueMetrics]) {
    let (process, (fds, fds_max)) = (ProcessStats::read(), descriptors().unzip());
    let dirs = || stats.iter().flat_map(|it| &it.log_dirs).filter(|it| it.total_bytes > 0);
    let queues = node.table.vhosts().flat_map(|vhost| vhost.queues());
    let led = queues.filter(|it| node.leader_of(&it.target) == Some(node.id)).count();
    let fenced = node.image.brokers().filter(|it| it.is_fenced && it.id != node.id).count();
    let lacks_memory = shards.iter().any(|it| it.stores_lacking_memory > 0);
    #[rustfmt::skip]
    let gauges = [
        ("rabbitmq_queues", "Queues and streams that this broker leads.", Some(led as u64)),
        ("rabbitmq_unreachable_cluster_peers_count", "Other brokers that are fenced.", Some(fenced as u64)),
        ("rabbitmq_process_open_fds", "Open file descriptors.", fds),
        ("rabbitmq_process_max_fds", "The limit on file descriptors.", fds_max),
        ("rabbitmq_process_resident_memory_bytes", "Resident memory.", process.resident_bytes),
        ("rabbitmq_resident_memory_limit_bytes", "The memory of the machine or container.", Some(runtime::probe::Resources::read().memory_bytes())),
        ("rabbitmq_disk_space_available_bytes", "Free space of the fullest log directory.", dirs().map(|it| it.available_bytes).min()),
        ("rabbitmq_disk_space_available_limit_bytes", "Free space below which publishers are blocked.", Some(node.disk_reserve_bytes)),
        ("rabbitmq_alarms_free_disk_space_watermark", "Whether a log directory is full.", Some(dirs().any(|it| it.is_full).into())),
        ("rabbitmq_alarms_memory_used_watermark", "Whether publishers are blocked for lack of memory.", Some(lacks_memory.into())),
    ];
    for (name, help, value) in gauges {
        out.family(name, Gauge, help);
        value.into_iter().for_each(|value| out.sample(name, &[], value));
    }
    if let Some(started) = process.start_time_seconds {
        out.family("rabbitmq_erlang_uptime_seconds", Gauge, "Time since the start of the process.");
        out.sample(
            "rabbitmq_erlang_uptime_seconds",
            &[],
            (node.now_ms as f64 / 1000.0 - started).max(0.0).round(),
        );
    }
}

fn clients(out: &mut Exposition, shards: &[QueueMetrics]) {
    let sum = |value: &Value| shards.iter().map(value).sum::<u64>();
    for (suffix, kind, help, value) in OF_CLIENTS {
        let name = format!("rabbitmq_{suffix}");
        out.family(&name, *kind, help);
        out.sample(&name, &[], sum(value));
    }
    for ((suffix, kind, help, amqp), mqtt) in BY_PROTOCOL {
        let name = format!("rabbitmq_global_{suffix}");
        out.family(&name, *kind, help);
        out.sample(&name, &[("protocol", &"amqp091")], sum(amqp));
        mqtt.iter().for_each(|mqtt| out.sample(&name, &[("protocol", &"mqtt")], sum(mqtt)));
    }
}

fn queue_sizes(out: &mut Exposition, endpoint: Endpoint, shards: &[QueueMetrics]) {
    let prefix = if endpoint == Endpoint::Detailed { "rabbitmq_detailed_queue" } else { "rabbitmq_queue" };
    let named = if endpoint == Endpoint::Aggregated { Vec::new() } else { queues::named(shards) };
    for (suffix, kind, help, value) in OF_QUEUES {
        let name = format!("{prefix}_{suffix}");
        out.family(&name, *kind, help);
        if endpoint == Endpoint::Aggregated {
            out.sample(&name, &[], shards.iter().map(|it| value(&it.totals)).sum::<u64>());
        }
        for queue in &named {
            out.sample(&name, &[("vhost", &queue.vhost), ("queue", &queue.name)], value(&queue.stats));
        }
    }
    for name in ["utilisation", "capacity"].map(|suffix| format!("{prefix}_consumer_{suffix}")) {
        out.family(&name, Gauge, "The share of the time in which no message waits for a consumer.");
        for queue in &named {
            out.sample(&name, &[("vhost", &queue.vhost), ("queue", &queue.name)], queue.utilisation);
        }
    }
}
