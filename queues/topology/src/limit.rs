//! The limits of a virtual host. As in RabbitMQ, they are the fields of one runtime parameter.

use crate::{Error, Vhost};

/// What a virtual host can limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum VhostLimit {
    /// Its connections to all brokers.
    Connections,
    /// Its queues and streams.
    Queues,
}

impl VhostLimit {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Connections, Self::Queues];
    /// The component of the parameter.
    pub const COMPONENT: &str = "vhost-limits";
    /// The name of the parameter.
    pub const PARAMETER: &str = "limits";

    /// The name of its field.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connections => "max-connections",
            Self::Queues => "max-queues",
        }
    }
}

/// The parsed value of the parameter.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits([Option<u64>; VhostLimit::ALL.len()]);

impl Limits {
    pub(crate) fn parse(json: &str) -> Self {
        let fields: serde_json::Value = json.parse().unwrap_or_default();
        Self(VhostLimit::ALL.map(|limit| fields[limit.name()].as_u64()))
    }
}

impl Vhost {
    /// The value of a limit, unless it is missing or negative.
    #[must_use]
    pub const fn limit(&self, limit: VhostLimit) -> Option<u64> {
        self.limits.0[limit as usize]
    }

    pub(crate) fn check_queue_limit(&self, new_queue: &str) -> Result<(), Error> {
        match self.limit(VhostLimit::Queues) {
            Some(limit) if self.queue_count() as u64 >= limit => Err(Error::precondition(format!(
                "cannot declare queue '{new_queue}': queue limit in vhost '{}' ({limit}) is reached",
                self.name
            ))),
            _ => Ok(()),
        }
    }
}
