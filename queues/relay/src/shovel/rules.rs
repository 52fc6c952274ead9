//! The fields of a shovel, which are those of RabbitMQ's dynamic shovels.

use std::str::FromStr;

use queue_types::Table;
use serde_json::{Value as Json, json};

use super::rewrite::Rewrite;
use crate::fields::Fields;
use crate::window::WINDOW_MAX;
use crate::{Endpoint, Result};

const STREAM_OFFSET: &str = "x-stream-offset";

#[derive(Clone)]
pub(crate) struct Rules {
    pub(super) source: Place,
    pub(super) target: Place,
    pub(super) consumer_arguments: Table,
    pub(super) prefetch: u16,
    pub(super) until: Until,
    pub(super) rewrite: Rewrite,
}

/// The source or the target within its broker.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) queue: Option<String>,
    pub(super) exchange: Option<String>,
    pub(super) key: Option<String>,
    /// The arguments with which a missing queue is declared. `None` if it has to exist.
    pub(super) arguments: Option<Table>,
}

/// When a shovel is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Deleted,
    Empty,
    /// It has moved as many messages as the queue had when it connected, or the queue is empty.
    QueueLength,
    Count(u64),
}

impl FromStr for Until {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text {
            "never" => Ok(Self::Deleted),
            "empty" => Ok(Self::Empty),
            "queue-length" => Ok(Self::QueueLength),
            count => count.parse().map(Self::Count),
        }
    }
}

impl Rules {
    pub(crate) fn read(fields: &mut Fields, is_one_vhost: bool) -> Result<Self> {
        for (side, old) in [
            ("src", "prefetch-count"),
            ("src", "delete-after"),
            ("dest", "add-forward-headers"),
            ("dest", "add-timestamp-header"),
            ("dest", "publish-properties"),
        ] {
            fields.rename(old, &format!("{side}-{old}"));
        }
        let (source, target) = (Place::read(fields, "src")?, Place::read(fields, "dest")?);
        let until = fields
            .parsed("src-delete-after", "never, empty, queue-length or a number")?
            .unwrap_or(Until::Deleted);
        // Every mode gets the guarantee of the strongest.
        let mode = fields.name("ack-mode")?;
        let consumer_arguments = fields.table("src-consumer-args")?;
        let problem = if !matches!(mode.as_deref(), None | Some("on-confirm" | "on-publish" | "no-ack")) {
            "ack-mode must be on-confirm, on-publish or no-ack"
        } else if source.queue.is_none() && source.exchange.is_none() {
            "src-queue or src-exchange is missing"
        } else if source.queue.is_none() && matches!(until, Until::Empty | Until::QueueLength) {
            "a shovel that ends with its queue needs src-queue"
        } else if until == Until::Empty && consumer_arguments.get(STREAM_OFFSET).is_some() {
            "a stream never becomes empty; set src-delete-after to queue-length"
        } else if target.queue.is_some() && target.exchange.is_some() {
            "dest-queue and dest-exchange exclude each other"
        } else if is_one_vhost && matches!(until, Until::Deleted | Until::Empty) && target.feeds(&source) {
            "the shovel would publish to its own source for ever"
        } else {
            let prefetch =
                fields.parsed::<u32>("src-prefetch-count", "a number")?.and_then(|it| u16::try_from(it).ok());
            let prefetch = prefetch.filter(|it| (1..WINDOW_MAX).contains(it)).unwrap_or(WINDOW_MAX);
            let rewrite = Rewrite::read(fields)?;
            return Ok(Self { source, target, consumer_arguments, prefetch, until, rewrite });
        };
        Err(problem.to_owned())
    }

    /// Whether it looks at the queue when it is idle. That takes a new consumer, which would read a stream again.
    pub(super) fn ends_when_empty(&self) -> bool {
        matches!(self.until, Until::Empty | Until::QueueLength)
            && self.consumer_arguments.get(STREAM_OFFSET).is_none()
    }

    pub(crate) fn describe(&self, ends: [&Endpoint; 2]) -> Json {
        let mut fields = json!({"type": "dynamic"});
        for ((side, place), endpoint) in [("src", &self.source), ("dest", &self.target)].into_iter().zip(ends)
        {
            for (field, value) in [
                ("uri", Some(&*endpoint.shown)),
                ("protocol", Some("amqp091")),
                ("vhost", endpoint.remote.is_none().then_some(&*endpoint.vhost)),
                ("queue", place.queue.as_deref()),
                ("exchange", place.exchange.as_deref()),
                ("exchange_key", place.key.as_deref()),
            ] {
                if let Some(value) = value {
                    fields[format!("{side}_{field}")] = value.into();
                }
            }
        }
        fields
    }
}

impl Place {
    fn read(fields: &mut Fields, side: &str) -> Result<Self> {
        if !matches!(fields.name(&format!("{side}-protocol"))?.as_deref(), None | Some("amqp091" | "local")) {
            return Err(format!("{side}-protocol must be amqp091; AMQP 1.0 is not supported"));
        }
        let arguments = fields.table(&format!("{side}-queue-args"))?;
        Ok(Self {
            queue: fields.name(&format!("{side}-queue"))?.filter(|name| !name.is_empty()),
            exchange: fields.name(&format!("{side}-exchange"))?,
            key: fields.name(&format!("{side}-exchange-key"))?,
            arguments: (!fields.flag(&format!("{side}-predeclared"))?).then_some(arguments),
        })
    }

    /// The exchange and the routing key of a target, where they replace the message's own.
    pub(super) fn address(&self) -> [Option<&str>; 2] {
        self.queue
            .as_deref()
            .map_or([self.exchange.as_deref(), self.key.as_deref()], |queue| [Some(""), Some(queue)])
    }

    /// Whether the messages of a target plainly return to a source in the same virtual host.
    fn feeds(&self, source: &Self) -> bool {
        match self.address() {
            [None, None] => true,
            [Some(""), key @ Some(_)] => key == source.queue.as_deref(),
            [exchange, key] => {
                exchange.is_some()
                    && exchange == source.exchange.as_deref()
                    && (key.is_none() || key == source.key.as_deref())
            }
        }
    }
}
