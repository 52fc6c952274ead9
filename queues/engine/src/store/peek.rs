//! Reads the first ready or delayed messages of a queue without changing it.

use std::collections::VecDeque;
use std::ops::Bound;
use std::task::{Poll, ready};

use queue_types::{Peeked, QueueId};

use super::Store;
use super::context::{Context, Held};
use crate::state::entry::{Entry, FifoId};
use crate::state::queue::Queue;
use crate::state::timers::{Timer, TimerKey};

const MESSAGES_MAX: usize = 1000;
const BYTES_MAX: u64 = 16 << 20;
/// Further peeks wait for their turn.
const RUNNING_MAX: usize = 2;
/// A peek whose reads keep failing returns what it has after this time.
const TIMEOUT_MS: u64 = 30_000;
/// All queues of a store share its timers. The search among them ends after this time, with what it has found.
const SEARCH_MS: u64 = 1500;

#[derive(Debug)]
pub(super) struct Peek {
    token: u64,
    queue: QueueId,
    count: usize,
    /// The next entry id to look at.
    cursor: u64,
    /// Entries whose messages are being read.
    pub(super) entries: VecDeque<Entry>,
    found: Vec<Peeked>,
    bytes: u64,
    ends_at: Option<u64>,
    /// Only for a peek at delayed messages.
    search: Option<TimerSearch>,
}

#[derive(Debug)]
struct TimerSearch {
    position: Position,
    /// The key of each of the peek's entries, in ascending order.
    keys: VecDeque<TimerKey>,
    ends_at: Option<u64>,
}

/// The heap comes first, so that timers which are spilled meanwhile are found in their pages.
#[derive(Debug, Clone, Copy)]
enum Position {
    Heap(Bound<TimerKey>),
    /// After the page with this first key. The pages of all runs are visited in the order of their first keys.
    Pages(Option<TimerKey>),
    End,
}

impl Store {
    /// Request up to `count` ready messages, in the order of delivery. They appear in [`crate::Output::peeked`] with `token`.
    pub fn peek(&mut self, token: u64, queue: QueueId, count: usize) {
        self.start_peek(token, queue, count, None);
    }

    /// The same for delayed messages, in the order of their due times.
    pub fn peek_delayed(&mut self, token: u64, queue: QueueId, count: usize) {
        let search =
            TimerSearch { position: Position::Heap(Bound::Unbounded), keys: VecDeque::new(), ends_at: None };
        self.start_peek(token, queue, count, Some(search));
    }

    /// The same for the first unacknowledged message and the first ready one.
    pub fn peek_heads(&mut self, token: u64, queue: QueueId) {
        let unacked = self.queues.get(&queue).and_then(|it| it.open.values().next()).map(|open| open.entry);
        self.start_peek(token, queue, 1 + usize::from(unacked.is_some()), None);
        self.peeks.last_mut().expect("it was just added").entries.extend(unacked);
    }

    fn start_peek(&mut self, token: u64, queue: QueueId, count: usize, search: Option<TimerSearch>) {
        self.peeks.push(Peek {
            token,
            queue,
            count: count.min(MESSAGES_MAX),
            cursor: FifoId(u8::MAX.into()).entry_id(0),
            entries: VecDeque::new(),
            found: Vec::new(),
            bytes: 0,
            ends_at: None,
            search,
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
        ready!(self.search_timers(queue, cx));
        let is_complete = |peek: &Self| peek.found.len() >= peek.count || peek.bytes >= BYTES_MAX;
        cx.log.cache.read_ahead(self.entries.iter().take(self.count - self.found.len()).map(Entry::body));
        while let Some(entry) = self.entries.front().filter(|_| !is_complete(self)) {
            let Some(message) = cx.log.message(entry.body(), None) else { return Poll::Pending };
            self.bytes += entry.body().stored();
            let key = self.search.as_mut().and_then(|search| search.keys.pop_front());
            let due_in_ms = key.map(|key| key.due.saturating_sub(cx.now.time));
            self.found.push(Peeked { delivery: entry.delivery(message), due_in_ms });
            self.entries.pop_front();
        }
        if self.search.is_some() {
            return Poll::Ready(());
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

    /// Collect the queue's earliest timers in `entries`, from one slice of the store's timers in each poll.
    fn search_timers(&mut self, queue: &Queue, cx: &mut Context) -> Poll<()> {
        let Some(search) = self.search.as_mut().filter(|it| !matches!(it.position, Position::End)) else {
            return Poll::Ready(());
        };
        if queue.delayed.count == 0 || cx.is_due(*search.ends_at.get_or_insert(cx.now.time + SEARCH_MS)) {
            search.position = Position::End;
        }
        let has_enough = search.keys.len() as u64 >= queue.delayed.count.min(self.count as u64);
        let horizon = search.keys.back().copied().filter(|_| has_enough);
        for (key, timer) in ready!(search.position.next_timers(horizon, cx)) {
            if timer.queue == self.queue
                && key.number >= queue.timers_from
                && let Err(at) = search.keys.binary_search(&key)
            {
                search.keys.insert(at, key);
                search.keys.truncate(self.count);
                self.entries.insert(at, timer.entry);
                self.entries.truncate(self.count);
            }
        }
        cx.poll_again();
        Poll::Pending
    }
}

impl Position {
    /// Move past some timers that have not fired, and return them. Those after `horizon` may be skipped.
    fn next_timers(&mut self, horizon: Option<TimerKey>, cx: &mut Context) -> Poll<Vec<(TimerKey, Timer)>> {
        let is_wanted = |key: TimerKey| horizon.is_none_or(|horizon| key < horizon);
        let (timers, mut found) = (&cx.common.timers, Vec::new());
        match *self {
            Self::Heap(from) => {
                let slice = timers.heap.range((from, Bound::Unbounded)).take(cx.config.work_per_poll);
                found.extend(slice.map(|(key, timer)| (*key, *timer)).take_while(|(key, _)| is_wanted(*key)));
                *self = found.last().map_or(Self::Pages(None), |(key, _)| Self::Heap(Bound::Excluded(*key)));
            }
            Self::Pages(after) => {
                let pages = timers.runs.iter().filter_map(|(next, run)| {
                    Some((
                        *run.pages.get(run.pages.partition_point(|page| Some(page.first) <= after))?,
                        *next,
                    ))
                });
                let first =
                    pages.filter(|(page, _)| is_wanted(page.first)).min_by_key(|(page, _)| page.first);
                if let Some((page, next)) = first {
                    let Some(stored) = cx.log.page::<(TimerKey, Timer)>(page.offset, None) else {
                        return Poll::Pending;
                    };
                    found.extend(stored.into_iter().filter(|(key, _)| *key >= next));
                }
                *self = first.map_or(Self::End, |(page, _)| Self::Pages(Some(page.first)));
            }
            Self::End => {}
        }
        Poll::Ready(found)
    }
}
