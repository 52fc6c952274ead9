//! One voter: what reaches raft, what follows from it, and when that may be told.

mod abstention;

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use raft::{GetEntriesContext, RawNode, SnapshotStatus, StateRole, Storage};

use self::abstention::Abstention;
pub use self::abstention::{Floor, Position};
use super::log::Log;
use super::{
    Checkpoint, ENTRY_BYTES_MAX, Entry, LOG_BYTES_MAX, MemberChange, Membership, Message, Payload,
    QuorumError, VoterId,
};
use crate::mutant::{Mutant, planted};

/// Ticks between two heartbeats of a leader. A tick is meant to be 50 ms.
const HEARTBEAT_TICKS: usize = 2;
/// Ticks without a leader before anybody stands for election; up to twice as many, by lot.
const ELECTION_TICKS: usize = 10;
/// What one append carries, unless a single entry is larger.
const APPEND_BYTES_MAX: u64 = 1 << 20;
/// Appends under way to one peer.
const APPENDS_MAX: usize = 64;
/// What a learner may lack when it becomes a voter: it has these within a round trip.
const LACKING_MAX: u64 = 64;

/// The term, and whom this voter has voted for in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Ballot {
    /// The term.
    pub term: u64,
    /// The vote, if it has been cast.
    pub vote: Option<VoterId>,
}

/// What a voter finds on its disk. A learner that has nothing yet starts with the default.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// The newest ballot.
    pub ballot: Ballot,
    /// The newest checkpoint.
    pub checkpoint: Checkpoint,
    /// The entries behind it.
    pub entries: Vec<Entry>,
}

/// What a voter is at present.
///
/// | from | by | to |
/// |---|---|---|
/// | any | a leader's message | `Follower` |
/// | `Follower`, `Unled` | no leader for a while | `Unled`, which stands for election |
/// | `Unled` | the votes of a majority | `Elected` |
/// | `Elected` | its term's first entry is applied | `Leader` |
/// | `Elected`, `Leader` | a later term, or no majority within reach | `Unled` |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Knows of no leader.
    Unled,
    /// Copies from a leader.
    Follower {
        /// From whom.
        leader: VoterId,
    },
    /// Leads, but has not applied all that earlier leaders committed: takes no proposals yet.
    Elected,
    /// Leads, and takes proposals.
    Leader,
}

/// A voter's role in a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// The term.
    pub term: u64,
    /// The role.
    pub role: Role,
}

/// What has to be on stable storage before [`Quorum::written`]. The checkpoint goes first; the rest may get there in any order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// Rises from write to write.
    pub number: u64,
    /// Put the leader's checkpoint, which came before its message, in place of the whole log and of what was applied.
    pub install: Option<Checkpoint>,
    /// Replace the ballot.
    pub ballot: Option<Ballot>,
    /// Cut the log before the first one's index, then append these.
    pub entries: Vec<Entry>,
}

/// What to do now.
#[derive(Debug, Default)]
pub struct Effects {
    /// Put this on stable storage, behind all earlier writes. Others may be asked for meanwhile.
    pub write: Option<Write>,
    /// Send these, whatever is still being written: what has to wait is not here yet.
    pub send: Vec<Message>,
    /// Apply these, in order. They are committed and durable.
    pub committed: Vec<Entry>,
    /// The role is another. What was proposed in an earlier term, and is not committed by now, may still be, or may be lost.
    pub standing: Option<Standing>,
}

impl Effects {
    fn is_empty(&self) -> bool {
        let Self { write, send, committed, standing } = self;
        write.is_none() && send.is_empty() && committed.is_empty() && standing.is_none()
    }
}

/// A write under way, and what may be said when it is done.
#[derive(Debug)]
struct Pending {
    number: u64,
    has_ballot: bool,
    messages: Vec<Message>,
}

/// A member of the metadata quorum.
///
/// Invariants:
/// - nothing is sent that promises what is not on stable storage, be it a vote, a copy or a term;
/// - nobody stands for election while anything is being written;
/// - raft sees only messages that it cannot stumble over: its panics would end the process.
pub struct Quorum {
    me: VoterId,
    node: RawNode<Log>,
    /// The ballot that was last handed out to be written.
    ballot: Ballot,
    election_ticks: usize,
    pending: VecDeque<Pending>,
    /// What was waiting for writes that are done.
    released: Vec<Message>,
    /// What the entries say that begin this voter's terms, and the last term that one was begun in.
    term_start: Bytes,
    begun: u64,
    /// What was last told.
    standing: Standing,
    /// Why this voter takes no part any more.
    lost: Option<QuorumError>,
    abstention: Abstention,
}

