//! Reads the first ready messages of a queue without changing it.

use std::collections::VecDeque;
use std::task::{Poll, ready};

use queue_types::{Delivery, QueueId};

use super::Store;
use super::context::{Context, Held};
use crate::state::entry::{Entry, FifoId};
use crate::state::queue::Queue;

const MESSAGES_MAX: usize = 1000;
const BYTES_MAX: u64 = 16 << 20;
/// Further peeks wait for their turn.
const RUNNING_MAX: usize = 2;
/// A peek whose reads keep failing returns what it has after this time.
const TIMEOUT_MS: u64 = 30_000;

#[derive(Debug)]
pub(super) struct Peek {
    token: u64,
    queue: QueueId,
    count: usize,
    /// The next entry id to look at.
    cursor: u64,
    /// Entries whose messages are being read.
    pub(super) entries: VecDeque<Entry>,
    found: Vec<Delivery>,
    bytes: u64,
    ends_at: Option<u64>,
}

impl Store {
    /// Request up to `count` ready messages, in the order of delivery. They appear in [`crate::Output::peeked`] with `token`.
    pub fn peek(&mut self, token: u64, queue: QueueId, count: usize) {
        self.peeks.push(Peek {
            token,
            queue,
            count: count.min(MESSAGES_MAX),
            cursor: FifoId(u8::MAX.into()).entry_id(0),
            entries: VecDeque::new(),
            found: Vec::new(),
            bytes: 0,
            ends_at: None,
        });
    }

    pub(super) fn run_peeks(&mut self) {
        for index in (0..self.peeks.len().min(RUNNING_MAX)).rev() {
            let peek = &mut self.peeks[index];
            if self.queues.get(&peek.queue).is_none_or(|queue| peek.advance(queue, &mut self.cx).is_ready())
                || self.cx.is_due(*peek.ends_at.get_or_insert(self.cx.now.time + TIMEOUT_MS))
            {
                let peek = self.peeks.remove(index);
                self.cx.hold(Held::Peeked(peek.token, peek.found));
                self.cx.poll_again();
            }
        }
    }
}

impl Peek {
    fn advance(&mut self, queue: &Queue, cx: &mut Context) -> Poll<()> {
        let is_complete = |peek: &Self| peek.found.len() >= peek.count || peek.bytes >= BYTES_MAX;
        cx.log.cache.read_ahead(self.entries.iter().take(self.count - self.found.len()).map(Entry::body));
        while let Some(entry) = self.entries.front().filter(|_| !is_complete(self)) {
            let Some(message) = cx.log.message(entry.body(), None) else { return Poll::Pending };
            self.bytes += entry.body().stored();
            self.found.push(entry.delivery(message));
            self.entries.pop_front();
        }
        let current = FifoId::of(self.cursor);
        let next =
            queue.ready_fifos().find(|it| it.id < current || (it.id == current && it.end_id() > self.cursor));
        let Some(fifo) = next.filter(|_| !is_complete(self)) else { return Poll::Ready(()) };
        let entries =
            ready!(fifo.entries_from(if fifo.id == current { self.cursor } else { 0 }, &mut cx.log, None));
        self.cursor = entries.last().map_or(fifo.end_id(), |last| last.id + 1);
        self.entries.extend(entries.into_iter().filter(|entry| entry.expiry.get() > cx.now.time));
        cx.poll_again();
        Poll::Pending
    }
}
