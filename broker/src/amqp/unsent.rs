//! Totals the unsent deliveries of a shard, and disconnects clients that do not read while the total is too high.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use runtime::{Clock, Effects};

use super::requests::Services;
use crate::listeners::connections::OpenConnection;

/// How long a socket may accept nothing while the total is too high.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The unsent bytes of all connections of a shard, and the number of connections that have any.
#[derive(Default)]
pub(super) struct Unsent {
    bytes: Cell<usize>,
    holders: Cell<usize>,
}

impl Unsent {
    /// Note that the share of a connection has changed.
    pub(super) fn change(&self, old: usize, new: usize) {
        self.bytes.update(|bytes| bytes + new - old);
        self.holders.update(|holders| holders + usize::from(new > 0) - usize::from(old > 0));
    }

    /// A connection with less than half of the average is spared, because closing it would free little.
    const fn must_free(&self, share: usize, limit: usize) -> bool {
        self.bytes.get() > limit && share.saturating_mul(2 * self.holders.get()) >= self.bytes.get()
    }
}

impl<E: Effects> Services<E> {
    /// Runs for as long as the socket accepts nothing. It never completes: the abort makes the send fail.
    pub(super) async fn watch_stalled_send(&self) {
        let (clock, limit) = (self.shard.effects.clock(), self.shard.config().memory_per_shard_bytes() / 4);
        loop {
            clock.sleep(STALL_MAX).await;
            if self.unsent.must_free(self.unsent_bytes.get(), limit) {
                break;
            }
        }
        self.counters.connection_errors.update(|count| count + 1);
        if let Some(left_out) = self.connections.closing_lines.next(clock.now()) {
            let (peer, unsent_bytes) = (self.handle.session.peer_addr, self.unsent_bytes.get());
            let reason =
                "memory for deliveries is short and the client does not read; lower its prefetch count";
            tracing::warn!(%peer, unsent_bytes, reason, left_out, "closing AMQP connection");
        }
        self.handle.abort();
        pending().await
    }
}
