//! The commands of share-partitions, their fencing, and the events for their owners.

mod dead;
mod intake;
mod settle;
mod take;

use std::ops::Bound::{Excluded, Included, Unbounded};

use queue_types::{
    Catalog, FromStore, PipeId, QueueId, ShareCommand, ShareEpochs, ShareEvent, ShareKey, ShareOp, ShareOpen,
    ShareReply, ShareSettings, ShareStatus, ShareWork, TopicOutcome, TopicPartition, Verdict,
};

use super::Store;
use super::context::Pressure;
use super::visit::Visit;
use crate::mutant::{Mutant, planted};
use crate::state::entry::FifoId;
use crate::state::queue::{Change, Queue};
use crate::state::share::{Owner, Share, ShareChange};
use crate::state::source::{FIRST_SHARE, Source, SourceChange, SourceKey};

/// The share-partitions in one listing.
const LISTED_MAX: usize = 256;
/// A full store still opens share-partitions while they take less than this fraction of its budget, so that queues cannot lock them out.
const RESERVE_SHARE: usize = 4;
const IS_SHARE: &str = "the id of a share-partition leads to one";

impl Store {
    pub(super) fn run_share_command(
        &mut self,
        pipe: PipeId,
        key: &SourceKey,
        command: &ShareCommand,
        catalog: &dyn Catalog,
    ) -> Option<TopicOutcome> {
        match command {
            ShareCommand::Open(open) => self.open_share(pipe, key, open, catalog),
            ShareCommand::Step(epochs, ops) => self.use_source(key, catalog)?.step(pipe, *epochs, ops),
            ShareCommand::Describe => {
                Some(TopicOutcome::Share(self.use_source(key, catalog)?.share_status(), Vec::new()))
            }
            ShareCommand::Redrive(offsets) => {
                Some(TopicOutcome::Count(self.use_source(key, catalog)?.offer_again(offsets)))
            }
            ShareCommand::Remove(state_epoch) => {
                let status = self.use_source(key, catalog)?.share_status();
                if status.epochs.state > *state_epoch {
                    return Some(TopicOutcome::Count(0));
                }
                self.drop_source(key);
                Some(TopicOutcome::Count(status.unfinished))
            }
        }
    }

    fn open_share(
        &mut self,
        pipe: PipeId,
        key: &SourceKey,
        open: &ShareOpen,
        catalog: &dyn Catalog,
    ) -> Option<TopicOutcome> {
        let owner = Owner { epochs: open.epochs, pipe, client: open.client };
        let known = self.use_source(key, catalog).map(|it| (it.share().owner, it.share_status()));
        let is_new = known.is_none_or(|(old, _)| old.epochs.state < open.epochs.state);
        let has_reserve = self.cx.share_memory < self.cx.config.memory_bytes / RESERVE_SHARE;
        match known {
            Some((old, _)) if old.epochs > open.epochs && !planted(Mutant::ObeysOldShareLeader) => {
                return Some(TopicOutcome::Fenced(old.epochs));
            }
            None if self.cx.pressure == Pressure::Full && !has_reserve => return None,
            _ if is_new && !intake::is_in_order(&open.initial) => return None,
            _ if is_new => self.create_source(key, open.initial.from),
            // The log has lost records, and other records will get their offsets.
            Some((old, status))
                if (old.epochs, old.pipe) != (open.epochs, pipe) && open.log_end < status.cursor =>
            {
                self.create_source(key, status.start.min(open.log_end));
            }
            _ => {}
        }
        let mut visit = self.use_source(key, catalog)?;
        visit.configure(&open.settings);
        if visit.share().owner != owner {
            visit.change_share(ShareChange::Own(owner));
            visit.drop_locks();
        }
        if is_new {
            visit.add_runs(&open.initial);
            visit.account_memory();
        }
        Some(visit.answer_owner(Vec::new()))
    }

    /// The next few hundred share-partitions, in the order of their keys. Their newest changes may not be committed.
    #[must_use]
    pub fn shares(&self, after: Option<&ShareKey>) -> Vec<(ShareKey, ShareStatus)> {
        let lowest = || Included(ShareKey { group: "".into(), partition: TopicPartition::default() });
        let from = after.cloned().map_or_else(lowest, Excluded).map(SourceKey::Share);
        let describe = |id: &QueueId| {
            let queue = self.queues.get(id)?;
            let Source::Share(share) = queue.source.as_deref()? else { return None };
            Some((share.key.clone(), status_of(queue, share, self.cx.unconfirmed_transfers(*id))))
        };
        self.sources
            .ids
            .range((from, Unbounded))
            .take(LISTED_MAX)
            .filter_map(|(_, id)| describe(id))
            .collect()
    }

