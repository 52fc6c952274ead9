//! The leader's handle on a share-partition in a store. Requests send their operations through it without waiting for each other.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::ErrorCode;
use queue_types::{
    FromStore, ShareCommand, ShareKey, ShareOp, ShareRecords, ShareReply, ShareSettings, StoreId,
    TopicOutcome, Verdict,
};
use replication::lane::PartitionKey;
use replication::link::ShareState;
use runtime::sync::{Notify, Semaphore, oneshot};
use runtime::{Clock, Effects, Monotonic};

use super::ledger::Ledger;
use super::lifecycle::Checkpoint;
use super::recent::RecentReads;
use super::selection::{contradicts, redelivers, verdicts};
use super::{command, partition_key, share_key, store_of, topic_outcome};
use crate::config::delivery::has_queue_headers;
use crate::coordination::shares::{Acknowledgement, Acquirer, SharePartition};
use crate::metadata::MetadataImage;
use crate::partitions::brokers::PATIENCE;
use crate::queues::gateway::{Client, Event};
use crate::queues::sharer::{Sharer, led};
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// Longer than the failover of a store.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a store has refused a feed.
const FEED_PAUSE: Duration = Duration::from_millis(100);

/// The owners of a shard, by [`SharePartition::holder`].
pub(super) struct Owners<E: Effects>(pub(super) RefCell<BTreeMap<u64, Rc<Owner<E>>>>);

pub(crate) struct Owner<E: Effects> {
    pub(super) shard: Rc<ShardServices<E>>,
    pub(crate) shared: Rc<SharePartition>,
    pub(super) key: ShareKey,
    pub(super) store: StoreId,
    pub(super) client: Client<E>,
    pub(super) started: Monotonic,
    pub(super) is_open: Cell<bool>,
    pub(super) ledger: RefCell<Ledger>,
    pub(super) options: RefCell<Options>,
    pub(super) checkpoint: Cell<Checkpoint>,
    /// Signals each answer, event and change of the options.
    pub(super) changed: Notify,
    /// Signals that a session has left.
    pub(super) left: Notify,
    /// One read for a feed at a time.
    pub(super) feeding: Semaphore,
    pub(super) recent: RefCell<RecentReads>,
    pub(super) has_recent: Notify,
    pub(super) feeds_from: Cell<Monotonic>,
    /// Where headers apply, nothing is taken before the store knows the priorities up to this offset.
    pub(super) backlog_end: Cell<u64>,
    /// Feeding has stopped until the store's next answer.
    pub(super) is_catching_up: Cell<bool>,
    /// At this time no other leader had delivered a record from the cursor on: there was none, or the store obeyed this owner afterwards.
    pub(super) current_at: Cell<Monotonic>,
    /// Operations that the ledger has and that wait to be sent, each with its time. The limit on locks bounds them.
    deferred: RefCell<Vec<(Monotonic, ShareOp)>>,
    pub(super) has_deferred: Notify,
    unanswered: RefCell<VecDeque<Unanswered>>,
    timed_out: RefCell<BTreeMap<Acquirer, Settlement>>,
}

struct Unanswered {
    sent: Monotonic,
    taker: Option<u64>,
    /// `None` for a deferred operation.
    reply: Option<oneshot::Sender<ShareReply>>,
}

/// Acknowledgements that were sent to the store.
struct Settlement {
    ranges: Vec<(Range<u64>, Verdict)>,
    reply: oneshot::Receiver<ShareReply>,
}

/// The settings of the group and the topic in one metadata image.
#[derive(Default)]
pub(super) struct Options {
    image: Weak<MetadataImage>,
    pub(super) settings: ShareSettings,
    pub(super) committed_only: bool,
    pub(super) has_headers: bool,
}

impl<E: Effects> Owner<E> {
    pub(crate) fn find(shard: &ShardServices<E>, shared: &SharePartition) -> Option<Rc<Self>> {
        shard.existing_extension::<Owners<E>>()?.0.borrow().get(&shared.holder).cloned()
    }

