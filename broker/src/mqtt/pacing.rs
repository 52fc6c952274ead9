//! Spreads a mass disconnect over time. Ready tasks run in order, so other clients would otherwise wait for all of it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

use runtime::{Clock, Effects, Monotonic};

const PERIOD: Duration = Duration::from_millis(1);
const CLOSES_PER_PERIOD: usize = 48;

/// The closing connections of a shard. Each waits at most once.
#[derive(Default)]
pub(super) struct ClosePacer {
    period_end: Monotonic,
    admitted: usize,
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
                    pacer.borrow_mut().release();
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
        if self.waiting.is_empty() && self.admitted < CLOSES_PER_PERIOD {
            self.admitted += 1;
        } else {
            self.waiting.push_back(waker.clone());
        }
        self.waiting.len()
    }

    fn release(&mut self) {
        self.waiting.drain(..self.waiting.len().min(CLOSES_PER_PERIOD)).for_each(Waker::wake);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_burst_waits_and_it_is_released_in_parts() {
        let (mut pacer, start) = (ClosePacer::default(), Monotonic(0));
        let admitted = (0..2 * CLOSES_PER_PERIOD).filter(|_| pacer.join(start, Waker::noop()) == 0);
        assert_eq!(admitted.count(), CLOSES_PER_PERIOD);
        assert_eq!(pacer.join(start + PERIOD, Waker::noop()), CLOSES_PER_PERIOD + 1);
        pacer.release();
        assert_eq!(pacer.waiting.len(), 1);
        pacer.release();
        assert_eq!(pacer.join(start + PERIOD, Waker::noop()), 0);
    }
}
