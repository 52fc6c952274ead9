//! Runs this node's member of the quorum over the metadata log: does what [`Quorum`] asks for, and tells it what is on stable storage.
//!
//! An entry is one batch of the log, and its term the batch's leader epoch. It gets its offsets behind the entry before it, so they
//! are the same on all members. What begins a term is a LeaderChange there.
//!
//! While this node is the only member, the log needs no more than to be durable, and nobody asks for its entries later: the
//! quorum forgets them once they are committed. Else they stay in memory until they are in a snapshot.

mod contact;

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::{Buf, Bytes};
use model::{LeaderEpoch, NodeId, Offset, RecordBatch};
use replication::MalformedFrame;
use replication::link::{self, Identity, LinkError};
use replication::quorum::{
    Ballot, Checkpoint, Effects as Asked, Entry, MemberChange, Message, Payload, Position, Quorum,
    QuorumError, Recovered, Role, Standing, VoterId,
};
use replication::rollback::{Admission, Observed};
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic};
use storage::{AppendError, AppendOrigin, CutCommitted, Log, LogEvent, LogSubscriber, StorageError};

use self::contact::{Contact, Replies};
use super::generations::DIVERGED;
use super::in_flight::Place;
use super::outboxes::Outboxes;
use super::quorum_state::{FILE_BYTES_MAX, QUORUM_STATE_FILE, QuorumState};
use super::small_file::SmallFile;
use super::snapshots::Snapshots;
use crate::metadata::{QuorumMember, Snapshot, SnapshotId, VoterRecords, leader_change};
use crate::peers::Dialer;
use crate::peers::PeerError;

/// How long an append waits before it looks for memory again.
const MEMORY_PAUSE: Duration = Duration::from_millis(1);

/// How long a write waits before it looks for room on the disk again.
const ROOM_PAUSE: Duration = Duration::from_secs(1);

/// The rhythm in which members hear of each other.
const TICK: Duration = Duration::from_millis(50);

/// What a member finds on its disk.
pub(super) struct Found {
    /// It takes no part before [`QuorumRunner::follow_admission`] says so.
    pub(super) is_held: bool,
    /// What `quorum-state` says.
    pub(super) ballot: Ballot,
    /// Stands for what is applied.
    pub(super) checkpoint: Checkpoint,
    /// Where that ends in the log.
    pub(super) end: Offset,
    /// What may be committed or not.
    pub(super) entries: Vec<Entry>,
    /// Who takes part, as far as is known.
    pub(super) voters: VoterRecords,
}

/// A member of the quorum with its log. Lives on shard 0.
pub(super) struct QuorumRunner<E: Effects> {
    effects: E,
    me: Arc<Identity>,
    log: Rc<Log<E>>,
    snapshots: Rc<Snapshots<E>>,
    state_file: SmallFile,
    /// What that file says.
    stored_ballot: Cell<Ballot>,
    is_storing_ballot: Cell<bool>,
    has_diverged: Cell<bool>,
    quorum: RefCell<Quorum>,
    outboxes: Outboxes<E>,
    /// What was committed last on record about the members.
    voters: RefCell<VoterRecords>,
    /// Entries stay until they are in a snapshot: somebody else may need them.
    keeps_entries: Cell<bool>,
    /// What is still to be written, in order.
    writes: RefCell<VecDeque<Write>>,
    has_writes: Notify,
    /// Writes that are not durable yet: their numbers, and where the log ended behind them.
    unsynced: RefCell<VecDeque<(u64, Offset)>>,
    /// The last committed entry, and where the entries behind it end.
    committed: Cell<Place>,
    uncommitted: RefCell<VecDeque<Offset>>,
    /// The leader's snapshot, from the moment it is here until it is taken.
    arrived: RefCell<Option<Arrived>>,
    /// Messages that go with a snapshot.
    with_snapshot: RefCell<VecDeque<Message>>,
    has_with_snapshot: Notify,
    /// What was decided, for whoever applies it.
    decided: RefCell<VecDeque<Decided>>,
    /// Another node that leads or has led, and when it was last heard.
    leader_heard: Cell<Option<(NodeId, Monotonic)>>,
    replies: RefCell<Replies>,
    /// When the leader's word last came, from itself or passed on.
    led_at: Cell<Monotonic>,
    /// It was passed on: the leader does not know of this node, and is told nothing.
    is_relayed: Cell<bool>,
    has_failed: Cell<bool>,
    /// The role, `decided` or `has_failed` may have changed.
    progress: Notify,
}

