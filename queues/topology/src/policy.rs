//! Policies: their validation, and which of them applies to a queue or an exchange.

use queue_types::QueueKind::{self, Classic, Quorum, Stream};
use queue_types::{Table, Value};

use crate::checks::{check_name, check_size, term};
use crate::policy_pattern::Pattern;
use crate::queue_arguments::Rule;
use crate::{Error, Name, PolicyKind, PolicySpec, Queue, Vhost};

const SCOPES: [&str; 6] = ["all", "exchanges", "queues", "classic_queues", "quorum_queues", "streams"];

/// Each key, its rule, its name in errors, and the queue types to which a policy with that key does not apply.
const KEYS: &[(&str, Rule, &str, &[QueueKind])] = &[
    ("alternate-exchange", Rule::ShortText, "alternate exchange name", &[]),
    ("consumer-timeout", Rule::Count, "consumer timeout", &[]),
    ("dead-letter-exchange", Rule::ShortText, "dead letter exchange name", &[Stream]),
    ("dead-letter-routing-key", Rule::ShortText, "dead letter routing key", &[Stream]),
    ("dead-letter-strategy", Rule::STRATEGY, "dead letter strategy", &[Classic, Stream]),
    ("delayed-retry-max", Rule::Duration, "maximum retry delay", &[]),
    ("delayed-retry-min", Rule::Duration, "minimum retry delay", &[]),
    ("delayed-retry-type", Rule::RETRY, "delayed retry type", &[]),
    ("delivery-limit", Rule::Integer, "delivery limit", &[Classic, Stream]),
    ("expires", Rule::Positive, "queue expiry", &[Stream]),
    ("initial-cluster-size", Rule::Count, "cluster size", &[Classic, Quorum]),
    ("max-age", Rule::Age, "max age", &[Classic, Quorum]),
    ("max-in-memory-bytes", Rule::Count, "maximum memory in bytes", &[Classic, Stream]),
    ("max-in-memory-length", Rule::Count, "maximum memory in bytes", &[Classic, Stream]),
    ("max-length", Rule::Count, "maximum length", &[Stream]),
    ("max-length-bytes", Rule::Count, "maximum length in bytes", &[]),
    ("message-ttl", Rule::Count, "message TTL", &[Stream]),
    ("overflow", Rule::OVERFLOW, "overflow value", &[Stream]),
    ("queue-leader-locator", Rule::LOCATOR, "queue leader locator value", &[]),
    ("queue-master-locator", Rule::LOCATOR, "queue master locator value", &[Quorum, Stream]),
    ("queue-mode", Rule::MODE, "queue-mode value", &[Quorum, Stream]),
    ("queue-version", Rule::Positive, "queue-version value", &[]),
    ("stream-filter-size-bytes", Rule::Positive, "filter size", &[]),
    ("stream-max-segment-size-bytes", Rule::Count, "segment size", &[Classic, Quorum]),
    ("target-group-size", Rule::Positive, "target group size", &[Classic, Stream]),
];

const OPERATOR_KEYS: [&str; 10] = [
    "delivery-limit",
    "expires",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "overflow",
    "queue-version",
    "target-group-size",
];

/// A valid policy.
#[derive(Debug, Clone)]
pub struct Policy {
    /// Its name.
    pub name: Name,
    /// Its properties.
    pub spec: PolicySpec,
    pub(crate) kind: PolicyKind,
    queue_kinds: Vec<QueueKind>,
    pattern: Pattern,
}

impl Policy {
    /// Validate a policy, as its creation would.
    ///
    /// # Errors
    /// Its name, scope, pattern or a setting is invalid.
    pub fn check(kind: PolicyKind, name: &str, spec: &PolicySpec) -> Result<(), Error> {
        Self::new(kind, name.into(), spec.clone()).map(drop)
    }

    /// Whether a pattern is valid, but release 0.2.0 would ignore a policy that has it.
    #[must_use]
    pub fn needs_backtracking(pattern: &str) -> bool {
        matches!(Pattern::new(pattern), Ok(Pattern::Backtracking(_)))
    }

