//! The invariants of each part of the logged state. Pages are not read, so sums over their entries are only bounded.

use std::collections::BTreeMap;

use queue_types::QueueId;

use super::consumers::{ConsumerKey, Consumers};
use super::entry::{Entry, FifoId, Totals};
use super::fifo::Fifo;
use super::mqtt::Mqtt;
use super::offsets::OffsetSet;
use super::pipes::Pipes;
use super::queue::{Open, Queue};
use super::share::Share;
use super::source::Source;
use super::timers::Timers;
use super::transfers::Transfers;
use super::{Common, Queues};
use crate::clock::NEVER;
use crate::invariant::{Checked, require, same};

impl Queue {
    pub(crate) fn check_invariants(&self) -> Checked {
        require(self.fifos.is_sorted_by(|a, b| a.id < b.id), "FIFOs are ordered by id")?;
        self.fifos.iter().try_for_each(Fifo::check_invariants)?;
        self.check_ready()?;
        for (&id, open) in &self.open {
            same("the key of an open entry", id, open.entry.id)?;
            let is_queued = self.fifo(FifoId::of(id)).is_some_and(|fifo| fifo.contains(id));
            require(!is_queued, "an open entry is in no FIFO")?;
        }
        same("the unacknowledged totals", self.unacked, totals(self.open.values().map(|open| &open.entry)))?;
        self.consumers.check_invariants(&self.open)?;
        if self.closed.is_some() {
            let is_empty = self.open.is_empty() && self.ready.count == 0 && self.consumers.count() == 0;
            require(is_empty, "a closed queue has no consumers and nothing to deliver")?;
        }
        match self.source.as_deref() {
            Some(Source::Share(share)) => share.check_invariants(&self.fifos),
            Some(Source::Feed(feed)) => {
                feed.waiting.check_invariants()?;
                feed.cancelled.check_invariants()
            }
            Some(Source::Backlog(_)) | None => Ok(()),
        }
    }

    fn check_ready(&self) -> Checked {
        let mut ready = Totals::default();
        let mut dead_letters = 0;
        let mut paged = 0;
        for fifo in self.ready_fifos() {
            ready.count += fifo.totals.count;
            ready.payload += fifo.totals.payload;
            ready.stored += fifo.totals.stored;
            dead_letters += fifo.unpaged().filter(|entry| entry.is_dead_letter).count() as u64;
            paged += fifo.paged_count();
        }
        same("the ready totals", self.ready, ready)?;
        let possible = dead_letters..=dead_letters + paged;
        require(possible.contains(&self.ready_dead_letters), "the ready dead letters are counted")
    }
}

impl Fifo {
    fn check_invariants(&self) -> Checked {
        let unpaged = totals(self.unpaged());
        same("the length of a FIFO", self.totals.count, unpaged.count + self.paged_count())?;
        if self.pages.is_empty() {
            same("the totals of a FIFO", self.totals, unpaged)?;
        }
        let covers = self.totals.payload >= unpaged.payload && self.totals.stored >= unpaged.stored;
        require(covers, "the totals of a FIFO cover its unpaged entries")?;
        require(self.returned.iter().all(|(id, entry)| *id == entry.id), "returned entries are keyed by id")?;
        require(self.pages.iter().all(|page| page.members.count() > 0), "no page is empty")?;

        let returned = self.returned.keys().map(|&id| id..id + 1);
        let pages = self.pages.iter().filter_map(|page| Some(page.members.lowest()?..page.members.end()));
        let tail = self.tail.iter().map(|entry| entry.id..entry.id + 1);
        let mut end = 0;
        for ids in returned.chain(pages).chain(tail) {
            same("the FIFO of an entry", self.id, FifoId::of(ids.start))?;
            require(ids.start >= end, "ids ascend through the returned entries, the pages and the tail")?;
            end = ids.end;
        }
        Ok(())
    }

    fn unpaged(&self) -> impl Iterator<Item = &Entry> {
        self.returned.values().chain(&self.tail)
    }

    fn paged_count(&self) -> u64 {
        self.pages.iter().map(|page| page.members.count() as u64).sum()
    }