    /// Open the share-partition in the background. `state` is what `shared` has taken over from the coordinator.
    pub(crate) fn start(
        shard: &Rc<ShardServices<E>>,
        (group, key): (&str, PartitionKey),
        shared: &Rc<SharePartition>,
        state: ShareState,
    ) -> Option<()> {
        let key = share_key(group, key);
        let owner = Rc::new(Self {
            store: store_of(&shard.image(), &key).filter(|_| !shard.stopping())?,
            shard: Rc::clone(shard),
            shared: Rc::clone(shared),
            key,
            client: Client::new(shard),
            started: shard.effects.clock().now(),
            is_open: Cell::new(false),
            ledger: RefCell::default(),
            options: RefCell::default(),
            checkpoint: Cell::default(),
            changed: Notify::new(),
            left: Notify::new(),
            feeding: Semaphore::new(1),
            recent: RefCell::default(),
            has_recent: Notify::new(),
            feeds_from: Cell::new(Monotonic(0)),
            backlog_end: Cell::new(0),
            is_catching_up: Cell::new(false),
            current_at: Cell::new(Monotonic(0)),
            deferred: RefCell::default(),
            has_deferred: Notify::new(),
            unanswered: RefCell::default(),
            timed_out: RefCell::default(),
        });
        shard.effects.spawn(super::lifecycle::Listed::new(owner).run(state));
        Some(())
    }

    pub(super) fn now(&self) -> Monotonic {
        self.shard.effects.clock().now()
    }

    /// The partition, while this broker leads it in the owner's epoch.
    pub(super) fn partition(&self) -> Option<Rc<Partition<E>>> {
        led(&self.shard, partition_key(&self.key))
            .ok()
            .filter(|it| it.leader_epoch() == self.shared.leader_epoch)
    }

    /// Apply changes of the metadata.
    pub(super) fn refresh(&self) {
        let image = self.shard.image();
        if std::ptr::eq(self.options.borrow().image.as_ptr(), Arc::as_ptr(&image)) {
            return;
        }
        let (config, sharer) = (self.shard.config(), Sharer::new(&self.shard, Acquirer(0), &self.key.group));
        let group = image.group_settings(&config, &self.key.group);
        let (backoff_ms, backoff_max_ms) = group.retry_backoff_ms();
        let settings = ShareSettings {
            lock_ms: sharer.lock_ms.into(),
            max_locks: sharer.limits.in_flight,
            delivery_limit: sharer.limits.count.into(),
            backoff_ms,
            backoff_max_ms,
            dead_letter_topic: group
                .dead_letter_topic()
                .filter(|_| image.has_share_dead_letters())
                .map(Arc::from),
        };
        if self.is_open.get() && settings != self.options.borrow().settings {
            self.post(ShareOp::Configure(settings.clone()));
        }
        let topic = image.topic_by_id(partition_key(&self.key).topic);
        self.options.replace(Options {
            image: Arc::downgrade(&image),
            settings,
            committed_only: sharer.committed_only,
            has_headers: topic.is_some_and(|topic| has_queue_headers(&topic.configs)),
        });
        self.changed.notify_all();
    }

    /// Queue an operation. Its reply is cancelled if the owner has ended, or is not open yet.
    pub(super) fn send(&self, op: ShareOp) -> oneshot::Receiver<ShareReply> {
        let (reply, awaited) = oneshot::channel();
        if self.is_open.get() && !self.shared.is_fenced.get() {
            self.send_deferred();
            self.ledger.borrow_mut().send(&op);
            self.transmit(op, Some(reply));
        }
        awaited
    }

    fn transmit(&self, op: ShareOp, reply: Option<oneshot::Sender<ShareReply>>) {
        let taker = if let ShareOp::Take(take) = &op { Some(take.member) } else { None };
        self.unanswered.borrow_mut().push_back(Unanswered { sent: self.now(), taker, reply });
        let step = ShareCommand::Step(self.ledger.borrow().status.epochs, vec![op]);
        self.client.send(self.store, command(&self.key, step), Some(0));
    }

    /// Hold an operation back until the next one is sent. The ownership ends if the store refuses it.
    pub(super) fn defer(&self, op: ShareOp) {
        self.ledger.borrow_mut().send(&op);
        self.deferred.borrow_mut().push((self.now(), op));
        self.has_deferred.notify_one();
    }

    pub(super) fn deferred_since(&self) -> Option<Monotonic> {
        self.deferred.borrow().first().map(|it| it.0)
    }

    pub(super) fn send_deferred(&self) {
        self.deferred.borrow_mut().drain(..).for_each(|(_, op)| self.transmit(op, None));
    }

    /// When the newest unanswered operation was sent.
    pub(super) fn last_unanswered(&self) -> Option<Monotonic> {
        self.unanswered.borrow().back().map(|it| it.sent)
    }

    /// Queue an operation whose reply is not needed.
    pub(super) fn post(&self, op: ShareOp) {
        drop(self.send(op));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.unanswered.borrow().is_empty() && self.deferred.borrow().is_empty()
    }

    /// Whether the store has stopped responding. No more work is queued for it then.
    pub(super) fn is_stalled(&self) -> bool {
        self.unanswered.borrow().front().is_some_and(|oldest| self.now() >= oldest.sent + PATIENCE)
    }