/// What members have to know in the same order.
pub(super) enum Decided {
    /// This batch is committed.
    Committed {
        /// Where it is.
        place: Place,
        /// The batch, with offsets that begin at 0.
        batch: Bytes,
    },
    /// A snapshot of the leader's stands for everything up to there.
    Installed {
        /// Where its last batch is.
        place: Place,
        /// What it says.
        snapshot: Arc<Snapshot>,
    },
    /// This node has another role.
    Standing(Standing),
}

/// What becomes durable together.
struct Write {
    number: u64,
    install: Option<Arrived>,
    ballot: Option<Ballot>,
    /// Where the log has something else.
    cut: Option<Offset>,
    batches: Vec<(LeaderEpoch, Bytes)>,
}

struct Arrived {
    index: u64,
    id: SnapshotId,
    snapshot: Arc<Snapshot>,
    file: Bytes,
}

/// The log has failed: nothing more will be committed.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogFailed;

impl<E: Effects> QuorumRunner<E> {
    /// Take part with what was found. A member that is alone begins a term, which is on record when this returns.
    ///
    /// # Errors
    /// What was found does not fit together, or `quorum-state` cannot be written.
    pub(super) async fn start(
        effects: E,
        me: Arc<Identity>,
        dialer: Rc<Dialer>,
        log: Rc<Log<E>>,
        snapshots: Rc<Snapshots<E>>,
        state_file: SmallFile,
        found: Found,
    ) -> anyhow::Result<Rc<Self>> {
        let voter = voter_of(&me)?;
        let Found { is_held, ballot, checkpoint, end, entries, voters } = found;
        let committed = Place { index: checkpoint.index, term: checkpoint.term, end };
        let mut uncommitted = VecDeque::with_capacity(entries.len());
        for entry in &entries {
            let before = uncommitted.back().copied().unwrap_or(end);
            uncommitted.push_back(end_behind(before, batch_of(entry)));
        }
        let recover = if is_held { Quorum::recover_held } else { Quorum::recover };
        let quorum = recover(voter, Recovered { ballot, checkpoint, entries })?;
        log.update_high_watermark(end);
        let runner = Rc::new(Self {
            outboxes: Outboxes::new(effects.clone(), Arc::clone(&me), dialer),
            effects,
            me,
            log,
            snapshots,
            state_file,
            stored_ballot: Cell::new(ballot),
            is_storing_ballot: Cell::new(false),
            has_diverged: Cell::new(false),
            quorum: RefCell::new(quorum),
            voters: RefCell::new(voters),
            keeps_entries: Cell::new(false),
            writes: RefCell::default(),
            has_writes: Notify::new(),
            unsynced: RefCell::default(),
            committed: Cell::new(committed),
            uncommitted: RefCell::new(uncommitted),
            arrived: RefCell::default(),
            with_snapshot: RefCell::default(),
            has_with_snapshot: Notify::new(),
            decided: RefCell::default(),
            leader_heard: Cell::default(),
            replies: RefCell::default(),
            led_at: Cell::new(Monotonic(0)),
            is_relayed: Cell::new(false),
            has_failed: Cell::new(false),
            progress: Notify::new(),
        });
        runner.log.subscribe(&runner);
        runner.know_members();
        runner.prepare_term();
        runner.act();
        runner.write_all().await?;
        let writer = Rc::clone(&runner);
        runner.effects.spawn(async move {
            while !writer.has_failed.get() {
                writer.has_writes.notified().await;
                if let Err(error) = writer.write_all().await {
                    writer.fail(&format!("{error:#}"));
                }
            }
        });
        runner.effects.spawn(Rc::clone(&runner).tick());
        runner.effects.spawn(Rc::clone(&runner).send_snapshots());
        Ok(runner)
    }

