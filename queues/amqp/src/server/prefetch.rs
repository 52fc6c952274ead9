//! `basic.qos`.
//!
//! In RabbitMQ, a count without `global` applies only to later consumers. In the specification it applies at once. Celery expects that
//! from every server whose product name is not RabbitMQ, and stalls otherwise: it raises the count for each scheduled task that it holds.
//! So a higher count that no `basic.consume` follows, which would have no effect in RabbitMQ, is applied to the running consumers.

use super::channel::Channel;
use super::{Connection, Host, Shared};
use crate::Method;

/// How long a count waits for a `basic.consume`.
pub(super) const RAISE_DELAY_MS: u64 = 3000;
/// The least time between two passes over the channels.
const CHECK_MS: u64 = 100;

/// Whether a channel's count raises the limits of its running consumers. A `basic.consume` resets it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Raise {
    #[default]
    Off,
    DueAt(u64),
    On,
}

impl Channel {
    pub(super) fn set_qos(&mut self, shared: &mut Shared, host: &mut dyn Host, count: u16, global: bool) {
        (self.prefetch, self.global_prefetch) = if global { (self.prefetch, count) } else { (count, 0) };
        if !global && !self.consumers.is_empty() && self.raise == Raise::Off {
            let due_ms = shared.now_ms + RAISE_DELAY_MS;
            self.raise = Raise::DueAt(due_ms);
            shared.prefetch_check_ms.get_or_insert(due_ms);
        }
        self.update_prefetches(shared, host);
        self.reply(shared, &Method::BasicQosOk);
        self.yield_after(shared, host, self.consumers.len());
    }

    /// The limit of a new consumer. The latest count was meant for it, so the others return to their own.
    pub(super) fn claim_prefetch(&mut self, shared: &mut Shared, host: &mut dyn Host) -> u16 {
        if std::mem::take(&mut self.raise) == Raise::On {
            self.update_prefetches(shared, host);
        }
        lower_limit(self.prefetch, self.global_prefetch)
    }

    /// Each consumer gets the global limit too, because queues know no other. See [`super::reservations`].
    fn update_prefetches(&self, shared: &mut Shared, host: &mut dyn Host) {
        for origin in self.consumers.values() {
            let Some(consumer) = shared.consumers.get_mut(origin).filter(|it| !it.is_cancelled) else {
                continue;
            };
            let own = match consumer.own_prefetch {
                own @ 1.. if self.raise == Raise::On => own.max(self.prefetch),
                own => own,
            };
            let prefetch = lower_limit(own, self.global_prefetch);
            if !consumer.subscription.no_ack && consumer.subscription.prefetch != prefetch {
                consumer.subscription.prefetch = prefetch;
                host.set_prefetch(*origin, prefetch);
            }
        }
    }
}

impl Connection {
    pub(super) fn raise_prefetches(&mut self, host: &mut dyn Host) {
        let (now_ms, mut next_ms) = (self.shared.now_ms, u64::MAX);
        for channel in self.channels.values_mut() {
            let Raise::DueAt(due_ms) = channel.raise else { continue };
            // The `basic.consume` may be waiting for a slow request.
            if due_ms > now_ms || channel.pending.is_some() {
                next_ms = next_ms.min(due_ms);
            } else {
                channel.raise = Raise::On;
                channel.update_prefetches(&mut self.shared, host);
            }
        }
        self.shared.prefetch_check_ms = (next_ms < u64::MAX).then_some(next_ms.max(now_ms + CHECK_MS));
    }
}

fn lower_limit(left: u16, right: u16) -> u16 {
    [left, right].into_iter().filter(|limit| *limit > 0).min().unwrap_or(0)
}