    pub(crate) fn new(kind: PolicyKind, name: Name, spec: PolicySpec) -> Result<Self, Error> {
        let invalid = |problem: String| Error::precondition(format!("Validation failed\n\n{problem}\n"));
        check_name("policy", &name)?;
        if kind == PolicyKind::Operator && name.starts_with(crate::ownership::NAME_PREFIX) {
            return Err(invalid("the name must not start with a zero byte".into()));
        }
        check_size("policy", &spec)?;
        let mut queue_kinds = match &*spec.apply_to {
            "all" | "queues" => vec![Classic, Quorum, Stream],
            "classic_queues" => vec![Classic],
            "quorum_queues" => vec![Quorum],
            "streams" => vec![Stream],
            "exchanges" => Vec::new(),
            other => {
                return Err(invalid(format!(
                    "apply-to '{other}' unrecognised; should be one of: {}",
                    SCOPES.join(", ")
                )));
            }
        };
        if spec.definition.is_empty() {
            return Err(invalid("no policy provided".into()));
        }
        for (key, value) in spec.definition.iter() {
            let known = KEYS
                .iter()
                .find(|it| it.0 == key && (kind == PolicyKind::User || OPERATOR_KEYS.contains(&key)));
            let Some((_, rule, meaning, excluded)) = known else {
                return Err(invalid(format!(
                    "[{{<<\"{key}\">>,{}}}] are not recognised policy settings",
                    term(value)
                )));
            };
            if rule.problem(value).is_some() {
                return Err(invalid(format!("{} is not a valid {meaning}", term(value))));
            }
            queue_kinds.retain(|kind| !excluded.contains(kind));
        }
        let pattern = Pattern::new(&spec.pattern).map_err(|problem| {
            invalid(format!("pattern is not a supported regular expression: {problem}"))
        })?;
        Ok(Self { name, spec, kind, queue_kinds, pattern })
    }
}

impl Vhost {
    /// The policies of one kind, highest priority first.
    pub fn policies(&self, kind: PolicyKind) -> impl Iterator<Item = &Policy> {
        self.policies.iter().map(|policy| &**policy).filter(move |policy| policy.kind == kind)
    }

    /// The policy with this name.
    #[must_use]
    pub fn policy(&self, kind: PolicyKind, name: &str) -> Option<&Policy> {
        self.policies(kind).find(|policy| *policy.name == *name)
    }

    /// The policy that applies to a queue.
    #[must_use]
    pub fn queue_policy(&self, kind: PolicyKind, queue: &Queue) -> Option<&Policy> {
        self.policy_for(kind, &queue.name, queue.kind)
    }

    fn policy_for(&self, kind: PolicyKind, name: &str, queue_kind: QueueKind) -> Option<&Policy> {
        self.policies(kind)
            .find(|policy| policy.queue_kinds.contains(&queue_kind) && policy.pattern.matches(name))
    }

    /// The policy that applies to an exchange.
    #[must_use]
    pub fn exchange_policy(&self, name: &str) -> Option<&Policy> {
        let mut policies =
            self.policies(PolicyKind::User).filter(|it| matches!(&*it.spec.apply_to, "all" | "exchanges"));
        policies.find(|policy| !name.is_empty() && policy.pattern.matches(name))
    }

    /// The definitions of a queue's policy and operator policy, merged.
    #[must_use]
    pub fn effective_policy(&self, queue: &Queue) -> Table {
        self.merged_policy(&queue.name, queue.kind)
    }

    pub(crate) fn merged_policy(&self, name: &str, queue_kind: QueueKind) -> Table {
        let definition = |kind| self.policy_for(kind, name, queue_kind).map(|policy| &policy.spec.definition);
        let mut merged = definition(PolicyKind::User).cloned().unwrap_or_default();
        for (key, cap) in definition(PolicyKind::Operator).into_iter().flat_map(Table::iter) {
            let lower = merged
                .get(key)
                .and_then(Value::as_i64)
                .zip(cap.as_i64())
                .map(|(own, cap)| stricter(own, cap));
            merged.insert(key, lower.map_or_else(|| cap.clone(), Value::I64));
        }
        merged
    }
}

/// The stricter of two limits. A negative one means no limit.
pub(crate) fn stricter(one: i64, other: i64) -> i64 {
    if one < 0 || other < 0 { one.max(other) } else { one.min(other) }
}