    fn contains(&self, id: u64) -> bool {
        self.returned.contains_key(&id)
            || self.pages.get(self.page_from(id)).is_some_and(|page| page.members.contains(id))
            || self.tail.binary_search_by_key(&id, |entry| entry.id).is_ok()
    }
}

impl Consumers {
    fn check_invariants(&self, open: &BTreeMap<u64, Open>) -> Checked {
        require(self.keys().is_sorted_by(|a, b| a < b), "consumers are ordered by key")?;
        require(self.turns.iter().is_sorted_by(|a, b| a.0 >= b.0), "turns are ordered by priority")?;
        require(self.active.is_none_or(|key| self.contains(key)), "the active consumer is attached")?;
        let mut held = BTreeMap::<ConsumerKey, u32>::new();
        for open in open.values().filter(|open| open.number > 0) {
            let key = (open.pipe, open.consumer);
            *held.entry(key).or_default() += 1;
            let is_numbered = self.all.get(&key).is_none_or(|consumer| open.number <= consumer.delivered);
            require(is_numbered, "no open entry is newer than its consumer's last delivery")?;
        }
        for (key, consumer) in self.all.iter() {
            same("a consumer's unacknowledged count", consumer.unacked, held.get(key).copied().unwrap_or(0))?;
            require(!consumer.exclusive || self.count() == 1, "an exclusive consumer is alone")?;
            let is_listed = self.turns.iter().any(|turn| turn.1 == *key);
            require(is_listed || !consumer.has_turn, "a consumer that has a turn is in the list of turns")?;
        }
        Ok(())
    }
}

impl Share {
    fn check_invariants(&self, fifos: &[Fifo]) -> Checked {
        self.unfinished.check_invariants()?;
        require(
            self.unfinished.offsets.max() < Some(self.cursor),
            "unfinished offsets are below the cursor",
        )?;
        require(
            self.locks.iter().all(|(first, lock)| *first == lock.run.offset),
            "locks are keyed by offset",
        )?;
        let locked = self.locks.values().map(|lock| &lock.run);
        same("the locked records", self.locked_records, totals(locked.clone()).payload)?;
        same("the returned records", self.returned_records, totals(self.returned.values()).payload)?;

        // Runs below the log start are finished, and only wait to be dropped.
        let runs = locked.chain(self.returned.values()).chain(fifos.iter().flat_map(Fifo::unpaged));
        let mut runs = Vec::from_iter(runs.filter_map(|run| run.part(self.log_start..u64::MAX)));
        runs.sort_unstable_by_key(|run| run.offset);
        require(runs.is_sorted_by(|a, b| a.offsets().end <= b.offset), "a record is in only one run")?;
        let is_unfinished = |run: &Entry| run.offsets().all(|offset| self.unfinished.contains(offset));
        require(runs.iter().all(is_unfinished), "the records of a run are unfinished")
    }
}

impl OffsetSet {
    fn check_invariants(&self) -> Checked {
        same("the size of a set of offsets", self.count(), self.offsets.len())
    }
}

impl Common {
    pub(crate) fn check_invariants(&self, queues: &Queues, window_bytes: u64) -> Checked {
        self.pipes.check_invariants(window_bytes)?;
        self.timers.check_invariants(queues)?;
        self.transfers.check_invariants(queues)?;
        self.mqtt.check_invariants()
    }
}

impl Pipes {
    fn check_invariants(&self, window_bytes: u64) -> Checked {
        for (&id, pipe) in &self.open {
            let session = &pipe.session;
            require(id <= self.newest, "no pipe is newer than the newest")?;
            same("the pipe of a sender", Some(id), self.of(pipe.sender))?;
            require(pipe.last.max(session.seen) <= session.applied, "logged and seen commands are applied")?;
            let numbers = pipe.notes.iter().chain(&session.unlogged).map(|note| note.0);
            require(numbers.chain([session.applied]).is_sorted(), "notes ascend, up to the last command")?;
            let unsent = session.windows.unsent.values().map(|&bytes| bytes.min(window_bytes)).sum();
            same("the total of a pipe's windows", session.windows.total, unsent)?;
        }
        Ok(())
    }
}

