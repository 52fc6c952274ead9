//! Dead records wait in the outbox until the owner has built their dead letters. One step then finishes a record and logs its transfer.

use std::task::Poll;

use queue_types::{DeathReason, Message, ShareRecords, ShareReply};
use smallvec::SmallVec;

use super::take::Place;
use crate::mutant::{Mutant, planted};
use crate::state::entry::{Entry, FifoId};
use crate::state::offsets::span;
use crate::state::share::ShareChange;
use crate::state::transfers::Destination;
use crate::store::visit::Visit;

impl Visit<'_> {
    pub(in crate::store) fn mark_dead(&mut self, run: Entry, reason: DeathReason) {
        let Some(run) = self.still_in_log(&run) else { return };
        if self.share().settings.dead_letter_topic.is_some() {
            self.push(FifoId::OUTBOX, Entry { death: Some(reason), ..run });
        } else {
            self.change_share(ShareChange::Finish(run.offset, run.payload));
        }
    }

    fn dead_letter_topic(&self) -> Option<Destination> {
        self.share().settings.dead_letter_topic.clone().map(Destination::Topic)
    }

    /// `None` also while its page is read.
    fn first_dead(&mut self) -> Option<Entry> {
        match (self.queue.length(FifoId::OUTBOX) > 0).then(|| self.head(FifoId::OUTBOX))? {
            Poll::Ready(run) => Some(run),
            Poll::Pending => None,
        }
    }

    pub(super) fn has_dead(&mut self) -> bool {
        let Some(to) = self.first_dead().and_then(|_| self.dead_letter_topic()) else { return false };
        let must_wait = self.cx.is_busy(&to) || self.cx.is_disk_full();
        if must_wait {
            self.cx.stalled.insert(self.id);
        }
        !must_wait
    }

    pub(super) fn list_dead(&mut self, mut limit: u32) -> Vec<(ShareRecords, DeathReason)> {
        if !self.has_dead() {
            return Vec::new();
        }
        let outbox = self.queue.fifo_mut(FifoId::OUTBOX);
        let Poll::Ready(runs) = outbox.entries_from(0, &mut self.cx.log, Some(self.id)) else {
            return Vec::new();
        };
        let within_limit = |run: &Entry| {
            let part = run.part(span(run.offset, limit))?;
            limit -= part.payload;
            Some((part.records(), run.death?))
        };
        runs.iter().map_while(within_limit).collect()
    }

    pub(super) fn send_dead_letters(&mut self, mut letters: &[(u64, Option<Message>)]) -> ShareReply {
        while !letters.is_empty() {
            let Some((run, to)) = self.first_dead().zip(self.dead_letter_topic()) else {
                return ShareReply::Refused;
            };
            let is_next = |offset: u64, named: u64| offset == named || planted(Mutant::RepeatsDeadLetter);
            let count =
                run.offsets().zip(letters).take_while(|(offset, letter)| is_next(*offset, letter.0)).count();
            let Some(part) = run.part(0..run.offset + count as u64) else { return ShareReply::Refused };
            self.remove_below(part.offsets().end, run, Place::Fifo);
            self.change_share(ShareChange::Finish(part.offset, part.payload));
            for message in letters[..count].iter().filter_map(|(_, message)| message.as_ref()) {
                let body = self.cx.log.add_body(message);
                self.cx.add_transfer(self.id, to.clone(), body, SmallVec::new(), 0);
            }
            self.cx.work += count;
            letters = &letters[count..];
        }
        ShareReply::Done
    }

    /// Finish the dead records that were waiting when the group lost its dead-letter topic.
    pub(super) fn drop_unwanted_dead(&mut self) {
        if self.share().settings.dead_letter_topic.is_some() {
            return;
        }
        for _ in 0..self.cx.config.work_per_queue() {
            let Some(run) = self.first_dead() else { return };
            self.remove_below(u64::MAX, run, Place::Fifo);
            self.change_share(ShareChange::Finish(run.offset, run.payload));
        }
        self.continue_later();
    }
}
