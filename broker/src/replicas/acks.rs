//! Produce requests that wait for the acknowledgement of what they have appended.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use model::Offset;
use replication::Acks;
use runtime::Monotonic;

use super::PartitionError;
use crate::mutant::{Mutant, planted};

/// The acknowledgements that one produce request waits for on one shard.
pub struct AckWait {
    remaining: Cell<usize>,
    failures: RefCell<Vec<(usize, PartitionError)>>,
    deadline: Cell<Monotonic>,
    waker: Cell<Option<Waker>>,
}

impl AckWait {
    /// For a request that does not give up, until it is [told when](AckWait::give_up_at).
    #[must_use]
    pub fn new() -> Rc<Self> {
        let deadline = Cell::new(Monotonic(u64::MAX));
        Rc::new(Self {
            remaining: Cell::new(0),
            failures: RefCell::default(),
            deadline,
            waker: Cell::new(None),
        })
    }

    /// Have the request wait no longer than that.
    pub fn give_up_at(&self, deadline: Monotonic) {
        self.deadline.set(deadline);
    }

    /// Complete when every partition has answered; yield the slots that failed.
    pub async fn wait(&self) -> Vec<(usize, PartitionError)> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Poll for the result of [`AckWait::wait`].
    #[inline]
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<Vec<(usize, PartitionError)>> {
        if self.remaining.get() == 0 {
            return Poll::Ready(self.failures.take());
        }
        self.waker.set(Some(context.waker().clone()));
        Poll::Pending
    }

    /// Note that `slot` has failed without a wait.
    pub(super) fn fail(&self, slot: usize, error: PartitionError) {
        self.failures.borrow_mut().push((slot, error));
    }

    fn answer(&self, slot: usize, outcome: Result<(), PartitionError>) {
        if let Err(error) = outcome {
            self.fail(slot, error);
        }
        self.remaining.set(self.remaining.get() - 1);
        if self.remaining.get() == 0
            && let Some(waker) = self.waker.take()
        {
            waker.wake();
        }
    }
}

struct AckWaiter {
    /// The high watermark or durable end that satisfies it.
    offset: Offset,
    slot: usize,
    wait: Rc<AckWait>,
}

/// Who waits for acknowledgements of one partition, in order of offsets.
#[derive(Default)]
pub(super) struct AckWaiters {
    leader: RefCell<VecDeque<AckWaiter>>,
    all: RefCell<VecDeque<AckWaiter>>,
}

impl AckWaiters {
    /// Have `slot` of `wait` answered when everything below `offset` is acknowledged.
    #[inline]
    pub(super) fn add(&self, acks: Acks, offset: Offset, slot: usize, wait: &Rc<AckWait>) {
        wait.remaining.set(wait.remaining.get() + 1);
        let mut line = self.line(acks).borrow_mut();
        // Nearly always at the end; a retried batch waits for an offset further ahead in the line.
        let waiter = AckWaiter { offset, slot, wait: Rc::clone(wait) };
        if line.back().is_none_or(|last| last.offset <= offset) {
            line.push_back(waiter);
        } else {
            let place = line.partition_point(|waiter| waiter.offset <= offset);
            line.insert(place, waiter);
        }
    }

    /// Answer who waits for less than `reached`.
    #[inline]
    pub(super) fn release(&self, acks: Acks, reached: Offset) {
        let line = self.line(acks);
        loop {
            // The borrow ends before the answer, which may run other code.
            let next = line.borrow_mut().pop_front_if(|waiter| waiter.offset <= reached);
            let Some(waiter) = next else { return };
            if planted(Mutant::ForgetsProducer) && waiter.offset == reached && reached.0 % 7 == 0 {
                continue;
            }
            waiter.wait.answer(waiter.slot, Ok(()));
        }
    }

    /// Answer with `error` those that wait for `acks` until `now` at most.
    pub(super) fn expire(&self, acks: Acks, now: Monotonic, error: &PartitionError) {
        let line = self.line(acks);
        if !line.borrow().is_empty() {
            let (expired, kept) = line
                .take()
                .into_iter()
                .partition::<VecDeque<_>, _>(|waiter| waiter.wait.deadline.get() <= now);
            *line.borrow_mut() = kept;
            for waiter in expired {
                waiter.wait.answer(waiter.slot, Err(error.clone()));
            }
        }
    }

    /// Tell everyone that there will be no acknowledgement.
    pub(super) fn fail(&self, error: &PartitionError) {
        for line in [&self.leader, &self.all] {
            for waiter in line.take() {
                waiter.wait.answer(waiter.slot, Err(error.clone()));
            }
        }
    }

    /// Whether nobody waits.
    pub(super) fn is_empty(&self) -> bool {
        self.leader.borrow().is_empty() && self.all.borrow().is_empty()
    }

    const fn line(&self, acks: Acks) -> &RefCell<VecDeque<AckWaiter>> {
        match acks {
            Acks::Leader => &self.leader,
            Acks::All => &self.all,
        }
    }
}