    /// Pass on answers and events, until the store or the pipe ends the ownership.
    pub(super) async fn receive(&self) -> Option<()> {
        let mut events = VecDeque::new();
        loop {
            poll_fn(|context| self.client.poll_events(context)).await;
            self.client.take_events(&mut events);
            for event in events.drain(..) {
                match event {
                    Event::Answered { outcome, .. } => self.answered(topic_outcome(outcome)?)?,
                    Event::Store { event, .. } => {
                        if let FromStore::Share(event) = *event {
                            self.ledger.borrow_mut().notice(event.work);
                        }
                    }
                    Event::Lost => return None,
                    _ => {}
                }
            }
            if self.is_catching_up.take() || self.ledger.borrow().takeable(1) > 0 {
                self.shared.waiters.wake();
            }
            self.changed.notify_all();
        }
    }

    fn answered(&self, outcome: TopicOutcome) -> Option<()> {
        let TopicOutcome::Share(status, mut replies) = outcome else { return None };
        let (asked, reply) = (self.unanswered.borrow_mut().pop_front()?, replies.pop()?);
        if self.ledger.borrow_mut().answer(status, &reply) {
            self.feeds_from.set(self.now() + FEED_PAUSE);
            self.backlog_end.set(0);
            self.shared.waiters.wake();
        }
        self.current_at.update(|at| at.max(asked.sent));
        let Some(waiting) = asked.reply else { return (reply != ShareReply::Refused).then_some(()) };
        // The fetch has stopped waiting for its records.
        if let (Err(ShareReply::Taken(taken)), Some(member)) = (waiting.send(reply), asked.taker) {
            let ranges = taken.into_iter().map(|it| (it.offsets, Verdict::Unseen)).collect();
            self.post(ShareOp::Settle { member, ranges });
        }
        Some(())
    }

    /// Fail all that waits for the store. The next fetch starts a new owner.
    pub(super) fn end(&self) {
        self.shared.is_fenced.set(true);
        self.unanswered.take();
        self.recent.take();
        self.shared.waiters.wake();
        self.changed.notify_all();
    }

    /// Commit acknowledgements. After a timeout they stay on their way, and an identical retry gets their result.
    pub(crate) async fn acknowledge(
        &self,
        member: Acquirer,
        said: &[Acknowledgement],
    ) -> Result<(), ErrorCode> {
        if !self.is_open.get() {
            return Err(ErrorCode::InvalidRecordState);
        }
        self.refresh();
        let ranges = verdicts(said).ok_or(ErrorCode::InvalidRecordState)?;
        let is_retry = self.timed_out.borrow().get(&member).map(|earlier| earlier.ranges == ranges);
        if is_retry == Some(false) && self.is_stalled() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        // The store ignores offsets below the start offset, so it would confirm the release of a record that was accepted.
        if self.timed_out.borrow().get(&member).is_some_and(|earlier| contradicts(&earlier.ranges, &ranges)) {
            return Err(ErrorCode::InvalidRecordState);
        }
        let earlier = if is_retry == Some(true) { self.timed_out.borrow_mut().remove(&member) } else { None };
        let mut settlement = earlier.unwrap_or_else(|| Settlement {
            reply: self.send(ShareOp::Settle { member: member.0, ranges: ranges.clone() }),
            ranges,
        });
        match self
            .shard
            .effects
            .clock()
            .finish_by(self.now() + ACKNOWLEDGE_TIMEOUT, &mut settlement.reply)
            .await
        {
            Some(Ok(ShareReply::Done)) => Ok(()),
            Some(Ok(_)) => Err(ErrorCode::InvalidRecordState),
            Some(Err(_)) => Err(ErrorCode::NotLeaderOrFollower),
            None => {
                self.timed_out.borrow_mut().insert(member, settlement);
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }

    /// The member gets these ascending ranges. An acknowledgement of these is no retry of an earlier one.
    pub(super) fn forget_timed_out(&self, member: Acquirer, taken: &[ShareRecords]) {
        self.timed_out.borrow_mut().retain(|of, it| *of != member || !redelivers(taken, &it.ranges));
    }

    /// Release what a session still holds. The delivery does not count if this broker is the cause.
    pub(crate) fn leave(&self, member: Acquirer) {
        self.timed_out.borrow_mut().remove(&member);
        let may_hold = self.ledger.borrow().status.locked > 0 || !self.is_idle();
        // Otherwise the locks expire, or end when the next owner opens the share-partition.
        if may_hold && !self.is_stalled() && !self.shard.stopping() && self.partition().is_some() {
            self.post(ShareOp::SettleAll { member: member.0, verdict: Verdict::Release });
        }
        self.left.notify_one();
    }
}