    /// Let time pass while there are others.
    async fn tick(self: Rc<Self>) {
        let clock = self.effects.clock();
        while !self.has_failed.get() {
            if self.is_alone() {
                self.progress.notified().await;
                continue;
            }
            clock.sleep(TICK).await;
            self.replies.borrow_mut().tick(clock.now());
            self.prepare_term();
            let [lot, ..] = self.effects.random().to_le_bytes().map(u32::from);
            self.quorum.borrow_mut().tick(lot);
            self.act();
        }
    }

    /// Say what is to stand in the log if this node is elected.
    fn prepare_term(&self) {
        let record = leader_change(self.me.node_id, self.effects.clock().unix_ms());
        self.quorum.borrow_mut().begin_terms_with(record);
    }

    /// Whether there is no other member.
    pub(super) fn is_alone(&self) -> bool {
        let members = self.quorum.borrow().members();
        members.voters.len() == 1
            && members.learners.is_empty()
            && VoterId::of(self.me.directory) == members.voters.first().copied()
    }

    /// Take in what another member sends; without one, what a relay passes on.
    ///
    /// # Errors
    /// [`PeerError`]: what no member sends, or a part of a snapshot.
    pub(super) async fn receive(&self, from: Option<&Identity>, frame: Bytes) -> Result<(), PeerError> {
        let (header, body) = link::open(frame).map_err(LinkError::from)?;
        let message = Message::decode(header).map_err(LinkError::from)?;
        if from.is_some_and(|from| Some(message.from()) != VoterId::of(from.directory)) {
            return Err(LinkError::Malformed(MalformedFrame(
                "the message's sender is not the connected member",
            ))
            .into());
        }
        if let Some(checkpoint) = message.checkpoint() {
            let arrived = self.unpack(&checkpoint, body).await.map_err(LinkError::from)?;
            self.arrived.replace(Some(arrived));
        }
        let (sender, is_reply) = (message.from(), message.is_follower_reply());
        let stepped = self.quorum.borrow_mut().step(message);
        if is_reply && stepped.is_ok() && self.standing().role == Role::Leader {
            self.replies.borrow_mut().note(sender);
        }
        if self.quorum.borrow().leader() == Some(sender) {
            self.led_at.set(self.effects.clock().now());
            self.leader_heard.set(from.map(|from| (from.node_id, self.led_at.get())));
        }
        self.is_relayed.set(from.is_none());
        match stepped {
            Ok(()) => {}
            Err(QuorumError::Diverged { .. }) => self.follow_admission(Admission::Diverged),
            Err(error) => {
                tracing::debug!(%sender, %error, "rejected a quorum message")
            }
        }
        self.act();
        Ok(())
    }

    async fn unpack(&self, checkpoint: &Checkpoint, mut body: Bytes) -> Result<Arrived, MalformedFrame> {
        let end = body.try_get_i64().map_err(|_| MalformedFrame("the snapshot has no end offset"))?;
        let id = SnapshotId { end: Offset(end), epoch: epoch_of(checkpoint.term) };
        let file = body.clone();
        let decoded = self.effects.compute(move || Snapshot::decode(&body)).await;
        let snapshot =
            decoded.ok().and_then(Result::ok).filter(|snapshot| snapshot.index == checkpoint.index);
        let snapshot = Arc::new(snapshot.ok_or(MalformedFrame("the snapshot is damaged"))?);
        Ok(Arrived { index: checkpoint.index, id, snapshot, file })
    }

    /// Propose a batch; yield where it will be, if this node goes on to lead.
    ///
    /// # Errors
    /// The quorum does not take it: nothing has happened.
    pub(super) fn propose(&self, batch: Bytes) -> Result<Place, QuorumError> {
        let index = self.quorum.borrow_mut().propose(batch)?;
        Ok(self.proposed(index))
    }

