//! Messages between shards: one queue for each receiver, a bound for each ordered pair, and a wake only for those who wait.
//!
//! A queue allocates as it fills, so memory follows the messages in flight and not the number of pairs.
//!
//! Invariants: messages of one shard to another arrive in the order in which they were sent; nothing is dropped
//! while the receiving port lives. Waiting goes through wakers alone, so it works on any executor.
//!
//! The port keeps the messages that wait, and its receiving task sends them too. So a `send` that is no longer polled, such as the
//! loser of a `select`, does not block those after it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use crossbeam::queue::SegQueue;
use crossbeam::utils::CachePadded;

use crate::waker_cell::WakerCell;

/// What one shard holds of the mesh; moves to its shard once and stays there.
pub struct MeshPort<T> {
    shard: usize,
    capacity: usize,
    inboxes: Arc<[Inbox<T>]>,
    /// Messages for full queues, by receiver and ticket. The first waker for each receiver is in [`Pair::room`].
    waiting: RefCell<BTreeMap<(usize, u64), (T, Waker)>>,
    next_ticket: Cell<u64>,
}

struct Inbox<T> {
    /// Each with its sender.
    messages: SegQueue<(usize, T)>,
    /// Woken when a message arrives, or when a queue that this shard has filled has space again.
    arrived: CachePadded<WakerCell>,
    /// By sender.
    pairs: Box<[Pair]>,
}

struct Pair {
    /// Only the sender raises it, so its check against the capacity holds.
    queued: AtomicUsize,
    /// Woken when the receiver has made room.
    room: WakerCell,
}

/// A mesh of `shards` ports, in the order of their shards; every pair has room for `capacity` messages
/// (rounded up to a power of two) in each direction, and so has each shard to itself.
#[must_use]
pub fn mesh<T: Send>(shards: usize, capacity: usize) -> Vec<MeshPort<T>> {
    let inbox = |_| Inbox {
        messages: SegQueue::new(),
        arrived: CachePadded::new(WakerCell::new()),
        pairs: (0..shards).map(|_| Pair { queued: AtomicUsize::new(0), room: WakerCell::new() }).collect(),
    };
    let inboxes: Arc<[Inbox<T>]> = (0..shards).map(inbox).collect();
    let port = |shard| MeshPort {
        shard,
        capacity: capacity.max(1).next_power_of_two(),
        inboxes: Arc::clone(&inboxes),
        waiting: RefCell::default(),
        next_ticket: Cell::new(0),
    };
    (0..shards).map(port).collect()
}

impl<T: Send> MeshPort<T> {
    /// The shard that this port belongs to.
    #[must_use]
    pub const fn shard(&self) -> usize {
        self.shard
    }

    /// Ports in the mesh.
    #[must_use]
    pub fn shards(&self) -> usize {
        self.inboxes.len()
    }

    /// Send a message if there is room and nobody waits for some.
    ///
    /// # Errors
    /// Gives the message back.
    ///
    /// # Panics
    /// If there is no shard `to`.
    pub fn try_send(&self, to: usize, message: T) -> Result<(), T> {
        if self.first_waiting(to).is_some_and(|(receiver, _)| receiver == to) {
            return Err(message);
        }
        self.push(to, message)
    }

    /// Send a message as soon as there is room and all that came earlier have been sent.
    ///
    /// # Panics
    /// If there is no shard `to`.
    pub async fn send(&self, to: usize, message: T) {
        let Err(message) = self.try_send(to, message) else { return };
        let mut message = Some(message);
        let place = Place { port: self, key: (to, self.next_ticket.replace(self.next_ticket.get() + 1)) };
        poll_fn(|context| {
            let unsent = message.take().or_else(|| Some(self.waiting.borrow_mut().remove(&place.key)?.0));
            if let Some(unsent) = unsent {
                self.waiting.borrow_mut().insert(place.key, (unsent, context.waker().clone()));
                self.send_waiting(to);
            }
            if self.waiting.borrow().contains_key(&place.key) { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// The next message and the shard that it comes from. One task at a time may wait.
    pub async fn recv(&self) -> (usize, T) {
        poll_fn(|context| {
            if self.waiting.borrow().is_empty()
                && let Some(message) = self.try_recv()
            {
                return Poll::Ready(message);
            }
            self.inboxes[self.shard].arrived.register(context.waker());
            let mut next = 0;
            while let Some((to, _)) = self.first_waiting(next) {
                self.send_waiting(to);
                next = to + 1;
            }
            self.try_recv().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// The oldest message, if there is one.
    pub fn try_recv(&self) -> Option<(usize, T)> {
        let inbox = &self.inboxes[self.shard];
        let (from, message) = inbox.messages.pop()?;
        let pair = &inbox.pairs[from];
        if pair.queued.fetch_sub(1, Ordering::AcqRel) == self.capacity {
            pair.room.wake();
            self.inboxes[from].arrived.wake();
        }
        Some((from, message))
    }

    /// The oldest message that waits for the shard `to`, or else for a later shard.
    fn first_waiting(&self, to: usize) -> Option<(usize, u64)> {
        self.waiting.borrow().range((to, 0)..).next().map(|(key, _)| *key)
    }

    fn send_waiting(&self, to: usize) {
        while let Some(key) = self.first_waiting(to).filter(|key| key.0 == to) {
            let (message, waker) = self.waiting.borrow_mut().remove(&key).expect("it was just found");
            // Registered before the attempt, so that space that is freed meanwhile is not missed.
            self.inboxes[to].pairs[self.shard].room.register(&waker);
            if let Err(message) = self.push(to, message) {
                self.waiting.borrow_mut().insert(key, (message, waker));
                return;
            }
            waker.wake();
        }
    }

    fn push(&self, to: usize, message: T) -> Result<(), T> {
        let inbox = &self.inboxes[to];
        let queued = &inbox.pairs[self.shard].queued;
        if queued.load(Ordering::Acquire) == self.capacity {
            return Err(message);
        }
        queued.fetch_add(1, Ordering::AcqRel);
        inbox.messages.push((self.shard, message));
        inbox.arrived.wake();
        Ok(())
    }
}

impl<T> fmt::Debug for MeshPort<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MeshPort({} of {})", self.shard, self.inboxes.len())
    }
}

/// Withdraws its message when it is dropped, unless that has been sent.
struct Place<'a, T: Send> {
    port: &'a MeshPort<T>,
    key: (usize, u64),
}

impl<T: Send> Drop for Place<'_, T> {
    fn drop(&mut self) {
        let withdrawn = self.port.waiting.borrow_mut().remove(&self.key);
        if withdrawn.is_some() {
            self.port.send_waiting(self.key.0);
        }
    }
}

#[cfg(all(test, not(loom)))]
#[path = "mesh_test.rs"]
mod tests;
