//! Counts of what only the protocol can tell apart, for monitoring.

/// What one or more connections have done.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// Channels that were opened.
    pub channels_opened: u64,
    /// Publishes in confirm mode.
    pub awaiting_confirm: u64,
    /// The queues and streams that publishes were routed to.
    pub routed: u64,
    /// Mandatory publishes without a route.
    pub returned: u64,
    /// Deliveries to consumers, with manual and with automatic acknowledgement.
    pub consumed: [u64; 2],
    /// The same for `basic.get`.
    pub got: [u64; 2],
    /// Gets that found no message.
    pub got_nothing: u64,
    /// Deliveries of both kinds with the flag `redelivered`.
    pub redelivered: u64,
    /// Deliveries that clients have acknowledged.
    pub acked: u64,
}

impl std::ops::Add for Traffic {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        Self {
            channels_opened: self.channels_opened + other.channels_opened,
            awaiting_confirm: self.awaiting_confirm + other.awaiting_confirm,
            routed: self.routed + other.routed,
            returned: self.returned + other.returned,
            consumed: [self.consumed[0] + other.consumed[0], self.consumed[1] + other.consumed[1]],
            got: [self.got[0] + other.got[0], self.got[1] + other.got[1]],
            got_nothing: self.got_nothing + other.got_nothing,
            redelivered: self.redelivered + other.redelivered,
            acked: self.acked + other.acked,
        }
    }
}
