//! An owner's task: it opens the share-partition, reports its progress to the coordinator, and ends after the last session.

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join3, select};
use model::{LeaderEpoch, Offset};
use queue_types::{ShareCommand, ShareEpochs, ShareOpen, ShareStatus, TopicOutcome};
use replication::link::ShareState;
use runtime::{Clock, Effects};

use super::ledger::Ledger;
use super::owner::{Owner, Owners};
use super::runs::import;
use super::{command, partition_key, signed, topic_outcome, unsigned};
use crate::coordination::shares::StoreMark;
use crate::partitions::brokers::PATIENCE;
use crate::queues::sharer::write_state;
use crate::queues::{losses, topology};
use crate::replicas::{Partition, PartitionError};

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps a failure from being retried at full speed.
const FAILURE_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a store had no memory for a new share-partition.
const MEMORY_RETRY: Duration = Duration::from_secs(1);

/// The last write to the coordinator.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Checkpoint {
    sequence: u64,
    /// The value of `SharePartition::entries` before the last successful write.
    entries: u64,
    /// The start offset and the finished offsets in that write.
    progress: Option<(u64, u64)>,
}

/// Keeps an owner in its shard's list.
pub(super) struct Listed<E: Effects>(Rc<Owner<E>>, Rc<Owners<E>>);

impl<E: Effects> Listed<E> {
    pub(super) fn new(owner: Rc<Owner<E>>) -> Self {
        let all = owner.shard.extension(|| Owners(RefCell::default()));
        all.0.borrow_mut().insert(owner.shared.holder, Rc::clone(&owner));
        Self(owner, all)
    }

    pub(super) async fn run(self, state: ShareState) {
        let owner = &*self.0;
        let serving = async {
            if Box::pin(owner.open(state)).await.is_none() {
                return owner.shard.effects.clock().sleep(FAILURE_PAUSE).await;
            }
            let timers = join(owner.send_lingering(), owner.drop_recent_reads());
            let background = join3(owner.follow_log(), owner.write_dead_letters(), timers);
            select(pin!(owner.receive()), pin!(background)).await;
        };
        select(pin!(serving), pin!(owner.supervise())).await;
        owner.end();
        let name = (Arc::clone(&owner.key.group), partition_key(&owner.key));
        owner.shard.coordinators.shares.prune(&name);
    }
}

impl<E: Effects> Drop for Listed<E> {
    fn drop(&mut self) {
        self.1.0.borrow_mut().remove(&self.0.shared.holder);
    }
}

impl<E: Effects> Owner<E> {
    async fn open(&self, state: ShareState) -> Option<()> {
        topology::current(&self.shard).await.ok()?;
        self.client.watch(self.store);
        let call =
            async |asked| topic_outcome(self.client.call(self.store, command(&self.key, asked)).await.ok()?);
        let known = match call(ShareCommand::Describe).await? {
            TopicOutcome::Share(status, _) => Some(status),
            _ => None,
        };
        let stored = known.map_or(0, |it| it.epochs.state);
        let ((mark, window), leader) = (StoreMark::split(&state.deliveries), self.shared.leader_epoch.0);
        // The leader epoch puts a new state epoch above any that a former leader may still be sending.
        let seconds = u32::try_from(self.shard.effects.clock().unix_ms() / 1_000).unwrap_or(0);
        let epoch = (u64::from(leader.max(0).cast_unsigned()) << 32 | u64::from(seconds)).max(stored + 1);
        let mark = mark.filter(|it| it.epoch >= stored.max(1)).unwrap_or(StoreMark { epoch, finished: 0 });
        // The coordinator keeps the window until the store has committed it.
        self.write(ShareState { start: state.start, deliveries: mark.join(window) }, None).await?;
        let lost_from = match known.filter(|_| mark.epoch == stored) {
            Some(status) => lost_from(&*self.partition()?, &status).ok()?,
            None => None,
        };
        let mut has_warned = false;
        let ledger = loop {
            self.refresh();
            let settings = self.options.borrow().settings.clone();
            let log_end = known_end(&*self.partition().filter(|_| !self.shared.is_fenced.get())?);
            let open = ShareOpen {
                client: self.client.id(),
                epochs: ShareEpochs { state: mark.epoch, leader },
                settings: settings.clone(),
                initial: import(unsigned(state.start), window),
                log_end: lost_from.or(log_end).map_or(u64::MAX, unsigned),
            };
            match call(ShareCommand::Open(open)).await? {
                TopicOutcome::Share(status, _) => break Ledger::new(status, settings.max_locks),
                // A new owner for each attempt would write to the coordinator and delay the other partitions of each fetch.
                TopicOutcome::Unknown if Rc::strong_count(&self.shared) > 1 => {}
                _ => return None,
            }
            if !has_warned && self.shard.failure_lines.next(self.now()).is_some() {
                has_warned = true;
                tracing::warn!(group = ?self.key.group, "a share group cannot start on a partition: queue memory limit reached; delete unused share groups or raise millrace.queue.memory.per.shard.bytes");
            }
            self.shard.effects.clock().sleep(MEMORY_RETRY).await;
        };
        if let Some(offset) = lost_from {
            let effect = format!("share group {:?} continues at offset {offset} or earlier", self.key.group);
            losses::report(&self.shard, &self.partition()?.name, &effect);
        }
        self.ledger.replace(ledger);
        self.backlog_end.set(self.readable_end(&*self.partition()?));
        self.is_open.set(true);
        self.changed.notify_all();
        self.shared.waiters.wake();
        Some(())
    }

