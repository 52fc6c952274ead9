//! Who takes part in the quorum.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU64;

use bytes::{Buf, BufMut, Bytes};
use model::{DirectoryId, Uuid};
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};

use super::MEMBERS_MAX;
use crate::MalformedFrame;

/// A voter or learner: the first half of its directory id. Whoever comes back with an empty disk has another, so that
/// nobody counts on what the old disk promised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VoterId(NonZeroU64);

impl VoterId {
    /// The voter with this directory; `None` for ids that Kafka reserves.
    #[must_use]
    pub fn of(directory: DirectoryId) -> Option<Self> {
        Self::from_raw(directory.0.as_slice().get_u64())
    }

    /// A directory that this voter could have: as much of it as its id says.
    #[must_use]
    pub fn some_directory(self) -> DirectoryId {
        Uuid((u128::from(self.raw()) << 64).to_be_bytes())
    }

    pub(super) fn from_raw(id: u64) -> Option<Self> {
        NonZeroU64::new(id).map(Self)
    }

    pub(super) const fn raw(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VoterId({self})")
    }
}

/// A change of one member. A new voter is a learner first, so that it never holds up the others with an empty log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Let somebody copy the log.
    AddLearner(VoterId),
    /// Let a learner vote.
    Promote(VoterId),
    /// Have a voter only copy the log. A leader hands over first.
    Demote(VoterId),
    /// Part with a member. A leader hands over first.
    Remove(VoterId),
    /// Change nobody, only what else is on record about them.
    Keep,
}

/// The members of the quorum.
///
/// Invariant: nobody is both voter and learner, and there are [`MEMBERS_MAX`] at most.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    /// Whose copies and votes count.
    pub voters: BTreeSet<VoterId>,
    /// Who only copies.
    pub learners: BTreeSet<VoterId>,
}

impl Membership {
    /// Voters without learners.
    #[must_use]
    pub fn of_voters(voters: impl IntoIterator<Item = VoterId>) -> Self {
        Self { voters: voters.into_iter().collect(), learners: BTreeSet::new() }
    }

    /// The members after `change`; `None` if that does not fit.
    #[must_use]
    pub fn changed(&self, change: MemberChange) -> Option<Self> {
        let mut next = self.clone();
        let fits = match change {
            MemberChange::AddLearner(id) => !next.voters.contains(&id) && next.learners.insert(id),
            MemberChange::Promote(id) => next.learners.remove(&id) && next.voters.insert(id),
            MemberChange::Remove(id) => next.voters.remove(&id) || next.learners.remove(&id),
            MemberChange::Demote(id) => next.voters.remove(&id) && next.learners.insert(id),
            MemberChange::Keep => true,
        };
        (fits && next.is_valid(MEMBERS_MAX)).then_some(next)
    }

    fn is_valid(&self, members_max: usize) -> bool {
        !self.voters.is_empty()
            && self.voters.is_disjoint(&self.learners)
            && self.voters.len() + self.learners.len() <= members_max
    }

    /// The steps from here to `next`, of one member each. New voters are first, so that there is always one.
    pub(super) fn steps_to(&self, next: &Self) -> Vec<ConfChange> {
        let vote = next.voters.difference(&self.voters).map(|id| (ConfChangeType::AddNode, id));
        let learn = next.learners.difference(&self.learners).map(|id| (ConfChangeType::AddLearnerNode, id));
        let old = self.voters.union(&self.learners);
        let go = old.filter(|id| !next.voters.contains(id) && !next.learners.contains(id));
        vote.chain(learn)
            .chain(go.map(|id| (ConfChangeType::RemoveNode, id)))
            .map(|(change_type, id)| ConfChange { change_type, node_id: id.raw(), ..ConfChange::default() })
            .collect()
    }

    pub(super) fn to_conf_state(&self) -> ConfState {
        let raw = |ids: &BTreeSet<VoterId>| ids.iter().map(|id| id.raw()).collect();
        ConfState { voters: raw(&self.voters), learners: raw(&self.learners), ..ConfState::default() }
    }

    pub(super) fn of_conf_state(state: &ConfState) -> Self {
        let ids = |raw: &[u64]| raw.iter().filter_map(|id| VoterId::from_raw(*id)).collect();
        Self { voters: ids(&state.voters), learners: ids(&state.learners) }
    }

    pub(super) fn encode(&self, out: &mut impl BufMut) {
        for ids in [&self.voters, &self.learners] {
            out.put_u8(u8::try_from(ids.len()).expect("MEMBERS_MAX fits"));
            ids.iter().for_each(|id| out.put_u64(id.raw()));
        }
    }

    pub(super) fn decode(input: &mut Bytes) -> Result<Self, MalformedFrame> {
        let voters = decode_ids(input)?;
        let members = Self { voters, learners: decode_ids(input)? };
        // Who is sent a checkpoint stands among its learners, also an observer.
        members.is_valid(MEMBERS_MAX + 1).then_some(members).ok_or(MalformedFrame("impossible members"))
    }
}

fn decode_ids(input: &mut Bytes) -> Result<BTreeSet<VoterId>, MalformedFrame> {
    let malformed = MalformedFrame("the members");
    let count = input.try_get_u8().map_err(|_| malformed)?;
    let mut ids = BTreeSet::new();
    for _ in 0..count {
        let id = input.try_get_u64().ok().and_then(VoterId::from_raw).ok_or(malformed)?;
        if ids.last().is_some_and(|last| *last >= id) {
            return Err(malformed);
        }
        ids.insert(id);
    }
    Ok(ids)
}
