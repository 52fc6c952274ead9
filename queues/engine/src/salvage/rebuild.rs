//! Turns the remains of a store into a valid state, and writes it as a checkpoint.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

use queue_types::{QueueId, Sender};
use serde::de::DeserializeOwned;

use super::queue::Remains;
use super::{Loss, Salvaged, Salvager, page_in};
use crate::clock::Stamp;
use crate::log::Log;
use crate::log::format::{self, Anchors, Header};
use crate::state::entry::{Entry, FifoId};
use crate::state::feed::FeedChange;
use crate::state::fifo::PAGE_SPAN;
use crate::state::mqtt::{MqttChange, Presence};
use crate::state::queue::{Change, Queue};
use crate::state::share::ShareChange;
use crate::state::source::{FIRST_FEED, SOURCE_IDS, Source, SourceChange, is_share};
use crate::state::timers::{Run, Timer, TimerKey, TimerPage};
use crate::state::{Effect, Queues};

/// Counters skip this many numbers, because the lost records may have used some.
const SKIPPED: u64 = 1 << 28;

const BATCH_BYTES: usize = 64 << 10;
const TIMERS_PER_PAGE: usize = 128;

struct Rebuild<'a> {
    old: Salvager,
    read: &'a mut dyn FnMut(u64) -> Option<Vec<u8>>,
    log: Log,
    queues: Queues,
    /// Whether each queue was exact, and how many of its delayed messages have not been found.
    expected: BTreeMap<QueueId, (bool, u64)>,
    /// The messages of each queue that are in its backlogs.
    deferred: BTreeMap<QueueId, u64>,
    lost_messages: BTreeMap<QueueId, u64>,
    losses: Vec<Loss>,
}

/// A queue that gets its entries back, in the order of their ids.
struct Refill {
    id: QueueId,
    queue: Box<Queue>,
    is_exact: bool,
    /// The last delivered entry of each FIFO. Those up to it count as returned.
    fronts: BTreeMap<FifoId, u64>,
    /// In a backlog: the address of the next entries is lost.
    lacks_address: bool,
}

impl Salvager {
    /// Write the new checkpoint at offset `end`. `read` returns the batch that holds an offset, and `unix_ms` is the time.
    pub fn finish(
        mut self,
        end: u64,
        unix_ms: i64,
        read: &mut dyn FnMut(u64) -> Option<Vec<u8>>,
    ) -> Salvaged {
        if self.last.is_none_or(|(_, last)| last != end) {
            self.note_gap();
        }
        let unknown = Header { stamp: Stamp { time: 0, wall_ms: unix_ms }, ..Header::default() };
        let header = self.last.map_or(unknown, |(header, _)| header);
        let (remains, log) = (take(&mut self.queues), Log::new(header, end, 0));
        let (queues, expected, deferred, lost_messages, losses) = Default::default();
        let mut new = Rebuild { old: self, read, log, queues, expected, deferred, lost_messages, losses };
        remains.into_iter().for_each(|(id, remains)| new.add_queue(id, remains));
        new.rewrite_timers();
        new.rewind_sources();
        new.check_transfers();
        new.check_mqtt();
        new.write_checkpoint();
        new.report()
    }
}

