//! How a member that may have lost entries or votes takes part again without breaking a promise.
//!
//! | state | messages | votes | stands for election |
//! |---|---|---|---|
//! | held | dropped | no | no |
//! | below its floor | taken | for a candidate whose log reaches the floor | no |
//! | otherwise | taken | as in Raft | as in Raft |

use raft::eraftpb::{self, MessageType};
use raft::{INVALID_ID, ProgressState, StateRole};
use rkyv::{Archive, Deserialize, Serialize};

use super::Quorum;
use crate::mutant::{Mutant, planted};

/// A leader of release 0.2.0 never lowers what it knows of a follower. After this many heartbeats the follower forces a new term.
const UNHEEDED_HEARTBEATS_MAX: usize = 30;

/// The last entry of a log. A later term is newer, whatever the index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl Position {
    /// The entry with this term and index.
    #[must_use]
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term, index }
    }
}

/// An upper bound on what a member may have promised before it lost its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Floor {
    /// It may have voted in any term up to this one.
    pub term: u64,
    /// It may have acknowledged entries up to here.
    pub position: Position,
}

#[derive(Debug, Default)]
pub(super) struct Abstention {
    pub(super) is_held: bool,
    floor: Option<Position>,
    has_lost_entries: bool,
    unheeded_heartbeats: usize,
}

impl Quorum {
    /// Take no part until [`Quorum::release`].
    pub fn hold(&mut self) {
        if !std::mem::replace(&mut self.abstention.is_held, true) {
            let raft = &mut self.node.raft;
            raft.become_follower(raft.term, INVALID_ID);
        }
    }

    /// Take part, if this member is held. With a floor, it casts no further vote up to the floor's term.
    pub fn release(&mut self, floor: Option<Floor>) {
        if !std::mem::take(&mut self.abstention.is_held) {
            return;
        }
        if let Some(Floor { term, position }) = floor.filter(|_| !planted(Mutant::IgnoresFloor)) {
            let raft = &mut self.node.raft;
            raft.become_follower(term.max(raft.term), INVALID_ID);
            if raft.vote == INVALID_ID {
                raft.vote = self.me.raw();
            }
            self.abstention.floor = Some(position);
            self.note_caught_up();
        }
        if !self.abstains() && self.is_written() && self.members().voters.iter().eq([&self.me]) {
            let _ = self.node.campaign();
        }
    }

    /// Whether this member takes no part at all.
    #[must_use]
    pub const fn is_held(&self) -> bool {
        self.abstention.is_held
    }

    /// Whether this member is held, or below its floor.
    #[must_use]
    pub const fn abstains(&self) -> bool {
        self.abstention.is_held || self.abstention.floor.is_some()
    }

    /// Whether a leader has known of entries that this member acknowledged and no longer had.
    #[must_use]
    pub const fn has_lost_entries(&self) -> bool {
        self.abstention.has_lost_entries
    }

    /// The last entry of the log.
    #[must_use]
    pub fn last_entry(&self) -> Position {
        let log = &self.node.raft.raft_log;
        Position::new(log.last_term(), log.last_index())
    }

    /// The log that a candidate needs for this member's vote.
    #[must_use]
    pub fn position(&self) -> Position {
        self.last_entry().max(self.abstention.floor.unwrap_or_default())
    }

    /// End the abstention once the durable log reaches the floor.
    pub(super) fn note_caught_up(&mut self) {
        let log = &self.node.raft.raft_log;
        let durable = || Position::new(log.term(log.persisted).unwrap_or(0), log.persisted);
        self.abstention.floor.take_if(|floor| durable() >= *floor);
    }

    /// Let a tick pass without standing for election. A silent leader is given up, so that another candidate can get this vote.
    pub(super) fn tick_abstaining(&mut self) {
        let raft = &mut self.node.raft;
        if raft.leader_id != INVALID_ID {
            raft.election_elapsed += 1;
            if raft.election_elapsed >= self.election_ticks {
                raft.become_follower(raft.term, INVALID_ID);
            }
        }
    }

    /// What raft is given in place of a message, if anything.
    pub(super) fn screen(&mut self, message: eraftpb::Message) -> Option<eraftpb::Message> {
        let (floor, term) = (self.abstention.floor, self.node.raft.term);
        match message.msg_type {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                (Some(Position::new(message.log_term, message.index)) >= floor).then_some(message)
            }
            MessageType::MsgTimeoutNow => (floor.is_none() && self.is_written()).then_some(message),
            MessageType::MsgHeartbeat if message.term >= term => Some(self.screen_heartbeat(message)),
            MessageType::MsgAppendResponse if message.reject && message.term == term => {
                self.forget_match(&message);
                Some(message)
            }
            _ => Some(message),
        }
    }

    /// A heartbeat commits what the leader remembers of this log, which may have gone back since.
    fn screen_heartbeat(&mut self, mut heartbeat: eraftpb::Message) -> eraftpb::Message {
        let last = self.last_entry();
        let is_beyond = heartbeat.commit > last.index;
        let abstention = &mut self.abstention;
        abstention.unheeded_heartbeats = if is_beyond { abstention.unheeded_heartbeats + 1 } else { 0 };
        if is_beyond && abstention.floor.is_none() {
            abstention.has_lost_entries = true;
            abstention.floor = Some(Position::new(heartbeat.term, heartbeat.commit));
        }
        // Only a log that ends in the leader's term is known to be a prefix of the leader's.
        let is_unverified = last.term != heartbeat.term;
        if abstention.unheeded_heartbeats > UNHEEDED_HEARTBEATS_MAX {
            self.node.raft.become_follower(heartbeat.term + 1, INVALID_ID);
        } else if is_beyond || (is_unverified && abstention.floor.is_some() && heartbeat.commit > 0) {
            // Raft rejects this empty append, and so tells the leader where the log ends.
            heartbeat.msg_type = MessageType::MsgAppend;
            (heartbeat.index, heartbeat.log_term) = (heartbeat.commit, heartbeat.term);
            heartbeat.commit = 0;
        } else if is_unverified {
            heartbeat.commit = 0;
        }
        heartbeat
    }

    /// A follower that rejects an entry which it has acknowledged went back. Raft would take the rejection for a late one.
    fn forget_match(&mut self, rejection: &eraftpb::Message) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader
            && rejection.from != self.me.raw()
            && let Some(progress) = raft.mut_prs().get_mut(rejection.from)
            && progress.state != ProgressState::Snapshot
            && (1..=progress.matched).contains(&rejection.index)
        {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = rejection.index + 1;
        }
    }

    /// The index at which a leader's log differs from entries that this member knows to be committed.
    pub(super) fn divergence(&self, message: &eraftpb::Message) -> Option<u64> {
        let log = &self.node.raft.raft_log;
        let first = match message.msg_type {
            _ if message.term < self.node.raft.term => return None,
            MessageType::MsgAppend => (message.index, message.log_term),
            MessageType::MsgSnapshot => {
                let snapshot = message.get_snapshot().get_metadata();
                (snapshot.index, snapshot.term)
            }
            _ => return None,
        };
        let newest = log.term(log.committed).ok().filter(|term| *term > 0)?;
        let differs = |(index, term): &(u64, u64)| {
            *term > newest || log.term(*index).is_ok_and(|own| own != 0 && own != *term)
        };
        let entries = std::iter::once(first).chain(message.entries.iter().map(|it| (it.index, it.term)));
        entries.take_while(|(index, _)| *index <= log.committed).find(differs).map(|(index, _)| index)
    }
}