impl Timers {
    fn check_invariants(&self, queues: &Queues) -> Checked {
        let mut keys = self.heap.keys().chain(self.runs.keys());
        require(keys.all(|key| key.number < self.next_number), "timers are numbered below the next number")?;
        for (next, run) in &self.runs {
            require(run.pages.iter().is_sorted_by(|a, b| a.first < b.first), "the pages of a run ascend")?;
            let is_in_first_page = run.pages.front().is_some_and(|page| page.first <= *next)
                && run.pages.get(1).is_none_or(|page| *next < page.first);
            require(is_in_first_page, "the next timer of a run is in its first page")?;
        }
        let mut pending = BTreeMap::<QueueId, Totals>::new();
        for (_, timer) in self.heap.iter().filter(|(key, timer)| timer.is_pending(**key, queues)) {
            pending.entry(timer.queue).or_default().add(&timer.entry);
        }
        for (id, queue) in queues {
            let in_heap = pending.get(id).copied().unwrap_or_default();
            if self.runs.is_empty() {
                same("the delayed totals", queue.delayed, in_heap)?;
            }
            require(queue.delayed.count >= in_heap.count, "a queue counts its pending timers")?;
        }
        Ok(())
    }
}

impl Transfers {
    fn check_invariants(&self, queues: &Queues) -> Checked {
        // The least and the most that each source can have. Some entries of a backlog are addresses, which do not count.
        let mut bounds = BTreeMap::<QueueId, (u64, u64)>::new();
        for outbound in self.to.values() {
            let length = outbound.transfers.len();
            require(outbound.done + length as u64 <= self.total, "transfers are numbered up to the total")?;
            require(outbound.progress.sent <= length, "only existing transfers are in flight")?;
            require(
                outbound.sealed.is_none_or(|count| count <= length),
                "only existing transfers are sealed",
            )?;
            for transfer in &outbound.transfers {
                let (least, most) = bounds.entry(transfer.source).or_default();
                *least += 1;
                *most += 1;
            }
        }
        for queue in queues.values() {
            if let Some(Source::Backlog(backlog)) = queue.source.as_deref() {
                bounds.entry(backlog.key.source).or_default().1 += queue.length(FifoId::OUTBOX);
            }
        }
        let is_counted = |source| {
            let (least, most) = bounds.get(source).copied().unwrap_or_default();
            (least..=most).contains(self.by_source.get(source).unwrap_or(&0))
        };
        require(bounds.keys().chain(self.by_source.keys()).all(is_counted), "transfers are counted by source")
    }
}

impl Mqtt {
    fn check_invariants(&self) -> Checked {
        let indexes = &self.indexes;
        let mut deadlines = 0;
        for (id, session) in &self.sessions {
            same("the session of a client id", indexes.by_client.get(&session.client_id), Some(id))?;
            require(session.received.is_sorted_by(|a, b| a < b), "received packet ids ascend")?;
            if session.deadline() != NEVER {
                require(indexes.deadlines.contains(&(session.deadline(), *id)), "deadlines are indexed")?;
                deadlines += 1;
            }
        }
        let sessions = self.sessions.values();
        let online = sessions.clone().filter(|session| session.owner().is_some()).count();
        same("the client ids", indexes.by_client.len(), self.sessions.len())?;
        same("the deadlines of sessions", indexes.deadlines.len(), deadlines)?;
        same("the online sessions", indexes.online, online as u64)?;
        same("the memory of sessions", indexes.session_memory, sessions.map(|it| it.memory()).sum())?;

        let wills = self.sessions.values().filter_map(|it| Some(it.will?.body.stored()));
        same("the wills", (indexes.wills, indexes.will_bytes), (wills.clone().count() as u64, wills.sum()))?;
        let retained_bytes = self.retained.values().map(|it| it.body.stored()).sum();
        same("the bytes of retained messages", indexes.retained_bytes, retained_bytes)?;

        let expiring = self.retained.values().filter(|it| it.expiry.get() != NEVER).count();
        same("the expiries of retained messages", indexes.expiries.len(), expiring)?;
        for (at, topic) in &indexes.expiries {
            same(
                "the expiry of a retained message",
                Some(*at),
                self.retained.get(topic).map(|it| it.expiry.get()),
            )?;
        }
        Ok(())
    }
}

fn totals<'a>(entries: impl Iterator<Item = &'a Entry>) -> Totals {
    let mut totals = Totals::default();
    entries.for_each(|entry| totals.add(entry));
    totals
}