    /// Propose to change one member; `record` says who takes part from there on.
    ///
    /// # Errors
    /// As [`QuorumRunner::propose`].
    pub(super) fn change_members(&self, change: MemberChange, record: Bytes) -> Result<Place, QuorumError> {
        let index = self.quorum.borrow_mut().change_members(change, record)?;
        Ok(self.proposed(index))
    }

    fn proposed(&self, index: u64) -> Place {
        self.act();
        Place { index, term: self.quorum.borrow().standing().term, end: self.log_end() }
    }

    /// What the rollback check needs to know of this member.
    pub(super) fn observed(&self) -> Observed {
        let (quorum, mut observed) = (self.quorum.borrow(), Observed::default());
        observed.term = quorum.standing().term;
        observed.ballot = self.stored_ballot.get();
        observed.position = quorum.position();
        observed.applied = quorum.checkpoint().map(|it| Position::new(it.term, it.index)).unwrap_or_default();
        observed.has_leader = quorum.leader().is_some();
        observed.abstains = quorum.abstains();
        observed.has_lost_entries = quorum.has_lost_entries();
        observed
    }

    /// Take part or not, as the rollback check has decided.
    pub(super) fn follow_admission(&self, admission: Admission) {
        let is_held = self.is_held();
        match admission {
            Admission::Admitted(floor) if is_held => self.quorum.borrow_mut().release(floor),
            Admission::Held if !is_held => self.quorum.borrow_mut().hold(),
            Admission::Diverged if !self.has_diverged.replace(true) => {
                self.quorum.borrow_mut().hold();
                return self.fail(&DIVERGED);
            }
            _ => return,
        }
        self.act();
    }

    /// Whether this member takes no part at present.
    pub(super) fn is_held(&self) -> bool {
        self.quorum.borrow().is_held()
    }

    /// Whether the cluster has continued without metadata that this node has.
    pub(super) fn has_diverged(&self) -> bool {
        self.has_diverged.get()
    }

    /// The last entry of the log.
    pub(super) fn last_entry(&self) -> Position {
        self.quorum.borrow().last_entry()
    }

    /// The committed voters and learners.
    pub(super) fn members(&self) -> [Vec<QuorumMember>; 2] {
        self.voters.borrow().members().unwrap_or_default()
    }

    /// Whether nothing more will be committed.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// What was decided next.
    ///
    /// # Errors
    /// [`LogFailed`]: nothing more will be.
    pub(super) async fn decided(&self) -> Result<Decided, LogFailed> {
        loop {
            if let Some(decided) = self.decided.borrow_mut().pop_front() {
                return Ok(decided);
            }
            if self.has_failed.get() {
                return Err(LogFailed);
            }
            self.progress.notified().await;
        }
    }

    /// Have another voter lead, as soon as it has everything: the one that has most, or the next one at each further attempt.
    pub(super) fn transfer_lead(&self, attempt: usize) {
        let me = VoterId::of(self.me.directory);
        let mut others: Vec<VoterId> = self.quorum.borrow().members().voters.into_iter().collect();
        others.retain(|voter| Some(*voter) != me);
        others.sort_by_key(|voter| Reverse(self.quorum.borrow().matched(*voter)));
        if let Some(other) = others.get(attempt % others.len().max(1)).copied() {
            // Refused where this node does not lead.
            let _deposed = self.quorum.borrow_mut().transfer_lead(other);
            self.act();
        }
    }

    /// Complete when this node leads, which it does if there is nobody else.
    ///
    /// # Errors
    /// [`LogFailed`]: it will not.
    pub(super) async fn leading(&self) -> Result<(), LogFailed> {
        while self.standing().role != Role::Leader {
            if self.has_failed.get() {
                return Err(LogFailed);
            }
            self.progress.notified().await;
        }
        Ok(())
    }

    /// Complete when what was proposed for this place is committed, if this node is alone.
    ///
    /// # Errors
    /// [`LogFailed`]: it will not be.
    pub(super) async fn committed(&self, place: Place) -> Result<(), LogFailed> {
        while self.committed.get().index < place.index {
            if self.has_failed.get() {
                return Err(LogFailed);
            }
            self.progress.notified().await;
        }
        Ok(())
    }