    /// Wait until records may be taken. After a session has entered, the coordinator first confirms that the group was not reset.
    pub(crate) async fn ready(&self) -> Option<()> {
        while !self.is_open.get() && !self.shared.is_fenced.get() {
            self.shard
                .effects
                .clock()
                .finish_by(self.started + PATIENCE, pin!(self.changed.notified()))
                .await?;
        }
        if self.checkpoint.get().entries < self.shared.entries.get() {
            Box::pin(self.save_progress()).await?;
        }
        self.refresh();
        (!self.shared.is_fenced.get() && !self.is_stalled()).then_some(())
    }

    /// Returns when the owner should end.
    async fn supervise(&self) {
        let clock = self.shard.effects.clock();
        loop {
            clock.finish_by(self.now() + CHECKPOINT_INTERVAL, pin!(self.left.notified())).await;
            if self.shared.is_fenced.get() || self.partition().is_none() {
                return;
            }
            if self.is_open.get() {
                self.refresh();
                if !self.is_saved() {
                    Box::pin(self.save_progress()).await;
                }
            }
            // An owner that waits for its store stays, so that new sessions do not queue further commands.
            let has_letters = self.ledger.borrow().status.work.has_dead;
            let is_done = self.is_open.get() && self.is_idle() && self.is_saved() && !has_letters;
            if Rc::strong_count(&self.shared) == 1 && (is_done || self.shard.stopping()) {
                return;
            }
        }
    }

    fn progress(&self) -> (u64, u64) {
        let status = self.ledger.borrow().status;
        (status.start, status.cursor.saturating_sub(status.start).saturating_sub(status.unfinished))
    }

    fn is_saved(&self) -> bool {
        let last = self.checkpoint.get();
        last.entries == self.shared.entries.get() && last.progress == Some(self.progress())
    }

    /// Store the start offset with the coordinator, for lag metrics. The coordinator fences the owner if the group was reset.
    pub(super) async fn save_progress(&self) -> Option<()> {
        let (clock, entries, sequence) =
            (self.shard.effects.clock(), self.shared.entries.get(), self.shared.stored.get());
        let _turn = clock.finish_by(self.now() + PATIENCE, pin!(self.shared.writing.acquire(1))).await?;
        if !self.is_open.get() || self.shared.is_fenced.get() {
            return None;
        }
        if self.shared.stored.get() > sequence && self.checkpoint.get().entries >= entries {
            return Some(());
        }
        let (start, finished) = self.progress();
        let mark = StoreMark { epoch: self.ledger.borrow().status.epochs.state, finished };
        self.write(ShareState { start: signed(start), deliveries: mark.join("") }, Some((start, finished)))
            .await
    }

    async fn write(&self, state: ShareState, progress: Option<(u64, u64)>) -> Option<()> {
        let (sequence, entries) = (self.checkpoint.get().sequence + 1, self.shared.entries.get());
        self.checkpoint.update(|last| Checkpoint { sequence, ..last });
        let name = (&*self.key.group, partition_key(&self.key));
        write_state(&self.shard, name, &self.shared, (sequence, state)).await.ok()?;
        self.checkpoint.set(Checkpoint { sequence, entries, progress });
        Some(())
    }
}

/// The end of the log, unless damage hides it.
fn known_end<E: Effects>(partition: &Partition<E>) -> Option<Offset> {
    partition.check_end_known().ok().map(|()| partition.log.log_end_offset())
}

/// The first offset that the store's last owner has fed, and that the log has lost since. The store starts again from there.
///
/// Damage is no loss. If it hides what an unclean election has lost, this fails until the log is repaired.
fn lost_from<E: Effects>(
    partition: &Partition<E>,
    status: &ShareStatus,
) -> Result<Option<Offset>, PartitionError> {
    let epoch = LeaderEpoch(status.epochs.leader);
    let end = losses::end_of_epoch(partition, epoch);
    if epoch >= partition.leader_epoch() || unsigned(end) >= status.cursor {
        return Ok(None);
    }
    if !losses::is_hidden(partition, end) {
        return Ok(Some(end));
    }
    if Some(epoch) <= losses::epoch_before_loss(partition) {
        partition.check_end_known()?;
    }
    Ok(None)
}
