//! Which arguments each type of queue accepts, and when a redeclaration is equivalent.

use queue_types::QueueKind::{self, Classic, Quorum, Stream};
use queue_types::Value;

use crate::checks::{
    NAME_BYTES_MAX, check_exchange_argument, check_name, check_same, check_same_argument, check_size, plain,
};
use crate::error::Resource;
use crate::names::{DEFAULT_VHOST, stream_topic};
use crate::{Error, Queue, QueueSpec, Vhost};

const QUEUE_TYPE: &str = "x-queue-type";
pub(crate) const SOURCE_TOPIC: &str = "x-millrace-topic";
const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
const DEAD_LETTER_KEY: &str = "x-dead-letter-routing-key";

/// The longest TTL or expiry: ten years.
pub(crate) const DURATION_MS_MAX: u64 = 315_360_000_000;

/// The valid values of an argument or a policy key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rule {
    Any,
    Flag,
    Integer,
    Count,
    Positive,
    Duration,
    PositiveDuration,
    Priority,
    ShortText,
    Age,
    /// One of these texts. Otherwise the problem is the second field, with the value in place of any `{}`.
    OneOf(&'static [&'static str], &'static str),
}

impl Rule {
    pub(crate) const OVERFLOW: Self =
        Self::OneOf(&["drop-head", "reject-publish", "reject-publish-dlx"], "invalid_overflow");
    pub(crate) const STRATEGY: Self = Self::OneOf(&["at-most-once", "at-least-once"], "invalid_dlx_strategy");
    pub(crate) const MODE: Self = Self::OneOf(&["default", "lazy"], "\"unsupported queue mode '{}'\"");
    pub(crate) const LOCATOR: Self = Self::OneOf(
        &["client-local", "balanced", "random", "least-leaders", "min-masters"],
        "invalid_queue_locator_arg",
    );
    pub(crate) const RETRY: Self =
        Self::OneOf(&["disabled", "all", "failed", "returned"], "invalid_delayed_retry_type");
    const TYPE: Self = Self::OneOf(&["classic", "quorum", "stream"], "\"unsupported queue type '{}'\"");

    /// What is wrong with a value, in RabbitMQ's notation.
    pub(crate) fn problem(self, value: &Value) -> Option<String> {
        let text = value.as_str();
        match (self, value) {
            (Self::Any, _) | (Self::Flag, Value::Bool(_)) => None,
            (Self::ShortText, Value::String(_)) => text
                .is_none_or(|text| text.len() > NAME_BYTES_MAX)
                .then(|| format!("\"expected UTF-8 of at most {NAME_BYTES_MAX} bytes\"")),
            (Self::Age, Value::String(_)) => {
                text.and_then(max_age_ms).is_none().then(|| "invalid_max_age".into())
            }
            (Self::OneOf(choices, problem), Value::String(_)) => {
                text.is_none_or(|text| !choices.contains(&text)).then(|| problem.replace("{}", &plain(value)))
            }
            (Self::Flag | Self::ShortText | Self::Age | Self::OneOf(..), _) => {
                Some(format!("{{unacceptable_type,{}}}", value.type_name()))
            }
            _ => match value.as_i64() {
                Some(number) => self.range_problem(number).map(|problem| format!("{{{problem},{number}}}")),
                None => Some(format!("\"expected integer, got {}\"", value.type_name())),
            },
        }
    }

    const fn range_problem(self, number: i64) -> Option<&'static str> {
        match (self, number) {
            (Self::Integer, _) => None,
            (_, ..0) => Some("value_negative"),
            (Self::Positive | Self::PositiveDuration, 0) => Some("value_zero"),
            (Self::Duration | Self::PositiveDuration, _) if number.unsigned_abs() > DURATION_MS_MAX => {
                Some("value_too_large")
            }
            (Self::Priority, 256..) => Some("max_value_exceeded"),
            _ => None,
        }
    }
}

/// The arguments that are validated and compared, and the queue types that accept them. Others are kept unchecked.
const ARGUMENTS: &[(&str, Rule, &[QueueKind])] = &[
    ("x-expires", Rule::PositiveDuration, &[Classic, Quorum]),
    ("x-message-ttl", Rule::Duration, &[Classic, Quorum]),
    (DEAD_LETTER_EXCHANGE, Rule::ShortText, &[Classic, Quorum]),
    (DEAD_LETTER_KEY, Rule::ShortText, &[Classic, Quorum]),
    ("x-dead-letter-strategy", Rule::STRATEGY, &[Quorum]),
    ("x-max-length", Rule::Count, &[Classic, Quorum]),
    ("x-max-length-bytes", Rule::Count, &[Classic, Quorum, Stream]),
    ("x-max-in-memory-length", Rule::Count, &[Quorum]),
    ("x-max-in-memory-bytes", Rule::Count, &[Quorum]),
    ("x-max-priority", Rule::Priority, &[Classic]),
    ("x-overflow", Rule::OVERFLOW, &[Classic, Quorum]),
    ("x-queue-mode", Rule::MODE, &[Classic]),
    ("x-queue-version", Rule::Positive, &[Classic]),
    ("x-single-active-consumer", Rule::Flag, &[Classic, Quorum]),
    ("x-quorum-initial-group-size", Rule::Positive, &[Quorum]),
    ("x-max-age", Rule::Age, &[Stream]),
    ("x-stream-max-segment-size-bytes", Rule::Count, &[Stream]),
    ("x-initial-cluster-size", Rule::Positive, &[Stream]),
    ("x-queue-leader-locator", Rule::LOCATOR, &[Classic, Quorum, Stream]),
    ("x-delivery-limit", Rule::Any, &[Quorum]),
    ("x-delayed-retry-type", Rule::RETRY, &[Classic, Quorum]),
    ("x-delayed-retry-min", Rule::Duration, &[Classic, Quorum]),
    ("x-delayed-retry-max", Rule::Duration, &[Classic, Quorum]),
    (SOURCE_TOPIC, Rule::ShortText, &[Classic, Quorum]),
];

