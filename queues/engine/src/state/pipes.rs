//! The receiving ends of a store's pipes.

use std::collections::{BTreeMap, VecDeque};

use queue_types::{ConsumerId, FromStore, Message, Outcome, PipeId, QueueId, Sender, ToStore};
use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::windows::Windows;

/// What a store remembers about a command until its sender has seen the answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Note {
    Outcome(Outcome),
    /// [`Outcome::Got`] without the message.
    Got(Entry, u64),
    /// A resuming gateway does not name this consumer, because it does not know yet that it is attached.
    Attached(QueueId, ConsumerId),
    /// The consumer's missed deliveries must precede this answer.
    Detached(ConsumerId),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum PipeChange {
    /// Open a pipe with the next id.
    Open {
        sender: Sender,
        attempt: u64,
    },
    /// The commands through `last` are applied, and the sender has the answers through `seen`.
    Applied {
        pipe: PipeId,
        last: u64,
        seen: u64,
        notes: VecDeque<(u64, Note)>,
    },
    Close(PipeId),
}

/// What only the leader knows about a pipe.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// Whether the sender has opened or resumed the pipe with this leader.
    pub(crate) is_connected: bool,
    pub(crate) heard_at: u64,
    /// The last applied command. It is ahead of the logged one after commands that changed nothing.
    pub(crate) applied: u64,
    pub(crate) seen: u64,
    /// Whether the open batch has a command whose number is not logged yet.
    pub(crate) must_log: bool,
    pub(crate) unlogged: VecDeque<(u64, Note)>,
    /// The outcomes for the next answer.
    pub(crate) outcomes: Vec<(u64, Outcome)>,
    /// The events since the last poll.
    pub(crate) events: Vec<FromStore>,
    /// Frames that wait for a newer table or for a read.
    pub(crate) parked: VecDeque<ToStore>,
    pub(crate) windows: Windows,
    /// The messages that a parked `Resume` has collected, by offset.
    pub(crate) collected: BTreeMap<u64, Message>,
    /// The cache's `arrivals` at its last attempt.
    pub(crate) collected_at: Option<u64>,
}

impl Session {
    /// Queue an event. A sender that is not connected gets what it has missed when it resumes.
    pub(crate) fn send(&mut self, event: FromStore) {
        if self.is_connected {
            self.events.push(event);
        }
    }

    /// Answer all applied commands.
    pub(crate) fn answer(&mut self) {
        if let Some(FromStore::Answered { through, outcomes }) = self.events.last_mut() {
            *through = self.applied;
            outcomes.append(&mut self.outcomes);
        } else {
            let outcomes = std::mem::take(&mut self.outcomes);
            self.send(FromStore::Answered { through: self.applied, outcomes });
        }
    }

    /// Note that the sender has all answers through `seen`, also those that an earlier leader gave without logging them.
    pub(crate) fn acknowledge(&mut self, seen: u64) {
        self.seen = self.seen.max(seen);
        self.applied = self.applied.max(seen);
        forget(&mut self.unlogged, seen);
    }
}

fn forget(notes: &mut VecDeque<(u64, Note)>, seen: u64) {
    while notes.pop_front_if(|(number, _)| *number <= seen).is_some() {}
    if notes.is_empty() {
        notes.shrink_to(16);
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pipe {
    pub(crate) sender: Sender,
    pub(crate) attempt: u64,
    pub(crate) last: u64,
    pub(crate) notes: VecDeque<(u64, Note)>,
    #[serde(skip)]
    pub(crate) session: Session,
}

impl Pipe {
    /// The notes of the commands whose answers the sender may lack, in order.
    pub(crate) fn unseen(&self) -> impl Iterator<Item = &(u64, Note)> {
        self.notes.iter().chain(&self.session.unlogged).filter(|(number, _)| *number > self.session.seen)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pipes {
    pub(crate) open: BTreeMap<PipeId, Pipe>,
    pub(crate) newest: PipeId,
}

impl Pipes {
    pub(crate) fn apply(&mut self, change: &PipeChange) -> Option<()> {
        match change {
            &PipeChange::Open { sender, attempt } => {
                self.newest.0 = self.newest.0.checked_add(1)?;
                let pipe =
                    Pipe { sender, attempt, last: 0, notes: VecDeque::new(), session: Session::default() };
                self.open.insert(self.newest, pipe);
            }
            PipeChange::Applied { pipe, last, seen, notes } => {
                let pipe = self.open.get_mut(pipe)?;
                pipe.last = *last;
                pipe.notes.extend(notes.iter().cloned());
                forget(&mut pipe.notes, *seen);
            }
            PipeChange::Close(pipe) => drop(self.open.remove(pipe)?),
        }
        Some(())
    }

    pub(crate) fn of(&self, sender: Sender) -> Option<PipeId> {
        self.open.iter().find(|(_, pipe)| pipe.sender == sender).map(|(id, _)| *id)
    }

    pub(crate) fn select(&self, filter: impl Fn(&Pipe) -> bool) -> Vec<PipeId> {
        self.open.iter().filter(|(_, pipe)| filter(pipe)).map(|(id, _)| *id).collect()
    }
}
