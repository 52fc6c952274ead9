//! The settings of groups and of subscriptions to clients' metrics, each by name, as Apache Kafka 4.4 describes them.

use super::definition::Rule::{AtLeast, Between, OneOf};
use super::definition::ValueType::{self, Boolean, Int, List, String};
use super::definition::{Definition, Reason, Scope, same};

#[rustfmt::skip]
pub(super) const CLIENT_METRICS: &[Definition] = &[
    subscription("interval.ms", Int, "300000", "How often clients push.").rule(Between(100, 3_600_000)),
    subscription("match", List, "", "Which clients push: those that match each NAME=PATTERN."),
    subscription("metrics", List, "", "How the names of the wanted metrics begin; * for all."),
];

/// None of them is about classic groups, in Kafka neither.
#[rustfmt::skip]
pub(super) const GROUP: &[Definition] = &[
    group("consumer.assignment.interval.ms", Int, "1000").rule(AtLeast(0)).from(&[same("group.consumer.assignment.interval.ms")]),
    group("consumer.heartbeat.interval.ms", Int, "5000").rule(AtLeast(1)).from(&[same("group.consumer.heartbeat.interval.ms")]),
    group("consumer.session.timeout.ms", Int, "45000").rule(AtLeast(1)).from(&[same("group.consumer.session.timeout.ms")]),
    group("errors.deadletterqueue.copy.record.enable", Boolean, "false"),
    group("errors.deadletterqueue.topic.name", String, ""),
    group("share.assignment.interval.ms", Int, "1000").rule(AtLeast(0)).from(&[same("group.share.assignment.interval.ms")]),
    group("share.auto.offset.reset", String, "latest"),
    group("share.delivery.count.limit", Int, "5").rule(AtLeast(2)).from(&[same("group.share.delivery.count.limit")]),
    group("share.heartbeat.interval.ms", Int, "5000").rule(AtLeast(1)).from(&[same("group.share.heartbeat.interval.ms")]),
    group("share.isolation.level", String, "read_uncommitted").rule(OneOf(&["read_committed", "read_uncommitted"])),
    group("share.partition.max.record.locks", Int, "2000").rule(AtLeast(100)).from(&[same("group.share.partition.max.record.locks")]),
    group("share.record.lock.duration.ms", Int, "30000").rule(AtLeast(1000)).from(&[same("group.share.record.lock.duration.ms")]),
    group("share.renew.acknowledge.enable", Boolean, "true"),
    group("share.session.timeout.ms", Int, "45000").rule(AtLeast(1)).from(&[same("group.share.session.timeout.ms")]),
    group("streams.assignment.interval.ms", Int, "1000").rule(AtLeast(0)).from(&[same("group.streams.assignment.interval.ms")]),
    group("streams.assignor.name", String, "sticky"),
    group("streams.heartbeat.interval.ms", Int, "5000").rule(AtLeast(1)).from(&[same("group.streams.heartbeat.interval.ms")]),
    group("streams.initial.rebalance.delay.ms", Int, "3000").rule(AtLeast(0)).from(&[same("group.streams.initial.rebalance.delay.ms")]),
    group("streams.num.standby.replicas", Int, "0").rule(AtLeast(0)).from(&[same("group.streams.num.standby.replicas")]),
    group("streams.rack.aware.assignment.tags", List, ""),
    group("streams.session.timeout.ms", Int, "45000").rule(AtLeast(1)).from(&[same("group.streams.session.timeout.ms")]),
];

const fn subscription(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    prose: &'static str,
) -> Definition {
    Definition { scope: Scope::ClientMetrics, ..Definition::topic(name, value_type, default, prose) }
}

const fn group(name: &'static str, value_type: ValueType, default: &'static str) -> Definition {
    Definition {
        scope: Scope::Group,
        ..Definition::topic(name, value_type, default, "").stored(Reason::ClassicGroupsOnly)
    }
}
