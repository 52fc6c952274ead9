//! What a group needs to know about its broker, and how it refuses a request.

use model::{ErrorCode, TopicId};

/// The effective settings of one group.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `streams.heartbeat.interval.ms`
    pub heartbeat_interval_ms: u32,
    /// `streams.session.timeout.ms`
    pub session_timeout_ms: u32,
    /// `streams.assignment.interval.ms`
    pub assignment_interval_ms: u32,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_delay_ms: u32,
    /// `streams.num.standby.replicas`
    pub standbys: usize,
    /// `streams.rack.aware.assignment.tags`
    pub tags: Vec<String>,
    /// `group.streams.max.size`
    pub members_max: usize,
    /// Whether members are asked for a topology description.
    pub keeps_descriptions: bool,
}

/// The surroundings of one step.
pub struct Context<'a> {
    /// The monotonic clock.
    pub now_ms: u64,
    /// The wall clock.
    pub wall_ms: i64,
    /// The group's settings.
    pub settings: &'a Settings,
    /// Changes whenever topics or partitions are added or removed.
    pub topics_version: u64,
    /// The id and the partition count of a topic.
    pub topic: &'a dyn Fn(&str) -> Option<(TopicId, i32)>,
    /// Whether memory use may grow from the first number of bytes to the second.
    pub has_room: &'a dyn Fn(usize, usize) -> bool,
    /// An assignment becomes a [`crate::Job`] if its members, reported offsets, and old and new copies of tasks number more than this.
    pub inline_size_max: usize,
}

impl Context<'_> {
    pub(crate) fn after(&self, delay_ms: u32) -> u64 {
        self.now_ms + u64::from(delay_ms)
    }
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Kafka's code.
    pub code: ErrorCode,
    /// The explanation for the client.
    pub message: String,
}

/// Messages may quote a client, and must fit into a string of the protocol.
const MESSAGE_BYTES_MAX: usize = 2_000;

impl Error {
    /// An error with a message, which is truncated if it is very long.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: truncated(message.into()) }
    }

    /// The broker has no memory for a group or a member.
    #[must_use]
    pub fn out_of_memory() -> Self {
        Self::new(ErrorCode::GroupMaxSizeReached, "The broker's memory limit for groups is reached.")
    }

    pub(crate) fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidRequest, message)
    }

    pub(crate) fn invalid_topology(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::StreamsInvalidTopology, message)
    }

    pub(crate) fn unknown_member(id: &str) -> Self {
        Self::new(ErrorCode::UnknownMemberId, format!("The group has no member {id}."))
    }
}

pub(crate) fn truncated(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
    text
}
