//! The settings of groups and of subscriptions to clients' metrics, each by name, as Apache Kafka 4.4 describes them.

use super::definition::Rule::{AtLeast, Between, OneOf};
use super::definition::ValueType::{self, Boolean, Int, List, String};
use super::definition::{Definition, Scope, same};

#[rustfmt::skip]
pub(super) const CLIENT_METRICS: &[Definition] = &[
    subscription("interval.ms", Int, "300000", "How often clients push their metrics.").rule(Between(100, 3_600_000)),
    subscription("match", List, "", "The clients that this subscription applies to: those that match every NAME=PATTERN."),
    subscription("metrics", List, "", "Prefixes of the metric names to collect, or * for all metrics."),
];

/// None of them is about classic groups, in Kafka neither.
#[rustfmt::skip]
pub(super) const GROUP: &[Definition] = &[
    group("consumer.assignment.interval.ms", Int, "1000", "Consumer groups: minimum time between two assignments.").rule(AtLeast(0)).from(&[same("group.consumer.assignment.interval.ms")]),
    group("consumer.heartbeat.interval.ms", Int, "5000", "Consumer groups: how often members send a heartbeat.").rule(AtLeast(1)).from(&[same("group.consumer.heartbeat.interval.ms")]),
    group("consumer.session.timeout.ms", Int, "45000", "Consumer groups: time without a heartbeat after which a member is removed.").rule(AtLeast(1)).from(&[same("group.consumer.session.timeout.ms")]),
    group("errors.deadletterqueue.copy.record.enable", Boolean, "false", "Share groups: whether a dead letter has the key and value of the original record."),
    group("errors.deadletterqueue.topic.name", String, "", "Share groups: the topic for records that are rejected, expire or reach the delivery limit. If it is empty, they are only archived."),
    group("millrace.share.retry.backoff.max.ms", Int, "60000", "Share groups: the limit up to which the retry backoff doubles.").rule(AtLeast(0)),
    group("millrace.share.retry.backoff.ms", Int, "0", "Share groups: the delay before the second delivery of a record. It doubles with each further delivery.").rule(AtLeast(0)),
    group("share.assignment.interval.ms", Int, "1000", "Share groups: minimum time between two assignments.").rule(AtLeast(0)).from(&[same("group.share.assignment.interval.ms")]),
    group("share.auto.offset.reset", String, "latest", "Share groups: where a group starts in a partition that it has not read: earliest, latest or by_duration:PnDTnHnMn.nS."),
    group("share.delivery.count.limit", Int, "5", "Share groups: maximum number of delivery attempts before a record is archived.").rule(AtLeast(2)).from(&[same("group.share.delivery.count.limit")]),
    group("share.heartbeat.interval.ms", Int, "5000", "Share groups: how often members send a heartbeat.").rule(AtLeast(1)).from(&[same("group.share.heartbeat.interval.ms")]),
    group("share.isolation.level", String, "read_uncommitted", "Share groups: whether records of open and aborted transactions are delivered.").rule(OneOf(&["read_committed", "read_uncommitted"])),
    group("share.partition.max.record.locks", Int, "2000", "Share groups: maximum number of in-flight records per partition.").rule(AtLeast(100)).from(&[same("group.share.partition.max.record.locks")]),
    group("share.record.lock.duration.ms", Int, "30000", "Share groups: how long a member has to acknowledge a record.").rule(AtLeast(1000)).from(&[same("group.share.record.lock.duration.ms")]),
    group("share.renew.acknowledge.enable", Boolean, "true", "Share groups: whether members may renew their locks."),
    group("share.session.timeout.ms", Int, "45000", "Share groups: time without a heartbeat after which a member is removed.").rule(AtLeast(1)).from(&[same("group.share.session.timeout.ms")]),
    group("streams.assignment.interval.ms", Int, "1000", "Streams groups: minimum time between two assignments.").rule(AtLeast(0)).from(&[same("group.streams.assignment.interval.ms")]),
    group("streams.assignor.name", String, "sticky", "Streams groups: the task assignor. Only sticky exists.").rule(OneOf(&["sticky"])),
    group("streams.heartbeat.interval.ms", Int, "5000", "Streams groups: how often members send a heartbeat.").rule(AtLeast(1)).from(&[same("group.streams.heartbeat.interval.ms")]),
    group("streams.initial.rebalance.delay.ms", Int, "3000", "Streams groups: how long an empty group waits for more members before it assigns tasks.").rule(AtLeast(0)).from(&[same("group.streams.initial.rebalance.delay.ms")]),
    group("streams.num.standby.replicas", Int, "0", "Streams groups: the number of standbys of each stateful task.").rule(AtLeast(0)).from(&[same("group.streams.num.standby.replicas")]),
    group("streams.rack.aware.assignment.tags", List, "", "Streams groups: the client tags in which the copies of a task should differ.").from(&[same("group.streams.rack.aware.assignment.tags")]),
    group("streams.session.timeout.ms", Int, "45000", "Streams groups: time without a heartbeat after which a member is removed.").rule(AtLeast(1)).from(&[same("group.streams.session.timeout.ms")]),
];

const fn subscription(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    prose: &'static str,
) -> Definition {
    Definition { scope: Scope::ClientMetrics, ..Definition::topic(name, value_type, default, prose) }
}

const fn group(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    prose: &'static str,
) -> Definition {
    Definition { scope: Scope::Group, ..Definition::topic(name, value_type, default, prose) }
}
