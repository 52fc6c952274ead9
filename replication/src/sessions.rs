//! Which brokers are alive, as the active controller sees it, and when one that wants to leave may (KIP-631).

use std::collections::BTreeMap;

use model::{BrokerEpoch, NodeId, Offset};
use rkyv::{Archive, Deserialize, Serialize};

use crate::Millis;

/// What counts at most of the time between two looks: a controller that did not look has not heard anybody either.
const LOOK_MAX_MS: u64 = 500;

/// How long a former controller has at least to find the one that has taken its place.
const FORMER_MS: u64 = 1_000;

/// What a broker may do.
///
/// | from | when its heartbeat | to |
/// |---|---|---|
/// | `Fenced` | has applied all that was committed when it was first heard as fenced | `Active` |
/// | `Active` | wants to leave, and leads | `Leaving` |
/// | `Leaving` | says so when it leads nothing, and every active broker has applied that | `Gone` |
/// | `Fenced`, or `Active` without a leadership | wants to leave | `Gone` |
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub enum BrokerRole {
    /// Neither leads nor joins an ISR.
    Fenced,
    /// Serves.
    Active,
    /// Serves until others lead what it led.
    Leaving,
    /// May end.
    Gone,
}

/// What a broker says several times a second (BrokerHeartbeat).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Who.
    pub node: NodeId,
    /// Its incarnation.
    pub epoch: BrokerEpoch,
    /// The last metadata offset that it has applied.
    pub applied: Offset,

    /// It is to end.
    pub wants_shutdown: bool,
}

/// The sessions of all registered brokers. What role each has is in the metadata; this is what only the active
/// controller knows, and a new one learns anew.
///
/// Invariant: nobody is given up before a whole session has passed in which this node could have heard it.
#[derive(Debug, Clone)]
pub struct Sessions {
    timeout_ms: u64,
    sessions: BTreeMap<NodeId, Session>,
    looked_at: Millis,
}

#[derive(Debug, Clone, Copy)]
struct Session {
    epoch: BrokerEpoch,
    heard_at: Millis,
    /// Its machine refuses connections where it listened.
    is_dead: bool,
    applied: Offset,
    /// The metadata as far as it went when the broker began to leave: whoever has applied it knows the new leaders.
    left_at: Option<Offset>,
    /// The same when it was first heard as fenced: with that it knows what it leads no more.
    fenced_at: Option<Offset>,
}

impl Sessions {
    /// Take over as the controller: all have a full session from `now` on.
    #[must_use]
    pub fn new(
        timeout_ms: u64,
        brokers: impl IntoIterator<Item = (NodeId, BrokerEpoch)>,
        now: Millis,
    ) -> Self {
        let mut sessions = Self { timeout_ms, sessions: BTreeMap::new(), looked_at: now };
        brokers.into_iter().for_each(|(node, epoch)| sessions.register(node, epoch, now));
        sessions
    }

    /// Take into account that the former controller was last heard at `heard_at`, by its messages to the quorum: its silence has made
    /// this node the controller, and is not to be waited for twice.
    pub fn note_former(&mut self, node: NodeId, heard_at: Millis, now: Millis) {
        let least = Millis((now.0 + FORMER_MS).saturating_sub(self.timeout_ms));
        if let Some(session) = self.sessions.get_mut(&node) {
            session.heard_at = heard_at.max(least).min(now);
        }
    }

    /// Begin the session of a new incarnation.
    pub fn register(&mut self, node: NodeId, epoch: BrokerEpoch, now: Millis) {
        let session = Session {
            epoch,
            heard_at: now,
            is_dead: false,
            applied: Offset(-1),
            left_at: None,
            fenced_at: None,
        };
        self.sessions.insert(node, session);
    }

    /// Note a heartbeat, before anything else that waits for the controller: a busy one must not fence those whom it keeps
    /// waiting (KAFKA-15019).
    ///
    /// # Errors
    /// [`SessionError`]: the broker has to register.
    pub fn hear(&mut self, heartbeat: &Heartbeat, now: Millis) -> Result<(), SessionError> {
        let Heartbeat { node, epoch: given, applied, .. } = *heartbeat;
        let session = self.sessions.get_mut(&node).ok_or(SessionError::NotRegistered { node })?;
        if given != session.epoch {
            return Err(SessionError::StaleBrokerEpoch { node, given, current: session.epoch });
        }
        (session.heard_at, session.is_dead) = (now, false);
        session.applied = session.applied.max(applied);
        Ok(())
    }

    /// Whether a broker's last life may still be there.
    #[must_use]
    pub fn is_heard(&self, node: NodeId, now: Millis) -> bool {
        let is_over = |session: &Session| session.is_dead || now.since(session.heard_at) >= self.timeout_ms;
        self.sessions.get(&node).is_some_and(|session| !is_over(session))
    }