    /// Repeat the events that the previous link of a pipe may have lost.
    pub(super) fn resume_shares(&mut self, pipe: PipeId) {
        for (&id, queue) in self.queues.range_mut(QueueId(FIRST_SHARE)..) {
            if let Some(Source::Share(share)) = queue.source.as_deref_mut()
                && share.owner.pipe == pipe
                && !planted(Mutant::LosesShareEvent)
            {
                share.reported = ShareWork::default();
                self.cx.schedule(id, queue);
            }
        }
    }
}

impl Visit<'_> {
    fn share(&self) -> &Share {
        let Some(Source::Share(share)) = self.queue.source.as_deref() else { unreachable!("{IS_SHARE}") };
        share
    }

    fn share_mut(&mut self) -> &mut Share {
        let Some(Source::Share(share)) = self.queue.source.as_deref_mut() else { unreachable!("{IS_SHARE}") };
        share
    }

    fn change_share(&mut self, change: ShareChange) {
        self.change(&Change::Source(SourceChange::Share(change)));
    }

    fn configure(&mut self, settings: &ShareSettings) {
        if self.share().settings != *settings {
            self.change_share(ShareChange::Configure(settings.clone()));
        }
    }

    fn step(&mut self, pipe: PipeId, epochs: ShareEpochs, ops: &[ShareOp]) -> Option<TopicOutcome> {
        let owner = self.share().owner;
        if (owner.epochs, owner.pipe) != (epochs, pipe) && !planted(Mutant::ObeysOldShareLeader) {
            return (owner.epochs > epochs).then_some(TopicOutcome::Fenced(owner.epochs));
        }
        let replies = ops.iter().map(|op| self.run_op(op)).collect();
        Some(self.answer_owner(replies))
    }

    fn run_op(&mut self, op: &ShareOp) -> ShareReply {
        match *op {
            ShareOp::Configure(ref settings) => self.configure(settings),
            ShareOp::Trim(log_start) => self.move_log_start(log_start),
            ShareOp::Feed(ref feed) => return self.feed_runs(feed),
            ShareOp::FeedLocked { member, ref feed } => return self.feed_locked(member, feed),
            ShareOp::Settle { member, ref ranges } => return self.settle_ranges(member, ranges),
            ShareOp::SettleAll { member, verdict } => {
                self.settle_where(verdict, &|lock| lock.member == member)
            }
            ShareOp::Take(take) => return ShareReply::Taken(self.take_runs(take)),
            ShareOp::ListDead(limit) => return ShareReply::Dead(self.list_dead(limit)),
            ShareOp::DeadLetters(ref letters) => return self.send_dead_letters(letters),
        }
        ShareReply::Done
    }

    fn answer_owner(&mut self, replies: Vec<ShareReply>) -> TopicOutcome {
        self.share_mut().reported = ShareWork { can_take: self.can_take(), has_dead: self.has_dead() };
        TopicOutcome::Share(self.share_status(), replies)
    }

    fn share_status(&self) -> ShareStatus {
        status_of(self.queue, self.share(), self.cx.unconfirmed_transfers(self.id))
    }

    /// End the locks of an owner that is gone. Its failure is not the fault of the records.
    fn drop_locks(&mut self) {
        let verdict = if planted(Mutant::CountsLostLocks) { Verdict::Release } else { Verdict::Unseen };
        self.settle_where(verdict, &|_| true);
    }

    /// Do the background work, and tell the owner if there is something new for it.
    pub(super) fn run_share(&mut self) {
        let Owner { pipe, client, .. } = self.share().owner;
        let is_connected = self.cx.common.pipes.open.get(&pipe).map(|pipe| pipe.session.is_connected);
        if is_connected.is_none() {
            self.drop_locks();
        }
        // Until the owner resumes or is fenced, it is not known whether a timeout is the fault of a consumer.
        if is_connected != Some(false) {
            self.check_deadlines();
        }
        self.expire();
        self.drop_unwanted_dead();
        if is_connected == Some(true) {
            let known = self.share().reported;
            let work = ShareWork {
                can_take: known.can_take || self.can_take(),
                has_dead: known.has_dead || self.has_dead(),
            };
            if work != known {
                self.share_mut().reported = work;
                let event = ShareEvent { client, key: self.share().key.clone(), work };
                self.cx.session(pipe).send(FromStore::Share(Box::new(event)));
            }
        }
    }
}

fn status_of(queue: &Queue, share: &Share, sending: u64) -> ShareStatus {
    ShareStatus {
        epochs: share.owner.epochs,
        start: share.start(),
        cursor: share.cursor,
        unfinished: share.unfinished.count(),
        ready: queue.ready.payload + share.returned_records,
        delayed: queue.delayed.payload,
        locked: share.locked_records,
        dead: queue.fifo(FifoId::OUTBOX).map_or(0, |it| it.totals.payload) + sending,
        work: share.reported,
    }
}