impl Rebuild<'_> {
    fn page<T: DeserializeOwned>(&mut self, offset: u64) -> Option<Vec<T>> {
        page_in(&format::first_batch(&(self.read)(offset)?).ok()?, offset)
    }

    fn end_step(&mut self) {
        if self.log.open_bytes() >= BATCH_BYTES {
            self.log.close(self.log.header.stamp);
        }
    }

    /// Count messages whose record is gone. If the state is not exact, the store may have finished and swept them.
    fn lose(&mut self, queue: QueueId, is_exact: bool, offset: u64, count: u64) {
        if is_exact || self.old.is_lost(offset) {
            self.old.mentioned.insert(offset);
            *self.lost_messages.entry(queue).or_default() += count;
        }
    }

    fn add_queue(&mut self, id: QueueId, mut remains: Remains) {
        let is_exact = remains.saved_at == Some(self.old.gaps);
        if (FIRST_FEED..FIRST_FEED + 2 * SOURCE_IDS).contains(&id.0) && remains.shell.source.is_none() {
            return;
        }
        if is_share(id) {
            let mut pages = remains.shell.fifos.iter().flat_map(|fifo| &fifo.pages);
            let is_whole = is_exact && pages.all(|page| self.old.present.contains(page.offset));
            self.expected.insert(id, (is_whole, remains.shell.delayed.count));
            self.queues.insert(id, remains.shell);
            return;
        }
        self.expected.insert(id, (is_exact, remains.shell.delayed.count));
        let (mut queue, shell) = (Box::<Queue>::default(), &mut remains.shell);
        (queue.source, queue.closed) = (shell.source.take(), shell.closed.take());
        (queue.timers_from, queue.pushed) = (shell.timers_from, shell.pushed + SKIPPED);
        let fronts = remains.front.keys().map(|id| (FifoId::of(*id), *id)).collect();
        let lacks_address = !is_exact && matches!(queue.source.as_deref(), Some(Source::Backlog(_)));
        let mut refill = Refill { id, queue, is_exact, fronts, lacks_address };
        for (entry, holder) in remains.front.into_values() {
            self.add_entry(
                &mut refill,
                Entry { redelivered: entry.redelivered || holder.is_some(), ..entry },
            );
        }
        let mut tail = remains.tail.into_values().peekable();
        for (offset, members) in remains.pages {
            let end = members.end();
            while let Some(entry) = tail.next_if(|entry| FifoId::of(entry.id) < FifoId::of(end - 1)) {
                self.add_entry(&mut refill, entry);
            }
            let remains = |id: &u64| members.contains(*id) && !remains.left.contains(*id);
            if let Some(page) = self.page::<Entry>(offset) {
                page.into_iter().filter(|it| remains(&it.id)).for_each(|it| self.add_entry(&mut refill, it));
            } else {
                let count = (end.saturating_sub(PAGE_SPAN as u64)..end).filter(remains).count() as u64;
                self.lose(refill.owner(), is_exact, offset, count);
                refill.lacks_address = refill.is_backlog();
            }
        }
        tail.for_each(|entry| self.add_entry(&mut refill, entry));
        self.queues.insert(id, refill.queue);
    }

    fn add_entry(&mut self, refill: &mut Refill, entry: Entry) {
        let (is_present, fifo) = (self.old.present.contains(entry.offset), FifoId::of(entry.id));
        if refill.is_backlog() && entry.priority != 0 {
            // After a gap, a later address may be missing as well.
            refill.lacks_address = !is_present || !refill.is_exact;
            if refill.lacks_address {
                return;
            }
        } else if !is_present || refill.lacks_address {
            return self.lose(refill.owner(), refill.is_exact || is_present, entry.offset, 1);
        } else if refill.is_backlog() {
            *self.deferred.entry(refill.owner()).or_default() += 1;
        }
        if refill.fronts.get(&fifo).is_some_and(|last| entry.id <= *last) {
            if !refill.queue.fifo_mut(fifo).returned.contains_key(&entry.id) {
                refill.queue.apply(&Change::Return(entry));
            }
            return;
        }
        let known = refill.queue.fifo_mut(fifo);
        if known.next_id.is_some_and(|next| entry.id < next) {
            return;
        }
        if known.tail.front().is_some_and(|first| entry.id - first.id >= PAGE_SPAN as u64) {
            let offset = self.log.add_record(format::encode(&known.tail));
            refill.queue.apply(&Change::Page(fifo, offset));
            self.end_step();
        }
        refill.queue.apply(&Change::Enqueue(entry));
    }

    /// Write the pending timers as new runs.
    fn rewrite_timers(&mut self) {
        let (heap, runs) = (take(&mut self.old.common.timers.heap), take(&mut self.old.common.timers.runs));
        for (next, run) in runs {
            let mut pages = VecDeque::new();
            for page in run.pages {
                let timers = self.page::<(TimerKey, Timer)>(page.offset).unwrap_or_default();
                self.add_timers(timers.into_iter().filter(|(key, _)| *key >= next), &mut pages);
            }
            self.add_run(pages);
        }
        let mut pages = VecDeque::new();
        self.add_timers(heap.into_iter(), &mut pages);
        self.add_run(pages);
    }

    fn add_run(&mut self, pages: VecDeque<TimerPage>) {
        if let Some(first) = pages.front().map(|page| page.first) {
            self.old.common.timers.runs.insert(first, Run { pages, loaded: Vec::new() });
        }
    }

    fn add_timers(
        &mut self,
        timers: impl Iterator<Item = (TimerKey, Timer)>,
        pages: &mut VecDeque<TimerPage>,
    ) {
        let timers: Vec<_> = timers.filter(|(key, timer)| self.keeps_timer(*key, timer)).collect();
        for page in timers.chunks(TIMERS_PER_PAGE) {
            pages
                .push_back(TimerPage { offset: self.log.add_record(format::encode(page)), first: page[0].0 });
            self.end_step();
        }
    }

    fn keeps_timer(&mut self, key: TimerKey, timer: &Timer) -> bool {
        if let Some(fired @ 1..) = self.old.fired.get_mut(&(timer.queue, timer.entry.offset)) {
            *fired -= 1;
            return false;
        }
        if !timer.is_pending(key, &self.queues) {
            return false;
        }
        let (is_exact, missing) = self.expected.entry(timer.queue).or_default();
        *missing = missing.saturating_sub(1);
        let is_exact = *is_exact && self.old.is_common_exact();
        if is_share(timer.queue) {
            return true;
        }
        let is_present = self.old.present.contains(timer.entry.offset);
        match self.queues.get_mut(&timer.queue).filter(|_| is_present) {
            Some(queue) => drop(queue.apply(&Change::Delay(timer.entry))),
            None => self.lose(timer.queue, is_exact, timer.entry.offset, 1),
        }
        is_present
    }

    /// Let share-partitions and feeds that lack something start again at their first unfinished offset. Their topics have the records.
    fn rewind_sources(&mut self) {
        let mut keys = BTreeMap::new();
        for (id, (is_exact, missing)) in take(&mut self.expected) {
            let Some(queue) = self.queues.get_mut(&id) else { continue };
            let is_whole = is_exact
                && missing == 0
                && self.old.is_common_exact()
                && !self.lost_messages.contains_key(&id);
            let key = queue.source.as_ref().map(|source| source.key());
            if !is_whole && let Some((rewound, loss)) = rewound(queue, self.old.common.timers.next_number) {
                *queue = rewound;
                self.lost_messages.remove(&id);
                self.losses.push(loss);
            } else if missing > 0 {
                *self.lost_messages.entry(id).or_default() += missing;
            }
            // The effect that dropped its predecessor is lost.
            if let Some(older) = key.and_then(|key| keys.insert(key, id)) {
                self.queues.remove(&older);
            }
        }
    }

    fn check_transfers(&mut self) {
        let (is_exact, mut all) = (self.old.is_common_exact(), take(&mut self.old.common.transfers));
        let (first_unused, mut repeats) = (all.total + SKIPPED, 0);
        all.total = first_unused;
        all.by_source = take(&mut self.deferred);
        for outbound in all.to.values_mut() {
            let (kept, lost): (VecDeque<_>, _) = take(&mut outbound.transfers)
                .into_iter()
                .partition(|it| self.old.present.contains(it.body.offset));
            lost.iter().for_each(|it| self.lose(it.source, is_exact, it.body.offset, 1));
            kept.iter().for_each(|it| *all.by_source.entry(it.source).or_default() += 1);
            // Their numbers no longer say which of them the receiver has.
            if !is_exact || !lost.is_empty() {
                (outbound.done, outbound.sealed, outbound.producer) = (first_unused, None, Vec::new());
                all.total += kept.len() as u64;
                repeats += kept.len() as u64;
            }
            outbound.transfers = kept;
        }
        all.to.retain(|_, outbound| !outbound.transfers.is_empty() || !outbound.producer.is_empty());
        self.losses.extend((repeats > 0).then_some(Loss::Repeats(repeats)));
        self.old.common.transfers = all;

        let pipes = &mut self.old.common.pipes;
        pipes.open.retain(|_, pipe| is_exact && matches!(pipe.sender, Sender::Store(_)));
        pipes.newest.0 += SKIPPED;
    }

    fn check_mqtt(&mut self) {
        let (is_exact, since) = (self.old.is_common_exact(), self.log.header.stamp.time);
        let (present, mqtt) = (&self.old.present, &mut self.old.common.mqtt);
        let mut clients = BTreeMap::new();
        for (id, session) in &mut mqtt.sessions {
            if session.will.take_if(|will| !present.contains(will.body.offset)).is_some() {
                self.losses.push(Loss::Will(session.client_id.clone()));
            }
            if session.owner().is_some() {
                session.presence = Presence::Offline { since };
            }
            // A new message with such a packet id would count as a repeat.
            session.received.retain(|_| is_exact);
            clients.insert(session.client_id.clone(), *id);
        }
        mqtt.sessions.retain(|id, session| clients.get(&session.client_id) == Some(id));
        let gone = mqtt.retained.extract_if(.., |_, it| !present.contains(it.body.offset));
        self.losses.extend(gone.map(|(topic, _)| Loss::Retained(topic)));
    }

    fn write_checkpoint(&mut self) {
        let stamp = self.log.header.stamp;
        self.log.close(stamp);
        let (begin, mqtt) = (self.log.end(), &self.old.common.mqtt);
        self.log.add_effect(&Effect::Begin(format::encode(&self.old.common)));
        let counters = (mqtt.epoch > 0)
            .then_some(MqttChange::Counters { epoch: mqtt.epoch + SKIPPED, stores: mqtt.stores });
        let sessions = mqtt.sessions.iter().map(|(id, it)| MqttChange::Session(*id, Some(it.clone())));
        let retained = mqtt.retained.iter().map(|(topic, it)| MqttChange::Retained(topic.clone(), Some(*it)));
        let mqtt =
            counters.into_iter().chain(sessions).chain(retained).map(|it| Effect::Mqtt(Cow::Owned(it)));
        for effect in
            mqtt.chain(self.queues.iter().map(|(id, queue)| Effect::Snapshot(*id, queue.snapshot())))
        {
            if self.log.open_bytes() >= BATCH_BYTES {
                self.log.close(stamp);
            }
            self.log.add_effect(&effect);
        }
        self.log.add_effect(&Effect::End);
        self.log.header.anchors = Anchors { replay_from: begin, live: None };
        // The next leader then looks for records that it no longer needs.
        self.log.header.garbage = self.log.header.log_bytes.max(1);
        self.log.close(stamp);
    }

    fn report(mut self) -> Salvaged {
        for (queue, count) in self.lost_messages.into_iter().filter(|(_, count)| *count > 0) {
            let client = self.old.common.mqtt.sessions.get(&queue).map(|it| it.client_id.clone());
            self.losses.push(Loss::Messages { queue, client, count });
        }
        for offsets in self.old.lost.iter().filter(|lost| lost.end > self.old.restored_from).cloned() {
            let unknown = offsets.end - offsets.start - self.old.mentioned.range_cardinality(offsets.clone());
            // The last record of a batch is no message.
            self.losses.push(Loss::Changes { offsets, messages_max: unknown.saturating_sub(1) });
        }
        Salvaged { batches: self.log.closed, losses: self.losses }
    }
}

