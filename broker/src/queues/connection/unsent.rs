//! Totals the unsent deliveries of a shard, and disconnects clients that do not read while the total is too high.

use std::cell::Cell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects};

use super::{Served, Status};

/// How long a socket may accept nothing while the total is too high.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The unsent bytes of all connections of a shard, and the number of connections that have any.
#[derive(Default)]
pub(crate) struct Unsent {
    bytes: Cell<usize>,
    holders: Cell<usize>,
}

impl Unsent {
    /// Set the share of a connection.
    pub(crate) fn set(&self, status: &Status, new: usize) {
        let old = status.unsent_bytes.replace(new);
        self.bytes.update(|bytes| bytes + new - old);
        self.holders.update(|holders| holders + usize::from(new > 0) - usize::from(old > 0));
    }

    /// A connection with less than half of the average is spared, because closing it would free little.
    const fn must_free(&self, share: usize, limit: usize) -> bool {
        self.bytes.get() > limit && share.saturating_mul(2 * self.holders.get()) >= self.bytes.get()
    }
}

/// Runs for as long as the socket accepts nothing. It never completes: the abort makes the send fail.
pub(super) async fn watch_stalled_send<E: Effects>(served: Rc<impl Served<E>>) {
    let shard = served.shard();
    loop {
        shard.effects.clock().sleep(STALL_MAX).await;
        let limit = shard.config().memory_per_shard_bytes() / 4;
        if shard.extension(Unsent::default).must_free(served.status().unsent_bytes.get(), limit) {
            break;
        }
    }
    served.report_stall();
    served.status().abort();
    pending().await
}
