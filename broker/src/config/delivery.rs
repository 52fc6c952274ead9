//! The topic settings by which the broker acts on record headers, and delivers records elsewhere.

use super::Settings;
use super::error::{ConfigError, ConfigErrorKind};

pub(crate) const DELIVER_TO: &str = "millrace.deliver.to";
pub(crate) const DELIVER_TO_EXCHANGE: &str = "millrace.deliver.to.exchange";
/// Who has set the target. Only the broker writes it, and DescribeConfigs does not list it.
pub(crate) const DELIVERY_OWNER: &str = "millrace.deliver.owner";
pub(crate) const QUEUE_HEADERS: &str = "millrace.queue.headers";

/// Where the broker delivers the records of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeliverTo<'a> {
    Topic(&'a str),
    Exchange { vhost: &'a str, name: &'a str },
}

impl<'a> DeliverTo<'a> {
    /// The target that one setting names, if any. An exchange and its virtual host share a setting, so that they are authorized together.
    pub(crate) fn parse(key: &str, value: &'a str) -> Option<Self> {
        match (key, value.trim()) {
            (_, "") => None,
            (DELIVER_TO, topic) => Some(Self::Topic(topic)),
            (DELIVER_TO_EXCHANGE, exchange) => {
                let (name, vhost) = exchange.rsplit_once('@').unwrap_or((exchange, "/"));
                Some(Self::Exchange { vhost, name })
            }
            _ => None,
        }
    }

    /// The target in a topic's own settings.
    pub(crate) fn of(own: &'a Settings) -> Option<Self> {
        Self::all(own).next()
    }

    fn all(own: &'a Settings) -> impl Iterator<Item = Self> {
        [DELIVER_TO, DELIVER_TO_EXCHANGE].into_iter().filter_map(|key| Self::parse(key, own.get(key)?))
    }
}

/// Whether the `millrace-*` headers apply to the share groups of a topic with these own settings.
pub(crate) fn has_queue_headers(own: &Settings) -> bool {
    own.get(QUEUE_HEADERS).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether a topic with these own settings validates the `millrace-*` headers.
pub(crate) fn reads_headers(own: &Settings) -> bool {
    !own.is_empty() && (has_queue_headers(own) || DeliverTo::of(own).is_some())
}

/// Check what does not depend on other topics.
pub(super) fn check(own: &Settings) -> Result<(), ConfigError> {
    let is_name = |name: &str| (1..=255).contains(&name.len());
    let problem = match DeliverTo::of(own) {
        _ if DeliverTo::all(own).count() > 1 => {
            format!("A topic cannot have both {DELIVER_TO} and {DELIVER_TO_EXCHANGE}.")
        }
        Some(DeliverTo::Topic(_)) if own.get("cleanup.policy").is_some_and(|it| it.contains("compact")) => {
            format!(
                "A topic with {DELIVER_TO} cannot be compacted, because that could remove records before they are scheduled."
            )
        }
        Some(DeliverTo::Exchange { name: "amq.default", .. }) => {
            format!(
                "{DELIVER_TO_EXCHANGE} cannot name the default exchange. Bind the queue to another one, such as amq.direct."
            )
        }
        Some(DeliverTo::Exchange { vhost, name }) if !(is_name(vhost) && is_name(name)) => {
            format!("{DELIVER_TO_EXCHANGE} must be EXCHANGE or EXCHANGE@VHOST, with names of 1 to 255 bytes.")
        }
        _ => return Ok(()),
    };
    Err(ConfigError::new(ConfigErrorKind::InvalidValue, problem))
}