impl Refill {
    fn is_backlog(&self) -> bool {
        matches!(self.queue.source.as_deref(), Some(Source::Backlog(_)))
    }

    /// The queue whose messages these are.
    fn owner(&self) -> QueueId {
        if let Some(Source::Backlog(backlog)) = self.queue.source.as_deref() {
            backlog.key.source
        } else {
            self.id
        }
    }
}

/// An empty share-partition or feed at the first unfinished offset of this one. Its timers are cancelled.
fn rewound(old: &mut Queue, timers_from: u64) -> Option<(Box<Queue>, Loss)> {
    let (key, mut queue) = (Box::new(old.source.as_ref()?.key()), Box::<Queue>::default());
    let (start, change, loss) = match old.source.as_deref()? {
        Source::Share(share) => {
            let change = SourceChange::Share(ShareChange::Configure(share.settings.clone()));
            (share.start(), change, Loss::Share(share.key.clone(), share.start()))
        }
        Source::Feed(feed) => {
            let start = feed.waiting.first().map_or(feed.cursor, |key| key.min(feed.cursor));
            (
                start,
                SourceChange::Feed(FeedChange::Targets(feed.targets.clone())),
                Loss::Feed(feed.key, start),
            )
        }
        Source::Backlog(_) => return None,
    };
    for change in [SourceChange::Create(key, start), change] {
        queue.apply(&Change::Source(change))?;
    }
    if let (Some(Source::Feed(new)), Some(Source::Feed(old))) =
        (queue.source.as_deref_mut(), old.source.as_deref_mut())
    {
        new.cancelled = take(&mut old.cancelled);
        new.cancelled.remove(0..start);
    }
    (queue.timers_from, queue.pushed) = (timers_from, old.pushed);
    Some((queue, loss))
}
