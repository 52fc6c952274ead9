//! The deadlines of a connection, and the one timer that serves them.

use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Monotonic};

use super::Status;

/// How long a client may take to read the last output.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the input of a client that has disconnected may wait for its turn.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(10);

/// Stands for no deadline, in half the space of an `Option`.
const UNSET: Monotonic = Monotonic(0);

#[derive(Default)]
pub(crate) struct Deadlines {
    /// Until when quotas hold back receives and deliveries.
    muted_until: Monotonic,
    paused_until: Monotonic,
    abort_at: Monotonic,
    timer: Option<(Monotonic, LocalBoxFuture<'static, ()>)>,
}

impl Deadlines {
    pub(crate) fn is_muted(&self) -> bool {
        self.muted_until != UNSET
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until != UNSET
    }

    pub(crate) const fn unmute(&mut self) {
        self.muted_until = UNSET;
    }

    /// Act on those that have passed.
    pub(crate) fn expire(&mut self, now: Monotonic, status: &Status) {
        let take_passed = |at: &mut Monotonic| *at <= now && std::mem::replace(at, UNSET) != UNSET;
        take_passed(&mut self.muted_until);
        take_passed(&mut self.paused_until);
        if take_passed(&mut self.abort_at) {
            status.is_aborted.set(true);
        }
    }

    /// Hold back receives and deliveries for these times.
    pub(crate) fn throttle(&mut self, now: Monotonic, receives: Duration, deliveries: Duration) {
        let until = |delay: Duration| if delay.is_zero() { UNSET } else { now + delay };
        self.muted_until = self.muted_until.max(until(receives));
        self.paused_until = self.paused_until.max(until(deliveries));
    }

    /// Limit the time that is left to a connection whose protocol, or only its input, has ended.
    pub(crate) fn limit_ending(&mut self, now: Monotonic, has_protocol_ended: bool) {
        if self.abort_at == UNSET {
            self.abort_at = now + if has_protocol_ended { LAST_SEND_TIMEOUT } else { BACKLOG_TIMEOUT };
        }
    }

    /// Wake the task at the first deadline. A timer that is too early is kept, because most turns move the protocol's deadline a little.
    pub(crate) fn arm(&mut self, context: &mut Context<'_>, clock: &impl Clock, protocol_ms: Option<u64>) {
        let own = protocol_ms.map(|ms| Monotonic(0) + Duration::from_millis(ms));
        if let Some(deadline) = [self.muted_until, self.paused_until, self.abort_at]
            .into_iter()
            .filter(|at| *at != UNSET)
            .chain(own)
            .min()
            && self.timer.as_ref().is_none_or(|(set, _)| deadline < *set)
        {
            self.timer = Some((deadline, Box::pin(clock.sleep_until(deadline))));
        }
        if self.timer.take_if(|(_, sleep)| sleep.poll_unpin(context).is_ready()).is_some() {
            context.waker().wake_by_ref();
        }
    }
}
