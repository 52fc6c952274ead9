//! Takes in copies of a partition's records once, and routes each when it is due.

use std::ops::Bound::{Excluded, Unbounded};

use queue_types::{
    Catalog, FeedBatch, FeedCommand, FeedKey, FeedStatus, FeedTarget, Message, Target, TopicOutcome, WallTime,
};

use super::Store;
use super::outbox::Route;
use super::sources::OFFSETS_MAX;
use super::visit::Visit;
use crate::mutant::{Mutant, planted};
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::feed::{FIRST_LOST, Feed, FeedChange};
use crate::state::offsets::{joined, span};
use crate::state::queue::{Change, Queue};
use crate::state::source::{Source, SourceChange, SourceKey};

/// A feed takes nothing while this many bytes are due and wait for their target. Further records are safe in their topic.
const BACKLOG_BYTES: u64 = 16 << 20;
/// Nor does it while its target is a queue of this store with this many ready messages or bytes.
const READY_MAX: u64 = 100_000;
const READY_BYTES: u64 = 256 << 20;
/// How many due times a feed remembers.
const RECENT_MAX: usize = 32;
/// A record waits at most this long for one that was due before it. A larger difference is a step of the sender's clock.
const ORDER_WAIT_MS: u64 = 10_000;

fn source_offset(message: &Message) -> Option<u64> {
    message.kafka()?.0.offset.try_into().ok()
}

fn status_of(queue: &Queue, sending: u64) -> Option<FeedStatus> {
    let Source::Feed(feed) = queue.source.as_deref()? else { return None };
    let due = queue.length(FifoId::OUTBOX) + queue.length(FifoId::UNROUTED);
    Some(FeedStatus { cursor: feed.cursor, waiting: feed.waiting.count(), due, sending, listed: Vec::new() })
}

impl Store {
    /// The feeds after this one, in the order of their keys.
    pub fn feeds(&self, after: Option<FeedKey>) -> impl Iterator<Item = (FeedKey, FeedStatus)> {
        let from = after.map(SourceKey::Feed).map_or(Unbounded, Excluded);
        self.sources.ids.range((from, Unbounded)).map_while(|(key, id)| {
            let SourceKey::Feed(key) = key else { return None };
            Some((*key, status_of(self.queues.get(id)?, self.cx.unconfirmed_transfers(*id))?))
        })
    }

    fn is_target_full(&self, target: &FeedTarget) -> bool {
        let FeedTarget::Queue(target) = target else { return false };
        self.queues.get(&target.id).is_some_and(|queue| {
            queue.ready.count >= READY_MAX
                || queue.ready.stored >= READY_BYTES
                || queue.length(FifoId::INBOX) > 0
        })
    }

    pub(super) fn run_feed_command(
        &mut self,
        key: &SourceKey,
        command: &FeedCommand,
        catalog: &dyn Catalog,
    ) -> Option<TopicOutcome> {
        if let FeedCommand::Append(batch) = command
            && !self.sources.ids.contains_key(key)
        {
            self.create_source(key, batch.from);
        }
        let is_target_full = matches!(command, FeedCommand::Append(batch) if batch.from < batch.to && self.is_target_full(&batch.target));
        let mut visit = self.use_source(key, catalog)?;
        let mut status = visit.feed_status();
        Some(match *command {
            FeedCommand::Append(ref batch) => {
                if !is_target_full {
                    visit.append(batch);
                }
                TopicOutcome::Feed(visit.feed_status())
            }
            FeedCommand::List { from, limit } => {
                let offsets = visit.feed().waiting.starting_at(from).take(OFFSETS_MAX.min(limit as usize));
                let runs = joined(offsets.take_while(|key| *key < FIRST_LOST).map(|offset| (offset, 1)));
                status.listed = runs.into_iter().map(|(first, count)| span(first, count)).collect();
                TopicOutcome::Feed(status)
            }
            FeedCommand::Cancel(ref offsets) => {
                for &offset in offsets.iter().take(OFFSETS_MAX) {
                    if offset < FIRST_LOST && visit.feed().waiting.contains(offset) {
                        visit.change_feed(FeedChange::Cancel(offset));
                    }
                }
                TopicOutcome::Count(status.waiting - visit.feed().waiting.count())
            }
            FeedCommand::CancelAll => {
                // The feed keeps its id, which its transfers name. Without a source they would be dropped if their topic is missing.
                let id = visit.id;
                self.replace_source(key, id, status.cursor);
                TopicOutcome::Count(status.waiting)
            }
            FeedCommand::Remove => {
                self.drop_source(key);
                TopicOutcome::Count(status.waiting)
            }
        })
    }
}

impl Feed {
    /// Each batch takes a different time to arrive. So a record gets no earlier timer than a recent one that the sender has due before it.
    fn in_order(&mut self, due_unix_ms: i64, due: u64) -> u64 {
        let earlier = self.recent.range(..=due_unix_ms).next_back().map_or(0, |(_, due)| *due);
        let due = if earlier.saturating_sub(due) <= ORDER_WAIT_MS { due.max(earlier) } else { due };
        if self.recent.len() >= RECENT_MAX {
            self.recent.pop_first();
        }
        self.recent.insert(due_unix_ms, due);
        due
    }

