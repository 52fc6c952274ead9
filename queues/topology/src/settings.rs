//! Combines a queue's arguments and its policy into the settings that its store applies.

use std::sync::{Arc, LazyLock};

use queue_types::{DeadLetter, Overflow, QueueKind, QueueSettings, Retry, Table, Value};

use crate::QueueSpec;
use crate::policy::stricter;
use crate::queue_arguments::DURATION_MS_MAX;

const QUORUM_PRIORITY_MAX: u8 = 31;
const QUORUM_PRIORITY_DEFAULT: u8 = 4;
const QUORUM_DELIVERY_LIMIT: i64 = 20;

/// The settings of queues without arguments or policy, which all such queues share.
static PLAIN: LazyLock<[Arc<QueueSettings>; 2]> = LazyLock::new(|| {
    [QueueKind::Classic, QueueKind::Quorum]
        .map(|kind| Arc::new(combine(kind, &QueueSpec::default(), &Table::new())))
});

pub(crate) fn effective(kind: QueueKind, spec: &QueueSpec, policy: &Table) -> Arc<QueueSettings> {
    let settings = combine(kind, spec, policy);
    PLAIN.iter().find(|plain| ***plain == settings).cloned().unwrap_or_else(|| Arc::new(settings))
}

/// Looks up settings by the names of their arguments.
struct Sources<'a> {
    arguments: &'a Table,
    policy: &'a Table,
}

impl<'a> Sources<'a> {
    /// The argument first, then the policy's value.
    fn values(&self, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
        [self.arguments.get(name), self.policy.get(name.trim_start_matches("x-"))].into_iter().flatten()
    }

    fn strictest(&self, name: &str) -> Option<i64> {
        self.values(name).filter_map(Value::as_i64).reduce(stricter)
    }

    fn limit(&self, name: &str) -> Option<u64> {
        self.strictest(name)?.try_into().ok()
    }

    fn duration_ms(&self, name: &str) -> Option<u64> {
        Some(self.limit(name)?.min(DURATION_MS_MAX))
    }

    fn argument_first(&self, name: &str) -> Option<&'a str> {
        self.values(name).next()?.as_str()
    }

    fn policy_first(&self, name: &str) -> Option<&'a str> {
        self.values(name).last()?.as_str()
    }

    fn retry(&self) -> Option<Retry> {
        let kind = self.policy_first("x-delayed-retry-type").filter(|kind| *kind != "disabled")?;
        let min_ms = self.duration_ms("x-delayed-retry-min").filter(|min_ms| *min_ms > 0)?;
        let max_ms = self.duration_ms("x-delayed-retry-max").filter(|max_ms| *max_ms > 0).unwrap_or(min_ms);
        Some(Retry { on_failed: kind != "returned", on_returned: kind != "failed", min_ms, max_ms })
    }
}

fn combine(kind: QueueKind, spec: &QueueSpec, policy: &Table) -> QueueSettings {
    let sources = Sources { arguments: &spec.arguments, policy };
    let is_quorum = kind == QueueKind::Quorum;
    let overflow =
        if is_quorum { sources.policy_first("x-overflow") } else { sources.argument_first("x-overflow") };
    let max_priority = sources.limit("x-max-priority").and_then(|max| max.try_into().ok()).unwrap_or(0);
    let delivery_limit = sources.strictest("x-delivery-limit").unwrap_or(QUORUM_DELIVERY_LIMIT);
    QueueSettings {
        kind,
        auto_delete: spec.auto_delete,
        expires_ms: sources.duration_ms("x-expires"),
        message_ttl_ms: sources.duration_ms("x-message-ttl"),
        max_length: sources.limit("x-max-length"),
        max_bytes: sources.limit("x-max-length-bytes"),
        overflow: match overflow {
            Some("reject-publish") => Overflow::RejectPublish,
            Some("reject-publish-dlx") => Overflow::RejectPublishDlx,
            _ => Overflow::DropHead,
        },
        dead_letter: sources.argument_first("x-dead-letter-exchange").map(|exchange| DeadLetter {
            exchange: exchange.into(),
            routing_key: sources.argument_first("x-dead-letter-routing-key").map(Arc::from),
            at_least_once: sources.argument_first("x-dead-letter-strategy") == Some("at-least-once"),
        }),
        max_priority: if is_quorum { QUORUM_PRIORITY_MAX } else { max_priority },
        default_priority: if is_quorum { QUORUM_PRIORITY_DEFAULT } else { 0 },
        delivery_limit: delivery_limit.try_into().ok().filter(|_| is_quorum),
        single_active_consumer: spec.arguments.get("x-single-active-consumer") == Some(&Value::Bool(true)),
        consumer_timeout_ms: sources.duration_ms("x-consumer-timeout"),
        retry: sources.retry(),
        has_mqtt_backlog: false,
    }
}