    /// The role and the term.
    pub(super) fn standing(&self) -> Standing {
        self.quorum.borrow().standing()
    }

    /// Whether a new ballot is being written to `quorum-state`.
    pub(super) fn is_storing_ballot(&self) -> bool {
        self.is_storing_ballot.get()
    }

    /// The member that leads, as far as is known.
    pub(super) fn leader(&self) -> Option<QuorumMember> {
        let leader = self.quorum.borrow().leader()?;
        let [voters, learners] = self.voters.borrow().members().ok()?;
        voters.into_iter().chain(learners).find(|member| VoterId::of(member.directory) == Some(leader))
    }

    /// When the voters were last known to follow this node.
    pub(super) fn contact(&self) -> Contact {
        let (me, voters) = (VoterId::of(self.me.directory), self.quorum.borrow().members().voters);
        let others = voters.into_iter().filter(|voter| Some(*voter) != me);
        self.replies.borrow().contact(others, self.effects.clock().now())
    }

    /// Members whose processes are gone, as found since this was last asked.
    pub(super) fn take_dead(&self) -> BTreeSet<NodeId> {
        self.outboxes.take_refused()
    }

    /// Who led before this node, and when it was last heard.
    pub(super) fn take_former_leader(&self) -> Option<(NodeId, Monotonic)> {
        self.leader_heard.take()
    }

    /// Note that a broker is there again.
    pub(super) fn note_alive(&self, node: NodeId) {
        self.outboxes.note_alive(node);
    }

    /// The leader, unless it has gone silent. On a node that does not vote, [`Self::leader`] never times out.
    pub(super) fn live_leader(&self) -> Option<NodeId> {
        let is_live = self.standing().role == Role::Leader
            || self.effects.clock().now() < self.led_at.get() + contact::SILENCE_MAX;
        self.leader().filter(|_| is_live).map(|leader| leader.node_id)
    }

    /// Whether a member has stopped replying to this node as the leader.
    pub(super) fn is_silent(&self, member: &QuorumMember) -> bool {
        VoterId::of(member.directory).is_some_and(|id| self.replies.borrow().is_silent(id))
    }

    /// Where a member's log ends, if this node leads and the member lacks nothing that is committed.
    pub(super) fn log_end_of(&self, member: &QuorumMember) -> Option<Offset> {
        let matched = self.quorum.borrow().matched(VoterId::of(member.directory)?)?;
        let committed = self.committed.get();
        match usize::try_from(matched.checked_sub(committed.index)?).ok()?.checked_sub(1) {
            None => Some(committed.end),
            Some(place) => self.uncommitted.borrow().get(place).copied(),
        }
    }

    /// Where the log ends with all that was proposed.
    pub(super) fn log_end(&self) -> Offset {
        self.uncommitted.borrow().back().copied().unwrap_or(self.committed.get().end)
    }

    /// Keep entries from now on until they are in a snapshot.
    pub(super) fn keep_entries(&self) {
        self.keeps_entries.set(true);
    }

    /// Forget what is in a snapshot on stable storage.
    pub(super) fn compact(&self, checkpoint: Checkpoint) {
        self.quorum.borrow_mut().compact(checkpoint);
    }

    /// Do what the quorum asks for.
    fn act(&self) {
        loop {
            let asked = self.quorum.borrow_mut().effects();
            let Some(Asked { write, send, committed, standing }) = asked else { break };
            committed.into_iter().for_each(|entry| self.commit(entry));
            if let Some(write) = write {
                let write = self.placed(write);
                self.writes.borrow_mut().push_back(write);
            }
            send.into_iter().for_each(|message| self.send(message));
            if let Some(standing) = standing {
                self.decided.borrow_mut().push_back(Decided::Standing(standing));
            }
        }
        self.progress.notify_all();
        if !self.writes.borrow().is_empty() {
            self.has_writes.notify_one();
        }
    }