    fn key(&self, entry: &Entry, message: &Message) -> Option<u64> {
        Some(self.key_of(source_offset(message)?, entry.priority))
    }

    pub(super) fn route(
        &self,
        entry: &Entry,
        message: &Message,
        now: &WallTime,
        catalog: &dyn Catalog,
    ) -> Route {
        // The TTL must not start again after a wait in the feed.
        let aged = message.with_remaining_ttl(now);
        let has_expired = aged.as_ref().is_some_and(|it| it.parts().0.ttl_ms == Some(0));
        let is_cancelled = self.key(entry, message).is_some_and(|key| self.cancelled.contains(key))
            && !planted(Mutant::DeliversCancelled);
        let mut targets = Vec::new();
        match self.targets.get(entry.failures as usize).filter(|_| !is_cancelled && !has_expired) {
            Some(_) if catalog.is_feed_paused(&self.key) => return Route::NoExchange,
            Some(FeedTarget::Topic(topic)) => targets.push(Target::Topic(topic.clone())),
            Some(FeedTarget::Queue(queue)) => targets.push(Target::Queue(*queue)),
            Some(FeedTarget::Exchange(vhost)) => {
                if !catalog.route(vhost, message, None, &mut targets) {
                    return Route::NoExchange;
                } else if targets.is_empty() {
                    return Route::Unbound;
                }
            }
            None => return Route::To(targets, None),
        }
        Route::To(targets, aged)
    }
}

impl Visit<'_> {
    fn feed(&mut self) -> &mut Feed {
        let Some(Source::Feed(feed)) = self.queue.source.as_deref_mut() else {
            unreachable!("the key of a feed leads to a feed")
        };
        feed
    }

    fn change_feed(&mut self, change: FeedChange) {
        self.change(&Change::Source(SourceChange::Feed(change)));
    }

    fn feed_status(&self) -> FeedStatus {
        status_of(self.queue, self.cx.unconfirmed_transfers(self.id)).unwrap_or_default()
    }

    fn append(&mut self, batch: &FeedBatch) {
        let follows = batch.from == self.feed().cursor || planted(Mutant::FeedsWithoutFrom);
        if !follows || batch.from == batch.to || self.cx.blocked.is_some() {
            return;
        }
        let [due, unrouted] =
            [FifoId::OUTBOX, FifoId::UNROUTED].map(|id| self.queue.fifo(id).map_or(0, |it| it.totals.stored));
        // Even a refused batch adds its target. The outbox then sets aside what waits for an earlier one.
        let target = self.target_index(&batch.target, due + unrouted + self.queue.delayed.count == 0);
        let is_for_exchange = matches!(batch.target, FeedTarget::Exchange(_));
        if due + if is_for_exchange { unrouted } else { 0 } >= BACKLOG_BYTES && batch.from < batch.to {
            return;
        }
        let offsets = batch.records.iter().filter_map(|(message, _)| Some((source_offset(message)?, 1)));
        if batch.to < batch.from
            && let Some(loss) = self.feed().lose(batch.to)
        {
            self.change_feed(loss);
        }
        self.change_feed(FeedChange::Fed(batch.to, joined(offsets)));
        let (now, losses) = (self.cx.now.time, self.feed().losses());
        for &(ref message, delay_ms) in &batch.records {
            let Body { offset, bytes } = self.cx.log.add_body(message);
            let entry = Entry { offset, bytes, failures: target, priority: losses, ..Entry::default() };
            if delay_ms == 0 && self.queue.delayed.count == 0 {
                self.push(FifoId::OUTBOX, entry);
                continue;
            }
            // Even without a delay it needs a timer, so that it follows the timers that are due.
            let due_unix_ms = batch.unix_ms.saturating_add_unsigned(delay_ms);
            let feed = self.feed();
            let mut due = feed.in_order(due_unix_ms, now.saturating_add(delay_ms));
            if delay_ms == 0 {
                due = due.max(feed.undelayed);
                if due > now.max(feed.undelayed) {
                    self.change_feed(FeedChange::Undelayed(due));
                }
            }
            self.delay(entry, due - now);
        }
    }

    fn target_index(&mut self, target: &FeedTarget, is_empty: bool) -> u32 {
        let index = self.feed().targets.iter().position(|known| known == target).unwrap_or_else(|| {
            let mut targets = if is_empty { Vec::new() } else { self.feed().targets.clone() };
            targets.push(target.clone());
            self.change_feed(FeedChange::Targets(targets));
            self.feed().targets.len() - 1
        });
        index.try_into().unwrap_or(u32::MAX)
    }

    /// Note that a message has left the outbox, if this is a feed.
    pub(super) fn note_routed(&mut self, entry: &Entry, message: &Message, has_target: bool) {
        if let Some(Source::Feed(feed)) = self.queue.source.as_deref()
            && let Some(key) = feed.key(entry, message)
        {
            self.change_feed(FeedChange::Routed(key));
            self.cx.feed_routed += u64::from(has_target);
            self.cx.feed_dropped += u64::from(!has_target);
        }
    }
}
