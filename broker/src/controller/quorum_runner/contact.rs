//! When the active controller last heard from the other voters, and which leases it may therefore grant. Pure.
//!
//! A controller that is cut off takes up to two election timeouts to step down, and its successor may be elected after one. A lease
//! that it granted in between would outlast the session that the successor allows before it fences the broker.

use std::collections::BTreeMap;
use std::time::Duration;

use replication::quorum::VoterId;
use runtime::Monotonic;

/// The shortest election timeout: a voter supports no other candidate for this long after it has heard the leader.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// The least time that a new controller gives its predecessor before it fences it ([`replication::Sessions::note_former`]).
const FORMER_SESSION_MIN: Duration = Duration::from_secs(1);

/// A member that has been silent for this long is no longer reported as caught up, or as the leader.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The replies that this node has received as the leader.
#[derive(Debug, Default)]
pub(super) struct Replies {
    /// The last two ticks, the older one first.
    ticks: [Monotonic; 2],
    replied_at: BTreeMap<VoterId, Monotonic>,
}

/// When the voters were last known to follow this node.
#[derive(Debug, Clone, Copy)]
pub(in crate::controller) struct Contact {
    majority: Monotonic,
    /// A majority of the voters that does not include this node, if there are enough.
    majority_of_others: Option<Monotonic>,
    all: Monotonic,
}

impl Replies {
    pub(super) const fn tick(&mut self, now: Monotonic) {
        self.ticks = [self.ticks[1], now];
    }

    /// Note a reply. It is dated to the tick before the last one, so that a reply that has waited in the socket while this process was
    /// paused does not count as recent.
    pub(super) fn note(&mut self, from: VoterId) {
        self.replied_at.insert(from, self.ticks[0]);
    }

    /// Whether a member has stopped replying.
    pub(super) fn is_silent(&self, member: VoterId) -> bool {
        self.replied_at.get(&member).is_some_and(|at| self.ticks[0].since(*at) > SILENCE_MAX)
    }

    /// The contact with the voters other than this node, which always follows itself.
    pub(super) fn contact(&self, others: impl Iterator<Item = VoterId>, now: Monotonic) -> Contact {
        let replied_at = |voter| self.replied_at.get(&voter).copied().unwrap_or(Monotonic(0));
        let mut times: Vec<Monotonic> = others.map(replied_at).chain([now]).collect();
        times.sort_unstable();
        let middle = (times.len() - 1) / 2;
        Contact {
            majority: times[middle],
            majority_of_others: middle.checked_sub(1).map(|place| times[place]),
            all: times[0],
        }
    }
}

impl Contact {
    /// Whether no successor can have been elected yet, so that any successor allows a whole session from `now` on.
    pub(in crate::controller) fn may_grant_leases(self, now: Monotonic) -> bool {
        now.since(self.majority) < ELECTION_TIMEOUT_MIN
    }

    /// Whether the voters that still reply could elect a successor without this node's vote.
    pub(in crate::controller) fn has_quorum_without_self(self, now: Monotonic) -> bool {
        self.majority_of_others.is_some_and(|at| now.since(at) < ELECTION_TIMEOUT_MIN)
    }

    /// The earliest time at which a successor may fence this node. It counts the session from when it last heard this node.
    pub(in crate::controller) fn own_lease_end(self, session: Duration) -> Monotonic {
        (self.all + session).max(self.majority + ELECTION_TIMEOUT_MIN + FORMER_SESSION_MIN)
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(0) + Duration::from_millis(ms)
    }

    fn voter(number: u8) -> VoterId {
        VoterId::of(Uuid([number; 16])).expect("not zero")
    }

    #[test]
    fn leases_and_handovers_depend_on_the_last_replies() {
        for (replied_ms, may_grant, own_end_ms, is_replaceable) in [
            (&[][..], true, 12_000, false),
            (&[9_900], true, 11_900, false),
            (&[9_900, 9_800], true, 11_800, true),
            (&[9_900, 100], true, 11_400, false),
            (&[9_400, 9_400], false, 11_400, false),
            (&[9_900, 9_900, 9_000], true, 11_400, false),
            (&[9_900, 9_000, 9_000, 9_000], false, 11_000, false),
            (&[9_900, 9_900, 9_000, 9_000], true, 11_400, false),
            (&[9_900, 9_900, 9_900, 9_000], true, 11_400, true),
        ] {
            let mut replies = Replies::default();
            for (number, ms) in (1..).zip(replied_ms) {
                replies.tick(at(*ms));
                replies.tick(at(ms + 50));
                replies.note(voter(number));
            }
            let contact = replies.contact((1..).take(replied_ms.len()).map(voter), at(10_000));
            assert_eq!(contact.may_grant_leases(at(10_000)), may_grant, "{replied_ms:?}");
            assert_eq!(contact.own_lease_end(Duration::from_secs(2)), at(own_end_ms), "{replied_ms:?}");
            assert_eq!(contact.has_quorum_without_self(at(10_000)), is_replaceable, "{replied_ms:?}");
        }
    }

    #[test]
    fn a_reply_that_has_waited_during_a_pause_is_old() {
        let mut replies = Replies::default();
        replies.tick(at(1_000));
        replies.tick(at(4_000));
        replies.note(voter(1));
        assert!(!replies.contact([voter(1), voter(2)].into_iter(), at(4_000)).may_grant_leases(at(4_000)));
    }
}