    /// For how many milliseconds a broker has not been heard, and the last metadata offset that it had applied then.
    #[must_use]
    pub fn last_heard(&self, node: NodeId, now: Millis) -> Option<(u64, Offset)> {
        self.sessions.get(&node).map(|session| (now.since(session.heard_at), session.applied))
    }

    /// Decide what a broker that was just heard may do from now on. `is_leader` says whether it leads any partition, `committed`
    /// how far the metadata goes, and `brokers` who has which role.
    pub fn next_role(
        &mut self,
        heartbeat: &Heartbeat,
        role: BrokerRole,
        is_leader: bool,
        committed: Offset,
        brokers: &BTreeMap<NodeId, BrokerRole>,
    ) -> BrokerRole {
        let node = heartbeat.node;
        if let Some(session) = self.sessions.get_mut(&node).filter(|_| role != BrokerRole::Fenced) {
            session.fenced_at = None;
        }
        match role {
            BrokerRole::Fenced if heartbeat.wants_shutdown => BrokerRole::Gone,
            BrokerRole::Fenced => {
                let is_caught_up = self.sessions.get_mut(&node).is_some_and(|session| {
                    session.fenced_at.get_or_insert(committed);
                    session.fenced_at.take_if(|at| heartbeat.applied >= *at).is_some()
                });
                if is_caught_up { BrokerRole::Active } else { BrokerRole::Fenced }
            }
            BrokerRole::Active if !heartbeat.wants_shutdown => BrokerRole::Active,
            BrokerRole::Active | BrokerRole::Leaving if is_leader => {
                self.note_leaving(node, None);
                BrokerRole::Leaving
            }
            BrokerRole::Active | BrokerRole::Gone => BrokerRole::Gone,
            BrokerRole::Leaving => {
                let left_at = self.note_leaving(node, Some(committed));
                let knows = |other: &NodeId| {
                    self.sessions.get(other).is_some_and(|session| Some(session.applied) >= left_at)
                };
                let mut others =
                    brokers.iter().filter(|(other, role)| **other != node && **role == BrokerRole::Active);
                if others.all(|(other, _)| knows(other)) { BrokerRole::Gone } else { BrokerRole::Leaving }
            }
        }
    }

    /// Note from where on the metadata has others lead what `node` led; once that is known it stays.
    fn note_leaving(&mut self, node: NodeId, at: Option<Offset>) -> Option<Offset> {
        let session = self.sessions.get_mut(&node)?;
        session.left_at = at.map(|at| session.left_at.unwrap_or(at));
        session.left_at
    }

    /// Note that a broker's process is gone: a connection to it was reset, and the next one refused. That incarnation's session is
    /// over at once.
    pub fn note_death(&mut self, node: NodeId, epoch: BrokerEpoch) {
        if let Some(session) = self.sessions.get_mut(&node).filter(|session| session.epoch == epoch) {
            session.is_dead = true;
        }
    }

    /// List the brokers whose session is over, fenced ones among them. To be called every 100 ms or so.
    pub fn expired(&mut self, now: Millis) -> Vec<NodeId> {
        let uncounted = now.since(self.looked_at).saturating_sub(LOOK_MAX_MS);
        if uncounted > 0 {
            let later = |heard_at: Millis| Millis(heard_at.0 + uncounted).min(now);
            self.sessions.values_mut().for_each(|session| session.heard_at = later(session.heard_at));
        }
        self.looked_at = now;
        let is_over = |session: &Session| session.is_dead || now.since(session.heard_at) >= self.timeout_ms;
        self.sessions.iter().filter(|(_, session)| is_over(session)).map(|(node, _)| *node).collect()
    }
}

