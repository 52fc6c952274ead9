//! Spreads a mass disconnect over time. Ready tasks run in order, so other clients would otherwise wait for all of it.
//!
//! The kernel also reports events in order, and only a few in each turn. So while a burst is still arriving, the shard only takes note
//! of it. Otherwise the input of other clients, and the heartbeats of brokers, would wait in the kernel.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use runtime::{Clock, Effects, Monotonic};

const PERIOD: Duration = Duration::from_millis(1);
/// The closes in a period that need not wait, and those that are taken from the queue.
const ADMITTED_MAX: usize = 4;
const RELEASED_MAX: usize = 48;
/// A burst is still arriving if this many have joined the queue since the last period.
const BURST_MIN: usize = 8;
/// How long a burst may keep the queue from moving.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// The closing connections of a shard. Each waits at most once.
#[derive(Default)]
pub(super) struct ClosePacer {
    period_end: Monotonic,
    admitted: usize,
    joined: usize,
    hold_end: Monotonic,
    waiting: VecDeque<Waker>,
}

impl ClosePacer {
    /// Whether a connection may close now. If not, it is woken in its turn.
    pub(super) fn admit(pacer: &Rc<RefCell<Self>>, effects: &impl Effects, waker: &Waker) -> bool {
        let position = pacer.borrow_mut().join(effects.clock().now(), waker);
        if position == 1 {
            let (pacer, own) = (Rc::clone(pacer), effects.clone());
            effects.spawn(async move {
                while !pacer.borrow().waiting.is_empty() {
                    own.clock().sleep(PERIOD).await;
                    pacer.borrow_mut().release(own.clock().now());
                }
            });
        }
        position == 0
    }

    /// Returns the connection's position in the queue, or 0 if it need not wait.
    fn join(&mut self, now: Monotonic, waker: &Waker) -> usize {
        if now >= self.period_end {
            (self.period_end, self.admitted) = (now + PERIOD, 0);
        }
        if self.waiting.is_empty() && self.admitted < ADMITTED_MAX {
            self.admitted += 1;
        } else {
            if self.waiting.is_empty() {
                self.hold_end = now + HOLD_MAX;
            }
            self.joined += 1;
            self.waiting.push_back(waker.clone());
        }
        self.waiting.len()
    }

    fn release(&mut self, now: Monotonic) {
        if std::mem::take(&mut self.joined) >= BURST_MIN && now < self.hold_end {
            return;
        }
        self.waiting.drain(..self.waiting.len().min(RELEASED_MAX)).for_each(Waker::wake);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the length of the queue after a period in which `count` clients leave.
    fn period(pacer: &mut ClosePacer, start: Duration, count: usize) -> usize {
        (0..count).for_each(|_| _ = pacer.join(Monotonic(0) + start, Waker::noop()));
        pacer.release(Monotonic(0) + start + PERIOD);
        pacer.waiting.len()
    }

    #[test]
    fn a_burst_is_released_in_parts_once_it_has_arrived() {
        let pacer = &mut ClosePacer::default();
        assert_eq!(period(pacer, Duration::ZERO, ADMITTED_MAX + RELEASED_MAX), RELEASED_MAX);
        assert_eq!(period(pacer, PERIOD, BURST_MIN), RELEASED_MAX + BURST_MIN);
        assert_eq!(period(pacer, 2 * PERIOD, 1), BURST_MIN + 1);
        assert_eq!(period(pacer, 3 * PERIOD, 0), 0);
        assert_eq!(pacer.join(Monotonic(0) + 4 * PERIOD, Waker::noop()), 0);
    }

    #[test]
    fn lasting_churn_does_not_stop_the_queue() {
        let pacer = &mut ClosePacer::default();
        assert_eq!(period(pacer, Duration::ZERO, ADMITTED_MAX + BURST_MIN), BURST_MIN);
        assert_eq!(period(pacer, HOLD_MAX, BURST_MIN), 0);
    }
}