    fn commit(&self, entry: Entry) {
        let end = self.uncommitted.borrow_mut().pop_front().expect("it was written");
        let place = Place { index: entry.index, term: entry.term, end };
        self.committed.set(place);
        self.log.update_high_watermark(end);
        let are_members = matches!(entry.payload, Payload::Members { .. });
        let batch = batch_of(&entry).clone();
        if are_members {
            let parsed = RecordBatch::parse(&batch).map_err(anyhow::Error::from);
            let known = parsed.and_then(|batch| self.voters.borrow_mut().apply_batch(&batch));
            if let Err(error) = known {
                tracing::error!(
                    error = format!("{error:#}"),
                    "the quorum's membership record cannot be read"
                );
            }
            self.know_members();
        }
        self.decided.borrow_mut().push_back(Decided::Committed { place, batch });
        if !self.keeps_entries.get() && self.is_alone() {
            let mut quorum = self.quorum.borrow_mut();
            let all_applied = quorum.checkpoint().expect("an entry was applied");
            quorum.compact(all_applied);
        }
    }

    /// Open a way to each of the members.
    fn know_members(&self) {
        let members = self.voters.borrow().members().unwrap_or_default();
        self.outboxes.set_members(members.into_iter().flatten());
    }

    fn send(&self, message: Message) {
        if self.is_relayed.get() && !self.quorum.borrow().members().voters.contains(&message.from()) {
            return;
        }
        if message.checkpoint().is_none() {
            self.outboxes.send(message.to(), link::seal(&message.encode()));
        } else {
            self.with_snapshot.borrow_mut().push_back(message);
            self.has_with_snapshot.notify_one();
        }
    }

    /// Send members that lack more than the log goes back what stands for it.
    async fn send_snapshots(self: Rc<Self>) {
        while !self.has_failed.get() {
            let next = self.with_snapshot.borrow_mut().pop_front();
            let Some(message) = next else {
                self.has_with_snapshot.notified().await;
                continue;
            };
            let sent = self.send_snapshot(&message).await;
            if let Err(error) = &sent {
                let (to, error) = (message.to(), format!("{error:#}"));
                tracing::warn!(%to, error, "cannot send a metadata snapshot");
            }
            self.quorum.borrow_mut().checkpoint_sent(message.to(), sent.is_ok());
            self.act();
        }
    }

    async fn send_snapshot(&self, message: &Message) -> anyhow::Result<()> {
        Ok(self.outboxes.send_apart(message.to(), self.frame_of(message).await?).await?)
    }

    /// A message as it is sent, with its snapshot if it has one.
    async fn frame_of(&self, message: &Message) -> anyhow::Result<Vec<Bytes>> {
        let mut parts = vec![link::seal(&message.encode())];
        if let Some(checkpoint) = message.checkpoint() {
            let (id, file) = self.snapshots.read(checkpoint.index).await?;
            parts.extend([Bytes::copy_from_slice(&id.end.0.to_be_bytes()), file.into()]);
        }
        Ok(parts)
    }

    /// The frame for an observer that has everything up to `index`, when there is more or a quarter of its `patience` is over. `None` if
    /// this node has not heard of a leader for all of it.
    pub(super) async fn relay(&self, to: VoterId, index: u64, patience: Duration) -> Option<Vec<Bytes>> {
        let clock = self.effects.clock();
        let more = pin!(async {
            while self.committed.get().index <= index {
                self.progress.notified().await;
            }
        });
        clock.finish_by(clock.now() + patience / 4, more).await;
        let is_led = self.standing().role == Role::Leader || clock.now() < self.led_at.get() + patience;
        let message = self.quorum.borrow().relay(to, index).filter(|_| is_led && !self.has_failed())?;
        self.frame_of(&message).await.ok()
    }

    /// The last entry that is known to be committed.
    pub(super) fn commit_index(&self) -> u64 {
        self.quorum.borrow().commit_index()
    }