impl Quorum {
    /// The voter `me`, with what its disk has. One that is alone stands for election at once.
    ///
    /// # Errors
    /// [`QuorumError::Damaged`] if that has gaps.
    pub fn recover(me: VoterId, recovered: Recovered) -> Result<Self, QuorumError> {
        let mut quorum = Self::recover_held(me, recovered)?;
        quorum.release(None);
        Ok(quorum)
    }

    /// The same, but it takes no part until [`Quorum::release`].
    ///
    /// # Errors
    /// As [`Quorum::recover`].
    pub fn recover_held(me: VoterId, recovered: Recovered) -> Result<Self, QuorumError> {
        let Recovered { mut ballot, checkpoint, entries } = recovered;
        let mut last = (checkpoint.index, checkpoint.term);
        for entry in &entries {
            if entry.index != last.0 + 1 || entry.term < last.1 {
                return Err(QuorumError::Damaged("its entries are out of order"));
            }
            last = (entry.index, entry.term);
        }
        if last.1 > ballot.term {
            // An entry may be durable before the ballot of its term. No vote was told then.
            ballot = Ballot { term: last.1, vote: None };
        }
        let config = raft::Config {
            id: me.raw(),
            applied: checkpoint.index,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: APPENDS_MAX,
            check_quorum: true,
            pre_vote: true,
            ..raft::Config::default()
        };
        let entries = entries.into_iter().map(Entry::into_raft).collect();
        let log = Log::new(checkpoint, entries, ballot.term, ballot.vote.map_or(0, VoterId::raw));
        let node = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))
            .map_err(|_| QuorumError::Damaged("its membership is invalid"))?;
        let mut abstention = Abstention::default();
        abstention.is_held = true;
        Ok(Self {
            me,
            node,
            ballot,
            election_ticks: ELECTION_TICKS,
            pending: VecDeque::new(),
            released: Vec::new(),
            term_start: Bytes::new(),
            begun: 0,
            standing: Standing { term: ballot.term, role: Role::Unled },
            lost: None,
            abstention,
        })
    }

    /// Say what is to stand in the log where this voter begins a term, from the next one on.
    pub fn begin_terms_with(&mut self, record: Bytes) {
        self.term_start = record;
    }

    /// Let a tick pass. `random` decides how long this voter waits for a leader: by a lot of the caller's, so that a
    /// simulated run repeats.
    pub fn tick(&mut self, random: u32) {
        let raft = &mut self.node.raft;
        if raft.election_elapsed == 0 {
            self.election_ticks = ELECTION_TICKS + random as usize % ELECTION_TICKS;
        }
        // Raft draws a timeout itself whenever its role changes; only this one is ever looked at.
        raft.set_randomized_election_timeout(self.election_ticks);
        let leads = raft.state == StateRole::Leader;
        if self.abstains() && !leads {
            self.tick_abstaining();
        } else if self.lost.is_none() && (leads || self.is_written()) {
            self.node.tick();
        }
    }

    /// Take in a peer's message. One with a [`Message::checkpoint`] comes when that is here whole.
    ///
    /// # Errors
    /// [`QuorumError`] for what cannot be true. [`QuorumError::Diverged`] is for good.
    pub fn step(&mut self, message: Message) -> Result<(), QuorumError> {
        if self.is_held() {
            return self.lost.map_or(Ok(()), Err);
        }
        let message = message.into_raft();
        self.check(&message)?;
        if let Some(message) = self.screen(message) {
            // It refuses answers of those who are no members any more, which need no answer.
            let _ = self.node.step(message);
        }
        Ok(())
    }

    /// Propose a change of the metadata. It counts when it comes back as committed, with this index and in this term. Any
    /// number may be under way.
    ///
    /// # Errors
    /// [`QuorumError::NotLeader`], [`QuorumError::EntrySize`], [`QuorumError::Busy`].
    pub fn propose(&mut self, records: Bytes) -> Result<u64, QuorumError> {
        if records.is_empty() {
            return Err(QuorumError::EntrySize { bytes: 0 });
        }
        self.append(Payload::Records(records))
    }

    /// Propose to change one member, with what else is to be on record about the members then.
    ///
    /// # Errors
    /// As [`Quorum::propose`], and [`QuorumError::ChangeUnderWay`], [`QuorumError::Unfit`],
    /// [`QuorumError::NotCaughtUp`].
    pub fn change_members(&mut self, change: MemberChange, record: Bytes) -> Result<u64, QuorumError> {
        self.want_leader()?;
        let raft = &self.node.raft;
        if raft.has_pending_conf() {
            return Err(QuorumError::ChangeUnderWay);
        }
        let members = self.members().changed(change).ok_or(QuorumError::Unfit(change))?;
        match change {
            MemberChange::Remove(id) | MemberChange::Demote(id) if id == self.me => {
                return Err(QuorumError::Unfit(change));
            }
            MemberChange::Promote(learner) => {
                let matched = raft.prs().get(learner.raw()).map_or(0, |progress| progress.matched);
                let entries = raft.raft_log.last_index().saturating_sub(matched);
                if matched == 0 || entries > LACKING_MAX {
                    return Err(QuorumError::NotCaughtUp { learner, entries });
                }
            }
            MemberChange::Remove(_)
            | MemberChange::Demote(_)
            | MemberChange::AddLearner(_)
            | MemberChange::Keep => {}
        }
        self.append(Payload::Members { members, record })
    }

    /// Hand the lead to another voter, as soon as that has all entries. Until then, or for an election timeout,
    /// proposals are refused. A voter that is [`Role::Elected`] may do this too, because its disk may never take the term's first entry.
    ///
    /// # Errors
    /// [`QuorumError::NotLeader`].
    pub fn transfer_lead(&mut self, to: VoterId) -> Result<(), QuorumError> {
        if self.lost.is_some() || self.standing().role != Role::Elected {
            self.want_leader()?;
        }
        self.node.transfer_leader(to.raw());
        Ok(())
    }

    /// What to do now; to be asked until there is nothing, whenever something has happened.
    pub fn effects(&mut self) -> Option<Effects> {
        if self.lost.is_some() {
            return None;
        }
        let mut effects = Effects { send: mem::take(&mut self.released), ..Effects::default() };
        while effects.is_empty() && self.node.has_ready() {
            self.misbehave();
            self.name_term_start();
            self.take_ready(&mut effects);
            let standing = self.standing();
            effects.standing = (standing != self.standing).then_some(standing);
            self.standing = standing;
        }
        (!effects.is_empty()).then_some(effects)
    }

    /// All writes up to this number are on stable storage.
    pub fn written(&mut self, number: u64) {
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.number <= number) {
            self.released.extend(pending.messages);
        }
        self.node.on_persist_ready(number);
        let (log, installed) = (&self.node.raft.raft_log, self.node.store().checkpoint.index);
        if log.applied < installed && installed <= log.persisted {
            self.node.advance_apply_to(installed);
        }
        self.note_caught_up();
    }

    /// What a checkpoint written now has to say of itself, if it covers all that came as committed; `None` while
    /// a leader's is being installed, and before there is anything.
    #[must_use]
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let log = &self.node.raft.raft_log;
        let term = log.term(log.applied).ok().filter(|term| *term > 0)?;
        Some(Checkpoint { index: log.applied, term, members: self.members() })
    }

    /// Forget the entries that are in a checkpoint on stable storage. Who lacks them is sent the checkpoint from now on.
    pub fn compact(&mut self, checkpoint: Checkpoint) {
        if checkpoint.index > self.node.store().checkpoint.index {
            self.node.mut_store().compact(checkpoint);
        }
    }

    /// Say whether the checkpoint of a message to `to` has arrived. Until then it is sent nothing else.
    pub fn checkpoint_sent(&mut self, to: VoterId, arrived: bool) {
        let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(to.raw(), status);
    }

    /// Say to an observer, which is no member, what the leader would say to a learner that has everything up to `index`, as far as that is
    /// applied here. Its answers are for nobody. `None` if no leader is known, or the observer has more.
    #[must_use]
    pub fn relay(&self, to: VoterId, index: u64) -> Option<Message> {
        let (raft, log) = (&self.node.raft, self.node.store());
        let commit =
            if planted(Mutant::RelaysUncommitted) { log.last_index().ok()? } else { raft.raft_log.applied };
        let from = self.leader().filter(|_| index <= commit)?.raw();
        let mut message =
            eraftpb::Message { from, to: to.raw(), term: raft.term, ..eraftpb::Message::default() };
        if index < log.checkpoint.index {
            message.msg_type = MessageType::MsgSnapshot;
            message.set_snapshot(log.snapshot(0, to.raw()).ok()?);
        } else {
            let entries =
                log.entries(index + 1, commit + 1, APPEND_BYTES_MAX, GetEntriesContext::empty(false));
            message.msg_type = MessageType::MsgAppend;
            (message.index, message.log_term, message.commit) = (index, log.term(index).ok()?, commit);
            message.set_entries(entries.ok()?.into());
        }
        Message::of_raft(message)
    }

    /// The last entry that is known to be committed, whether it is durable here or not.
    #[must_use]
    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// The present role and term.
    #[must_use]
    pub fn standing(&self) -> Standing {
        let raft = &self.node.raft;
        let role = match (raft.state, VoterId::from_raw(raft.leader_id)) {
            (StateRole::Leader, _) if raft.apply_to_current_term() || planted(Mutant::LeadsBeforeOwnTerm) => {
                Role::Leader
            }
            (StateRole::Leader, _) => Role::Elected,
            (_, Some(leader)) => Role::Follower { leader },
            (_, None) => Role::Unled,
        };
        Standing { term: raft.term, role }
    }

    /// Who leads, as far as this voter knows.
    #[must_use]
    pub fn leader(&self) -> Option<VoterId> {
        VoterId::from_raw(self.node.raft.leader_id)
    }

    /// The last entry that a member is known to have, if this voter leads.
    #[must_use]
    pub fn matched(&self, member: VoterId) -> Option<u64> {
        let raft = &self.node.raft;
        let progress = raft.prs().get(member.raw()).filter(|_| raft.state == StateRole::Leader)?;
        Some(progress.matched)
    }

    /// The members, by what is applied here.
    #[must_use]
    pub fn members(&self) -> Membership {
        Membership::of_conf_state(&self.node.raft.prs().conf().to_conf_state())
    }

    fn want_leader(&self) -> Result<(), QuorumError> {
        match self.lost {
            Some(lost) => Err(lost),
            None if self.standing().role == Role::Leader => Ok(()),
            None => Err(QuorumError::NotLeader { leader: self.leader().filter(|leader| *leader != self.me) }),
        }
    }

    fn append(&mut self, payload: Payload) -> Result<u64, QuorumError> {
        self.want_leader()?;
        let entry = payload.into_raft();
        let bytes = entry.data.len() + entry.context.len();
        if bytes > ENTRY_BYTES_MAX {
            return Err(QuorumError::EntrySize { bytes });
        }
        let log = &self.node.raft.raft_log;
        if self.node.store().bytes() + log.unstable.entries_size + bytes > LOG_BYTES_MAX {
            return Err(QuorumError::Busy);
        }
        let mut message = eraftpb::Message { from: self.me.raw(), ..eraftpb::Message::default() };
        message.msg_type = MessageType::MsgPropose;
        message.set_entries(vec![entry].into());
        self.node.step(message).map_err(|_| QuorumError::Busy)?;
        Ok(self.node.raft.raft_log.last_index())
    }

    /// Refuse what raft would panic about. It is told of no entry beyond the end of its log.
    fn check(&mut self, message: &eraftpb::Message) -> Result<(), QuorumError> {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        let claimed = message.index.max(message.reject_hint);
        match message.msg_type {
            _ if self.lost.is_some() => {}
            _ if message.to != self.me.raw() => {
                let to = VoterId::from_raw(message.to).expect("checked when it was decoded");
                return Err(QuorumError::NotForMe { to });
            }
            MessageType::MsgAppendResponse
                if raft.state == StateRole::Leader && message.term == raft.term && claimed > last =>
            {
                let from = VoterId::from_raw(message.from).expect("checked when it was decoded");
                return Err(QuorumError::AheadOfLeader { from, index: claimed, last });
            }
            _ => self.lost = self.divergence(message).map(|index| QuorumError::Diverged { index }),
        }
        self.lost.map_or(Ok(()), Err)
    }

    /// Whether everything that raft knows is on stable storage.
    fn is_written(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.pending.is_empty() && log.persisted == log.last_index()
    }

    /// Raft begins a term with an entry that says nothing: have it say what it shall, wherever raft has it already.
    fn name_term_start(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader || self.begun == raft.term {
            return;
        }
        self.begun = raft.term;
        let unstable = &mut raft.r.raft_log.unstable;
        let sent = raft.msgs.iter_mut().flat_map(|message| message.entries.iter_mut());
        for entry in unstable.entries.iter_mut().chain(sent) {
            if entry.term == self.begun && entry.data.is_empty() {
                entry.context = self.term_start.clone();
            }
        }
        unstable.entries_size += self.term_start.len();
    }

    fn take_ready(&mut self, effects: &mut Effects) {
        let mut ready = self.node.ready();
        let (number, must_write) = (ready.number(), ready.must_sync());
        let install = (!ready.snapshot().is_empty()).then(|| Checkpoint::of_raft(ready.snapshot()));
        let (entries, committed) = (ready.take_entries(), ready.take_committed_entries());
        let messages = [ready.take_messages(), ready.take_persisted_messages()].concat();
        if let Some(checkpoint) = &install {
            self.node.mut_store().install(checkpoint.clone());
        }
        self.node.mut_store().append(&entries);
        self.node.advance_append_async(ready);

        if must_write {
            let ballot = self.new_ballot();
            self.pending.push_back(Pending { number, has_ballot: ballot.is_some(), messages: Vec::new() });
            let entries = entries.iter().map(Entry::of_raft).collect();
            effects.write = Some(Write { number, install, ballot, entries });
        } else if self.pending.is_empty() {
            self.node.on_persist_ready(number);
        }
        self.send(messages, effects);
        effects.committed = committed.iter().map(Entry::of_raft).collect();
        self.apply(&effects.committed);
    }

    fn new_ballot(&mut self) -> Option<Ballot> {
        let raft = &self.node.raft;
        let ballot = Ballot { term: raft.term, vote: VoterId::from_raw(raft.vote) };
        let is_new = mem::replace(&mut self.ballot, ballot) != ballot;
        let vote = if planted(Mutant::ForgetsVote) { None } else { ballot.vote };
        is_new.then_some(Ballot { vote, ..ballot })
    }

    /// A leader's entries may go out while they are being written here: it does not count itself before. Everything else
    /// tells of something that must not be forgotten: also that there is this leader, where it needed nobody's vote.
    fn send(&mut self, messages: Vec<eraftpb::Message>, effects: &mut Effects) {
        let messages = messages.into_iter().filter_map(Message::of_raft);
        let has_ballot = self.pending.iter().any(|pending| pending.has_ballot);
        let leads = self.node.raft.state == StateRole::Leader;
        let at_once = (leads && (!has_ballot || planted(Mutant::SendsBeforeBallot)))
            || planted(Mutant::SendsBeforeDurable);
        match self.pending.back_mut() {
            Some(pending) if !at_once => pending.messages.extend(messages),
            _ => effects.send.extend(messages),
        }
    }

    fn apply(&mut self, committed: &[Entry]) {
        for entry in committed {
            if let Payload::Members { members, .. } = &entry.payload {
                self.apply_members(members);
            }
        }
        if let Some(last) = committed.last() {
            self.node.advance_apply_to(last.index);
        }
    }

    fn apply_members(&mut self, members: &Membership) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader && !members.voters.contains(&self.me) {
            // An earlier leader asked for it. Raft cannot lead without being a member.
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        for step in self.members().steps_to(members) {
            self.node.apply_conf_change(&step).expect("one member at a time, and always a voter");
        }
    }

    /// What a raft with other bugs than ours would do.
    fn misbehave(&mut self) {
        let raft = &mut self.node.raft;
        let last = raft.raft_log.last_index();
        if planted(Mutant::CommitsByCount) && raft.state == StateRole::Leader {
            let counted = raft.mut_prs().maximal_committed_index().0;
            raft.raft_log.commit_to(counted.min(last));
        }
        if planted(Mutant::AppliesUncommitted) {
            raft.raft_log.commit_to(last);
        }
    }
}