/// The milliseconds of an `x-max-age` such as `7D`. The units are `Y`, `M`, `D`, `h`, `m` and `s`.
#[must_use]
pub fn max_age_ms(text: &str) -> Option<u64> {
    const DAY: u64 = 24 * 60 * 60;
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let seconds = match unit {
        "Y" => 365 * DAY,
        "M" => 30 * DAY,
        "D" => DAY,
        "h" => 60 * 60,
        "m" => 60,
        "s" => 1,
        _ => return None,
    };
    count.parse::<u64>().ok().filter(|count| *count > 0)?.checked_mul(seconds * 1000)
}

pub(crate) fn parse_kind(name: &str) -> Option<QueueKind> {
    [Classic, Quorum, Stream].into_iter().find(|kind| kind_name(*kind) == name)
}

const fn kind_name(kind: QueueKind) -> &'static str {
    match kind {
        Classic | QueueKind::Hidden => "classic",
        Quorum => "quorum",
        Stream => "stream",
    }
}

/// The first property of a queue that only classic queues can have.
fn classic_property(spec: &QueueSpec) -> Option<&'static str> {
    let properties = [
        (spec.auto_delete, "auto-delete"),
        (spec.exclusive, "exclusive-owner"),
        (!spec.durable, "non-durable"),
    ];
    properties.into_iter().find_map(|(is_set, name)| is_set.then_some(name))
}

fn invalid(queue: Resource<'_>, argument: &str, problem: &str) -> Error {
    Error::precondition(format!("invalid arg '{argument}' for {queue}: {problem}"))
}

fn requested_kind(host: &Vhost, queue: Resource<'_>, spec: &QueueSpec) -> Result<QueueKind, Error> {
    let argument = spec.arguments.get(QUEUE_TYPE);
    if let Some(problem) = argument.and_then(|value| Rule::TYPE.problem(value)) {
        return Err(invalid(queue, QUEUE_TYPE, &problem));
    }
    let default = host.spec.default_queue_type.as_deref().filter(|_| classic_property(spec).is_none());
    Ok(argument.and_then(Value::as_str).or(default).and_then(parse_kind).unwrap_or(Classic))
}

/// Validate a new queue and return its type.
pub(crate) fn check_new(host: &Vhost, name: &str, spec: &QueueSpec) -> Result<QueueKind, Error> {
    let (queue, arguments) = (Resource::queue(&host.name, name), &spec.arguments);
    check_name("queue", name)?;
    check_size("queue", spec)?;
    check_exchange_argument(queue, arguments, DEAD_LETTER_EXCHANGE)?;
    let kind = requested_kind(host, queue, spec)?;
    for (argument, rule, kinds) in ARGUMENTS {
        let Some(value) = arguments.get(argument) else { continue };
        if !kinds.contains(&kind) {
            let text = format!(
                "invalid arg '{argument}' for {queue} of queue type rabbit_{}_queue",
                kind_name(kind)
            );
            return Err(Error::precondition(text));
        }
        if let Some(problem) = rule.problem(value) {
            return Err(invalid(queue, argument, &problem));
        }
    }
    if arguments.get(DEAD_LETTER_KEY).is_some() && arguments.get(DEAD_LETTER_EXCHANGE).is_none() {
        return Err(invalid(queue, DEAD_LETTER_KEY, "routing_key_but_no_dlx_defined"));
    }
    if let Some(topic) = spec.source_topic() {
        if spec.exclusive {
            return Err(invalid(queue, SOURCE_TOPIC, "\"an exclusive queue cannot read a topic\""));
        }
        if *stream_topic(DEFAULT_VHOST, topic) != *topic {
            return Err(invalid(
                queue,
                SOURCE_TOPIC,
                "\"expected the name of a topic that is not internal\"",
            ));
        }
    }
    match classic_property(spec).filter(|_| kind != Classic) {
        Some(property) => Err(Error::precondition(format!("invalid property '{property}' for {queue}"))),
        None => Ok(kind),
    }
}

/// Only a classic queue can be declared without a name.
pub(crate) fn check_server_named(kind: QueueKind) -> Result<(), Error> {
    if kind == Classic {
        return Ok(());
    }
    let text = format!("Cannot declare a server-named queue for type rabbit_{}_queue", kind_name(kind));
    Err(Error::precondition(text))
}

/// Check that a redeclaration describes the existing queue.
pub(crate) fn check_equivalent(host: &Vhost, current: &Queue, received: &QueueSpec) -> Result<(), Error> {
    let queue = Resource::queue(&host.name, &current.name);
    check_same(queue, "durable", received.durable && !received.exclusive, current.spec.durable)?;
    check_same(queue, "auto_delete", received.auto_delete, current.spec.auto_delete)?;
    for (argument, ..) in ARGUMENTS.iter().filter(|(.., kinds)| kinds.contains(&current.kind)) {
        check_same_argument(queue, argument, &received.arguments, &current.spec.arguments)?;
    }
    check_same(queue, QUEUE_TYPE, kind_name(requested_kind(host, queue, received)?), kind_name(current.kind))
}