    /// Give the entries of a write their places in the log.
    fn placed(&self, write: replication::quorum::Write) -> Write {
        let replication::quorum::Write { number, install, ballot, entries } = write;
        let install = install.map(|checkpoint| self.install(&checkpoint));
        let mut uncommitted = self.uncommitted.borrow_mut();
        let committed = self.committed.get();
        let kept = entries.first().map_or(uncommitted.len(), |first| {
            usize::try_from(first.index - committed.index - 1).unwrap_or(usize::MAX)
        });
        let is_cut = kept < uncommitted.len();
        uncommitted.truncate(kept);
        let mut end = uncommitted.back().copied().unwrap_or(committed.end);
        let cut = is_cut.then_some(end);
        let batches = entries.iter().map(|entry| {
            let batch = batch_of(entry);
            end = end_behind(end, batch);
            uncommitted.push_back(end);
            (epoch_of(entry.term), batch.clone())
        });
        Write { number, batches: batches.collect(), install, ballot, cut }
    }

    /// Go on behind the leader's snapshot.
    fn install(&self, checkpoint: &Checkpoint) -> Arrived {
        let arrived = self.arrived.take().filter(|arrived| arrived.index == checkpoint.index);
        let arrived = arrived.expect("the quorum was told when it had arrived");
        let place = Place { index: checkpoint.index, term: checkpoint.term, end: arrived.id.end };
        self.committed.set(place);
        self.uncommitted.borrow_mut().clear();
        self.voters.replace(arrived.snapshot.voters.clone());
        self.know_members();
        let snapshot = Arc::clone(&arrived.snapshot);
        self.decided.borrow_mut().push_back(Decided::Installed { place, snapshot });
        arrived
    }

    async fn write_all(&self) -> anyhow::Result<()> {
        loop {
            let next = self.writes.borrow_mut().pop_front();
            let Some(Write { number, install, ballot, cut, batches }) = next else { break };
            if let Some(Arrived { index, id, file, .. }) = install {
                while let Err(error) = self.snapshots.install(id, index, file.clone()).await {
                    self.pause_behind(error).await?;
                }
                while let Err(error) = self.log.reset_to(id.end, CutCommitted::Allow).await {
                    self.pause_behind(error.into()).await?;
                }
                self.log.update_high_watermark(id.end);
                self.forget_behind(id.end);
            }
            if let Some(ballot) = ballot {
                self.is_storing_ballot.set(true);
                while let Err(error) = self.write_ballot(ballot).await {
                    self.pause_behind(error).await?;
                }
                self.is_storing_ballot.set(false);
                self.stored_ballot.set(ballot);
            }
            if let Some(end) = cut {
                while let Err(error) = self.log.truncate_to(end, CutCommitted::Refuse).await {
                    self.pause_behind(error.into()).await?;
                }
                self.forget_behind(end);
            }
            for (epoch, batch) in batches {
                self.append(epoch, &batch).await?;
            }
            self.unsynced.borrow_mut().push_back((number, self.log.log_end_offset()));
            self.note_durable(self.log.durable_end());
        }
        Ok(())
    }

    /// Wait before a step is tried again that writes whole files: there may be room by then. Nothing is promised meanwhile.
    ///
    /// # Errors
    /// Its error, if the log has failed, or there are no others to go on without this node.
    async fn pause_behind(&self, error: anyhow::Error) -> anyhow::Result<()> {
        if self.is_alone() || !matches!(self.log.offline(), None | Some(StorageError::Truncating)) {
            return Err(error);
        }
        tracing::warn!(error = format!("{error:#}"), "the metadata could not be written; retrying");
        self.effects.clock().sleep(ROOM_PAUSE).await;
        Ok(())
    }

    /// What was cut off had to be durable first, and so are the writes that brought it.
    fn forget_behind(&self, end: Offset) {
        self.unsynced.borrow_mut().iter_mut().for_each(|(_, ends_at)| *ends_at = end.min(*ends_at));
    }

    async fn write_ballot(&self, ballot: Ballot) -> anyhow::Result<()> {
        let state = self.state_of(ballot)?;
        let written = self.state_file.write(self.effects.disk(), state.format().into_bytes()).await;
        match written.map_err(|error| StorageError::io("write", self.state_file.path(), &error)) {
            Err(error) if error.is_disk_full() && self.is_alone() => {
                // Only others would ask for it, and deleting topics must remain possible.
                tracing::warn!(%error, "cannot write the quorum state file because the disk is full; continuing without it");
                Ok(())
            }
            written => Ok(written?),
        }
    }

