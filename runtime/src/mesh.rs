//! Messages between shards: one queue for each receiver, a bound for each ordered pair, and a wake only for those who wait.
//!
//! A queue allocates as it fills, so memory follows the messages in flight and not the number of pairs.
//!
//! Invariants: messages of one shard to another arrive in the order in which they were sent; nothing is dropped
//! while the receiving port lives. Waiting goes through wakers alone, so it works on any executor.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use crossbeam::queue::SegQueue;
use crossbeam::utils::CachePadded;

use crate::sync::waiters::Waiters;
use crate::waker_cell::WakerCell;

/// What one shard holds of the mesh; moves to its shard once and stays there.
pub struct MeshPort<T> {
    shard: usize,
    capacity: usize,
    inboxes: Arc<[Inbox<T>]>,
    /// For each receiver, our tasks that wait for room. The first of them stands in [`Pair::room`].
    waiting: Box<[RefCell<Waiters>]>,
}

struct Inbox<T> {
    /// Each with its sender.
    messages: SegQueue<(usize, T)>,
    /// Woken when a message arrives.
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
        waiting: (0..shards).map(|_| RefCell::default()).collect(),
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
        if !self.waiting[to].borrow().is_empty() {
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
        let (mut message, waiting) = (Some(message), &self.waiting[to]);
        let mut place = Place { waiting, ticket: None };
        poll_fn(|context| {
            let ticket = *place.ticket.get_or_insert_with(|| waiting.borrow_mut().join(context.waker()));
            let first = waiting.borrow().first().map(|(first, _)| first);
            if first != Some(ticket) {
                waiting.borrow_mut().renew(ticket, context.waker());
                return Poll::Pending;
            }
            // Registered before the attempt, so that room made meanwhile is not missed.
            self.inboxes[to].pairs[self.shard].room.register(context.waker());
            match message.take().map(|message| self.push(to, message)) {
                Some(Err(refused)) => {
                    message = Some(refused);
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
        .await;
    }

    /// The next message and the shard that it comes from. One task at a time may wait.
    pub async fn recv(&self) -> (usize, T) {
        poll_fn(|context| {
            if let Some(message) = self.try_recv() {
                return Poll::Ready(message);
            }
            self.inboxes[self.shard].arrived.register(context.waker());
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
        }
        Some((from, message))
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

/// A place in the queue for room; given up, and the next one told, when dropped.
struct Place<'a> {
    waiting: &'a RefCell<Waiters>,
    ticket: Option<u64>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let mut waiting = self.waiting.borrow_mut();
            waiting.leave(ticket);
            if let Some((_, waker)) = waiting.first() {
                waker.wake_by_ref();
            }
        }
    }
}

#[cfg(all(test, not(loom)))]
#[path = "mesh_test.rs"]
mod tests;