/// Why a heartbeat does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SessionError {
    /// Nobody knows the broker (`BROKER_ID_NOT_REGISTERED`).
    #[error("node {node} is not registered")]
    NotRegistered {
        /// Who.
        node: NodeId,
    },
    /// A later incarnation has registered (`STALE_BROKER_EPOCH`).
    #[error("node {node} has registered again: broker epoch {given} is stale, the current one is {current}")]
    StaleBrokerEpoch {
        /// Who.
        node: NodeId,
        /// The heartbeat's.
        given: BrokerEpoch,
        /// The known one.
        current: BrokerEpoch,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT_MS: u64 = 2_000;

    /// Brokers 1 to 3, each registered at the metadata offset of ten times its id.
    fn sessions() -> Sessions {
        let brokers = (1..4).map(|node| (NodeId(node), BrokerEpoch(i64::from(node) * 10)));
        Sessions::new(TIMEOUT_MS, brokers, Millis(0))
    }

    fn heartbeat(node: i32, applied: i64) -> Heartbeat {
        let epoch = BrokerEpoch(i64::from(node) * 10);

        Heartbeat { node: NodeId(node), epoch, applied: Offset(applied), wants_shutdown: false }
    }

    /// Look every 100 ms from `from` to `to`; nobody may be over before that.
    fn look(sessions: &mut Sessions, from: u64, to: u64) -> Vec<NodeId> {
        let early: Vec<_> = (from..to).step_by(100).flat_map(|now| sessions.expired(Millis(now))).collect();
        assert_eq!(early, [], "before {to} ms");
        sessions.expired(Millis(to))
    }

    #[test]
    fn who_is_silent_for_a_session_is_over() {
        let mut sessions = sessions();
        assert_eq!(look(&mut sessions, 0, 1_000), []);
        sessions.hear(&heartbeat(2, 50), Millis(1_000)).unwrap();
        assert_eq!(look(&mut sessions, 1_000, 2_000), [NodeId(1), NodeId(3)]);
    }

    #[test]
    fn time_in_which_the_controller_was_away_does_not_count() {
        let mut sessions = sessions();
        assert_eq!(look(&mut sessions, 0, 1_000), []);
        assert_eq!(look(&mut sessions, 5_000, 5_500), [1, 2, 3].map(NodeId));
    }

    /// One that has too much to do would otherwise never fence anybody.
    #[test]
    fn a_controller_that_is_often_away_finds_out_who_is_silent() {
        let mut sessions = sessions();
        for now in (0..5_000).step_by(1_250) {
            assert_eq!(sessions.expired(Millis(now)), []);
            sessions.hear(&heartbeat(2, 50), Millis(now)).unwrap();
        }
        assert_eq!(sessions.expired(Millis(5_000)), [NodeId(1), NodeId(3)]);
    }

    #[test]
    fn the_silence_of_a_former_controller_counts_from_its_beginning() {
        for (heard_at, over) in [(10_000, 12_000), (9_200, 11_200), (5_000, 11_000)] {
            let mut sessions = Sessions::new(TIMEOUT_MS, [(NodeId(1), BrokerEpoch(10))], Millis(10_000));
            sessions.note_former(NodeId(1), Millis(heard_at), Millis(10_000));
            assert_eq!(look(&mut sessions, 10_000, over), [NodeId(1)], "heard at {heard_at} ms");
        }
    }

    #[test]
    fn a_dead_process_needs_no_session_and_its_successor_has_one() {
        let mut sessions = sessions();
        sessions.note_death(NodeId(1), BrokerEpoch(9));
        assert_eq!(sessions.expired(Millis(100)), [], "of a former incarnation");
        sessions.note_death(NodeId(1), BrokerEpoch(10));
        assert_eq!(sessions.expired(Millis(200)), [NodeId(1)]);
        sessions.register(NodeId(1), BrokerEpoch(60), Millis(200));
        assert_eq!(sessions.expired(Millis(300)), []);
        let (node, given, current) = (NodeId(1), BrokerEpoch(10), BrokerEpoch(60));
        let stale = SessionError::StaleBrokerEpoch { node, given, current };
        assert_eq!(sessions.hear(&heartbeat(1, 50), Millis(300)), Err(stale));
        let node = NodeId(9);
        assert_eq!(sessions.hear(&heartbeat(9, 50), Millis(300)), Err(SessionError::NotRegistered { node }));
    }

    #[test]
    fn roles_follow_heartbeats() {
        use BrokerRole::{Active, Fenced, Gone};
        let brokers = BTreeMap::from([1, 2, 3].map(|node| (NodeId(node), Active)));
        for (role, applied, wants_shutdown, next) in [
            (Fenced, 49, false, Fenced),
            (Fenced, 50, false, Active),
            (Fenced, 10, true, Gone),
            (Active, 10, false, Active),
        ] {
            let heartbeat = Heartbeat { wants_shutdown, ..heartbeat(1, applied) };
            let given = sessions().next_role(&heartbeat, role, true, Offset(50), &brokers);
            assert_eq!(given, next, "{role:?} with {heartbeat:?}");
        }
    }

    #[test]
    fn who_leaves_waits_until_all_know_the_new_leaders() {
        let mut sessions = sessions();
        let brokers = [(1, BrokerRole::Leaving), (2, BrokerRole::Active), (3, BrokerRole::Fenced)];
        let brokers = BTreeMap::from(brokers.map(|(node, role)| (NodeId(node), role)));
        let leaving = Heartbeat { wants_shutdown: true, ..heartbeat(1, 70) };
        let next = |sessions: &mut Sessions, is_leader, committed| {
            sessions.next_role(&leaving, BrokerRole::Leaving, is_leader, Offset(committed), &brokers)
        };
        assert_eq!(next(&mut sessions, true, 60), BrokerRole::Leaving);
        sessions.hear(&heartbeat(2, 65), Millis(0)).unwrap();
        assert_eq!(next(&mut sessions, false, 70), BrokerRole::Leaving, "others have not applied offset 70");
        sessions.hear(&heartbeat(2, 70), Millis(0)).unwrap();
        assert_eq!(next(&mut sessions, false, 90), BrokerRole::Gone, "what came later does not matter");
    }
}