    /// See [`super::Controller::verify_quorum_state`].
    pub(super) async fn verify_state_file(&self) -> anyhow::Result<(u64, u64)> {
        let read = async { anyhow::Ok(self.log.read_stored(QUORUM_STATE_FILE, FILE_BYTES_MAX).await?) };
        self.state_file.verify(self.effects.disk(), read).await
    }

    /// What has to be on record of a ballot.
    fn state_of(&self, ballot: Ballot) -> anyhow::Result<QuorumState> {
        let voters = self.voters.borrow();
        let members = voters.members()?;
        let known =
            |vote| members.iter().flatten().find(|member| VoterId::of(member.directory) == Some(vote));
        let vote = ballot.vote.map(|vote| match known(vote) {
            Some(member) => (member.node_id, member.directory),
            None if VoterId::of(self.me.directory) == Some(vote) => (self.me.node_id, self.me.directory),
            None => (crate::metadata::PartitionImage::NO_LEADER, vote.some_directory()),
        });
        let epoch = epoch_of(ballot.term);
        Ok(QuorumState { epoch, vote, leads: self.is_alone(), is_of_settings: voters.is_empty() })
    }

    /// Append a batch, and wait for memory if others have it: what the quorum has taken must come.
    async fn append(&self, epoch: LeaderEpoch, batch: &[u8]) -> Result<(), AppendError> {
        let clock = self.effects.clock();
        loop {
            match self.log.append(batch, AppendOrigin::Metadata, epoch, clock.unix_ms()) {
                Err(AppendError::OverBudget) => clock.sleep(MEMORY_PAUSE).await,
                appended => return appended.map(drop),
            }
        }
    }

    fn note_durable(&self, durable_end: Offset) {
        let mut written = None;
        while let Some((number, _)) = self.unsynced.borrow_mut().pop_front_if(|(_, end)| *end <= durable_end)
        {
            written = Some(number);
        }
        if let Some(number) = written {
            self.quorum.borrow_mut().written(number);
            self.act();
        }
    }

    fn fail(&self, error: &dyn Display) {
        let is_closed = matches!(self.log.offline(), Some(StorageError::Closed));
        if !self.has_failed.replace(true) && !is_closed {
            let partition = self.log.topic_partition();
            tracing::error!(%partition, %error, "the log has failed and accepts no more writes");
        }
        self.outboxes.close();
        self.has_writes.notify_one();
        self.has_with_snapshot.notify_one();
        self.progress.notify_all();
    }
}

impl<E: Effects> LogSubscriber for QuorumRunner<E> {
    fn notify(&self, event: LogEvent<'_>) {
        match event {
            LogEvent::DurableEndAdvanced(durable_end) => self.note_durable(durable_end),
            LogEvent::Failed(error) => self.fail(error),
            LogEvent::LogStartAdvanced(_) => {}
        }
    }
}

/// The batch that an entry is in the log.
fn batch_of(entry: &Entry) -> &Bytes {
    match &entry.payload {
        Payload::TermStart(batch) | Payload::Records(batch) | Payload::Members { record: batch, .. } => batch,
    }
}

/// Where a batch ends that begins there.
fn end_behind(start: Offset, batch: &[u8]) -> Offset {
    let records = RecordBatch::parse(batch).map_or(0, |batch| batch.last_offset_delta() + 1);
    start.plus(i64::from(records))
}

/// What the quorum knows a node by.
pub(super) fn voter_of(me: &Identity) -> anyhow::Result<VoterId> {
    VoterId::of(me.directory).with_context(|| format!("directory.id {} is reserved", me.directory))
}

/// Terms count elections, of which there are fewer than Kafka's epochs can tell apart.
pub(super) fn epoch_of(term: u64) -> LeaderEpoch {
    LeaderEpoch(i32::try_from(term).unwrap_or(i32::MAX))
}
