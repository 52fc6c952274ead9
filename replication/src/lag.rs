//! How long followers have lagged, and which ISR a leader wants for that.

use std::collections::BTreeSet;

use model::{NodeId, Offset};

use crate::{Action, Millis, PartitionReplica, ReplicationError, Role};

/// How long a needed member may lag. It is Kafka's default for every member.
const NEEDED_BEHIND_MS_MAX: u64 = 30_000;

/// How long a replica may lag before its leader wants another ISR.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LagLimits {
    /// A member leaves that has not had all that the leader had for so long (`replica.lag.time.max.ms`).
    pub behind_ms_max: u64,
    /// A member leaves that has had nothing new for so long although there is more: all producers wait for it.
    pub stalled_ms_max: u64,
    /// A replica joins that has kept up for so long: producers would wait for one that comes and goes each time it is in.
    pub joins_after_ms: u64,
}

impl LagLimits {
    /// Those that go with this `replica.lag.time.max.ms`.
    #[must_use]
    pub const fn of(behind_ms_max: u64) -> Self {
        Self { behind_ms_max, stalled_ms_max: behind_ms_max / 4, joins_after_ms: 1_000 }
    }
}

/// How a follower has kept up with its leader in this epoch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lag {
    /// When it last had all that the leader had.
    caught_up_at: Millis,
    /// When its log last grew, or had all; `None` until it is heard, since it may have to cut its log first.
    moved_at: Option<Millis>,
    /// Where the leader's log ended some time ago: who gets there had all at that time. Under load nobody ever ends where
    /// the leader does.
    goal: (Offset, Millis),
    /// Since when it has kept up, as reviews have found it.
    keeps_up_since: Option<Millis>,
}

impl Lag {
    /// Of a follower that has not been heard yet.
    pub(crate) const fn new(leader_end: Offset, now: Millis) -> Self {
        Self { caught_up_at: now, moved_at: None, goal: (leader_end, now), keeps_up_since: None }
    }

    /// Note where its log ends, and whether that is news.
    pub(crate) fn heard(&mut self, log_end: Offset, has_grown: bool, leader_end: Offset, now: Millis) {
        let has_all = log_end >= leader_end;
        if has_all || log_end >= self.goal.0 {
            self.caught_up_at = if has_all { now } else { self.goal.1 };
            self.goal = (leader_end, now);
        }
        if has_all || has_grown || self.moved_at.is_none() {
            self.moved_at = Some(now);
        }
    }

    fn is_too_long(&self, limits: LagLimits, now: Millis) -> bool {
        let is_stalled = self.moved_at.is_some_and(|moved_at| now.since(moved_at) > limits.stalled_ms_max);
        is_stalled || now.since(self.caught_up_at) > limits.behind_ms_max
    }

    /// Say whether it has kept up long enough to join.
    fn review(&mut self, limits: LagLimits, now: Millis) -> bool {
        let keeps_up = now.since(self.caught_up_at) <= limits.stalled_ms_max;
        self.keeps_up_since = if keeps_up { self.keeps_up_since.or(Some(now)) } else { None };
        self.keeps_up_since.is_some_and(|since| now.since(since) >= limits.joins_after_ms)
    }
}

/// How far a follower is behind, as its leader knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerLag {
    /// Where its log ends; `None` until it is heard in this epoch.
    pub log_end: Option<Offset>,
    /// How long ago it last had all that the leader had, if it lacks something.
    pub behind_ms: u64,
}

impl PartitionReplica {
    /// How far each of the others is behind, where this replica leads.
    pub fn follower_lags(&self, now: Millis) -> impl Iterator<Item = (NodeId, FollowerLag)> {
        let others =
            self.record.replicas.keys().filter(|node| self.role == Role::Leader && **node != self.node);
        others.map(move |node| {
            let log_end = self.progress(*node).map(|progress| progress.log_end);
            let lacks_any = log_end.is_none_or(|log_end| log_end < self.log_end);
            let lag = self.lags.get(node).filter(|_| lacks_any);
            let behind_ms = lag.map_or(0, |lag| now.since(lag.caught_up_at));
            (*node, FollowerLag { log_end, behind_ms })
        })
    }

    /// Let the members that a partition needs lag for 30 s, whatever the [`LagLimits`] are. One large batch can delay all followers at once.
    pub const fn keep_needed_members(&mut self) {
        self.keeps_needed_members = true;
    }

    /// With fewer members, writes would fail, or would be acknowledged with one copy of three or more.
    fn needed_members(&self) -> usize {
        if !self.keeps_needed_members {
            return 0;
        }
        self.config.min_insync_replicas().max(if self.record.replicas.len() >= 3 { 2 } else { 1 })
    }

    /// Look at how everybody keeps up, and ask for another ISR if that is due; else ask again for what has not been answered.
    pub(crate) fn review_isr(
        &mut self,
        limits: LagLimits,
        fenced: &BTreeSet<NodeId>,
        now: Millis,
        actions: &mut Vec<Action>,
    ) -> Result<(), ReplicationError> {
        self.want_leader()?;
        self.note_caught_up(now);
        let replicas =
            self.record.replicas.keys().copied().filter(|node| *node == self.node || !fenced.contains(node));
        let candidates: Vec<NodeId> =
            replicas.filter(|node| !self.record.has_left(*node, self.config)).collect();
        let (mut wanted, lagging): (BTreeSet<NodeId>, _) =
            candidates.into_iter().partition(|node| *node == self.node || self.belongs(*node, limits, now));
        let missing = self.needed_members().saturating_sub(wanted.len());
        wanted.extend(self.still_needed(lagging, missing, now));
        if wanted == *self.proposal.as_ref().unwrap_or(&self.record.isr) {
            actions.extend(self.unanswered());
            return Ok(());
        }
        self.propose_isr(wanted, actions)
    }

    /// Whether time alone changes nothing for this replica, as long as the same brokers are `fenced`: it needs no
    /// [`crate::Input::ReviewIsr`] before some other input.
    #[must_use]
    pub fn is_at_rest(&self, fenced: &BTreeSet<NodeId>) -> bool {
        let is_in_place = |node: &NodeId| {
            let has_all = self.progress(*node).is_some_and(|progress| progress.log_end >= self.log_end);
            self.record.isr.contains(node) == (has_all && !fenced.contains(node))
        };
        match self.role {
            Role::Leader => {
                self.proposal.is_none()
                    && self.settled.is_none()
                    && self.record.replicas.keys().all(is_in_place)
            }
            Role::Reconciling { leader } => leader.is_some() && self.objection.is_none() && !self.is_outdated,
            Role::Follower { .. } => true,
        }
    }

    /// Note who has all at this moment: they say nothing more.
    #[inline]
    pub(crate) fn note_caught_up(&mut self, now: Millis) {
        for (node, lag) in &mut self.lags {
            if self.progress.get(node).is_some_and(|progress| progress.log_end >= self.log_end) {
                lag.heard(self.log_end, false, self.log_end, now);
            }
        }
    }

    /// The lagging members that stay, because the ISR would be `missing` so many.
    ///
    /// Only those with the longest logs stay, so no record is committed without them. Equal logs all stay, since any may finish first.
    fn still_needed(&self, mut lagging: BTreeSet<NodeId>, missing: usize, now: Millis) -> BTreeSet<NodeId> {
        let is_recent = |lag: &Lag| now.since(lag.caught_up_at) <= NEEDED_BEHIND_MS_MAX;
        lagging.retain(|node| self.record.isr.contains(node) && self.lags.get(node).is_some_and(is_recent));
        if lagging.len() < missing {
            return BTreeSet::new();
        }
        let log_end = |node: NodeId| self.progress(node).map(|progress| progress.log_end);
        let ahead_of = |node: NodeId| lagging.iter().filter(|other| log_end(**other) > log_end(node)).count();
        lagging.iter().copied().filter(|node| ahead_of(*node) < missing).collect()
    }

    /// Whether a follower should be in the ISR.
    fn belongs(&mut self, node: NodeId, limits: LagLimits, now: Millis) -> bool {
        let lag = self.lags.entry(node).or_insert(Lag::new(self.log_end, now));
        let has_kept_up = lag.review(limits, now);
        if self.record.isr.contains(&node) {
            !lag.is_too_long(limits, now)
        } else {
            has_kept_up && self.check_may_join(node).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{BrokerEpoch, LeaderEpoch, PartitionEpoch, Uuid};

    use super::*;
    use crate::{Input, PartitionRecord, ReplicaConfig};

    const LIMITS: LagLimits = LagLimits { behind_ms_max: 2_000, stalled_ms_max: 500, joins_after_ms: 1_000 };
    const CONFIG: ReplicaConfig = ReplicaConfig::new(1, crate::Durability::QuorumFsync);

    /// The leader 0 of a partition, whose followers are 1 and 2.
    struct Leader {
        replica: PartitionReplica,
        log_end: i64,
    }

    impl Leader {
        fn new(isr: &[i32]) -> Self {
            let replicas = (0..3u8).map(|node| (NodeId(node.into()), Uuid([node + 1; 16]))).collect();
            let isr = isr.iter().copied().map(NodeId).collect();
            let record = PartitionRecord { isr, ..PartitionRecord::new(replicas, NodeId(0), CONFIG) };
            let (zero, none) = (Offset::ZERO, LeaderEpoch::NONE);
            let mut replica = PartitionReplica::recovered(NodeId(0), zero, zero, none, zero, CONFIG).unwrap();
            replica.step(Input::Image { record, config: CONFIG }, Millis(0)).unwrap();
            replica.step(Input::ViewWritten { view: LeaderEpoch(0) }, Millis(0)).unwrap();
            Self { replica, log_end: 0 }
        }

        fn append(&mut self) {
            self.append_at(0);
        }

        fn append_at(&mut self, now: u64) {
            self.log_end += 1;
            self.replica.step(Input::Appended { log_end: Offset(self.log_end) }, Millis(now)).unwrap();
        }

        /// A follower lacks so many records.
        fn hear(&mut self, node: i32, lacks: i64, now: u64) {
            let (node, epoch, log_end) = (NodeId(node), LeaderEpoch(0), Offset(self.log_end - lacks));
            let broker_epoch = BrokerEpoch(5);
            let input = Input::FollowerProgress { node, broker_epoch, epoch, log_end, durable_end: None };
            self.replica.step(input, Millis(now)).unwrap();
        }

        /// The ISR that it asks for.
        fn review(&mut self, now: u64) -> Option<Vec<i32>> {
            let actions = self
                .replica
                .step(Input::ReviewIsr { limits: LIMITS, fenced: BTreeSet::new() }, Millis(now))
                .unwrap();
            actions.into_iter().find_map(|action| match action {
                Action::AlterIsr(proposal) => Some(proposal.isr.keys().map(|node| node.0).collect()),
                _ => None,
            })
        }

        /// The controller grants an ISR.
        fn grant(&mut self, isr: &[i32], now: u64) {
            let mut record = self.replica.record().clone();
            record.isr = isr.iter().copied().map(NodeId).collect();
            record.partition_epoch = PartitionEpoch(record.partition_epoch.0 + 1);
            self.replica.step(Input::Image { record, config: CONFIG }, Millis(now)).unwrap();
        }
    }

    #[test]
    fn who_has_all_stays_however_long_nothing_happens() {
        let mut leader = Leader::new(&[0, 1, 2]);
        leader.hear(1, 0, 0);
        leader.hear(2, 0, 0);
        assert!((0..50).all(|half| leader.review(half * 500).is_none()));
        assert!(leader.replica.is_at_rest(&BTreeSet::new()), "and needs no more reviews");
        leader.append_at(49_500);
        assert!(!leader.replica.is_at_rest(&BTreeSet::new()));
        assert_eq!(leader.review(49_900), None, "behind for 400 ms at most");
    }

    #[test]
    fn who_is_always_a_little_behind_keeps_up() {
        let mut leader = Leader::new(&[0, 1, 2]);
        for now in (0..20_000).step_by(100) {
            (0..10).for_each(|_| leader.append());
            leader.hear(1, 5, now);
            leader.hear(2, 0, now);
            assert_eq!(leader.review(now), None, "at {now}");
        }
    }

    #[test]
    fn a_member_that_stalls_or_falls_behind_leaves_and_the_wish_is_repeated_until_it_is_answered() {
        let mut leader = Leader::new(&[0, 1, 2]);
        leader.append();
        leader.hear(1, 1, 0);
        leader.hear(2, 0, 0);
        assert_eq!(leader.review(500), None);
        assert_eq!(leader.review(600), Some(vec![0, 2]));
        assert_eq!(leader.review(1_000), Some(vec![0, 2]));
        leader.grant(&[0, 2], 1_100);
        assert_eq!(leader.review(1_500), None);
        // Slower than the leader, record by record.
        let mut asked = None;
        for now in (1_500..5_000).step_by(100) {
            (0..100).for_each(|_| leader.append());
            leader.hear(2, (i64::try_from(now).unwrap() - 1_400) / 2, now);
            asked = asked.or_else(|| leader.review(now).map(|isr| (now, isr)));
        }
        let (at, isr) = asked.unwrap();
        assert!(isr == [0] && at > 3_000, "{isr:?} at {at}");
    }

    /// Both followers lack three records, and the topic needs two replicas in sync.
    fn with_slow_followers() -> Leader {
        let mut leader = Leader::new(&[0, 1, 2]);
        leader.replica.config = ReplicaConfig::new(2, crate::Durability::QuorumFsync);
        leader.replica.keep_needed_members();
        (0..3).for_each(|_| leader.append());
        leader.hear(1, 3, 0);
        leader.hear(2, 3, 0);
        leader
    }

    #[test]
    fn members_that_the_minimum_needs_stay_for_30_seconds() {
        let mut leader = with_slow_followers();
        assert_eq!([600, 2_100, 30_000].map(|now| leader.review(now)), [None, None, None]);
        assert_eq!(leader.review(30_001), Some(vec![0]));
    }

    #[test]
    fn the_last_follower_of_three_replicas_stays_for_30_seconds() {
        let mut leader = with_slow_followers();
        leader.replica.config = CONFIG;
        assert_eq!(leader.review(2_100), None);
        leader.hear(2, 2, 2_200);
        assert_eq!(leader.review(3_000), Some(vec![0, 2]));
        leader.grant(&[0, 2], 3_000);
        assert_eq!([30_000, 33_000].map(|now| leader.review(now)), [None, Some(vec![0])]);
    }

    #[test]
    fn strict_limits_remove_needed_members_too() {
        let mut leader = with_slow_followers();
        leader.replica.keeps_needed_members = false;
        assert_eq!(leader.review(600), Some(vec![0]));
    }

    #[test]
    fn a_slow_member_leaves_once_another_is_ahead() {
        for lacks in [0, 2] {
            let mut leader = with_slow_followers();
            leader.hear(2, lacks, 3_000);
            assert_eq!(leader.review(4_000), Some(vec![0, 2]));
        }
    }

    #[test]
    fn a_fenced_member_does_not_stay_for_the_minimum() {
        let mut leader = with_slow_followers();
        let review = Input::ReviewIsr { limits: LIMITS, fenced: BTreeSet::from([NodeId(1), NodeId(2)]) };
        leader.replica.step(review, Millis(600)).unwrap();
        assert_eq!(leader.replica.proposal, Some(BTreeSet::from([NodeId(0)])));
    }

    #[test]
    fn the_leader_tells_how_far_each_is_behind() {
        let mut leader = Leader::new(&[0, 1, 2]);
        (0..3).for_each(|_| leader.append());
        leader.hear(2, 0, 100);
        leader.append_at(100);
        assert_eq!(leader.review(100), None);
        leader.hear(2, 1, 900);
        let lags = leader.replica.follower_lags(Millis(1_100)).map(|(node, lag)| (node.0, lag));
        let heard = FollowerLag { log_end: Some(Offset(3)), behind_ms: 1_000 };
        let silent = FollowerLag { log_end: None, behind_ms: 1_000 };
        assert_eq!(lags.collect::<Vec<_>>(), [(1, silent), (2, heard)]);
        leader.hear(2, 0, 1_200);
        let caught_up = leader.replica.follower_lags(Millis(9_000)).last();
        assert_eq!(caught_up, Some((NodeId(2), FollowerLag { log_end: Some(Offset(4)), behind_ms: 0 })));
    }

    #[test]
    fn who_was_never_heard_has_the_longer_time() {
        let mut leader = Leader::new(&[0, 1, 2]);
        leader.append();
        leader.hear(2, 0, 100);
        assert_eq!((leader.review(100), leader.review(2_100)), (None, None));
        assert_eq!(leader.review(2_101), Some(vec![0, 2]));
    }

    #[test]
    fn a_replica_joins_that_has_kept_up_for_a_while() {
        let mut leader = Leader::new(&[0, 2]);
        (0..10).for_each(|_| leader.append());
        leader.hear(2, 0, 0);
        leader.hear(1, 10, 0);
        assert_eq!((leader.review(0), leader.review(600), leader.review(2_000)), (None, None, None));
        leader.hear(1, 0, 2_100);
        assert_eq!((leader.review(2_500), leader.review(3_000)), (None, None));
        assert_eq!(leader.review(3_500), Some(vec![0, 1, 2]));
        // It fell behind before the answer came.
        leader.append();
        leader.hear(2, 0, 3_600);
        assert_eq!(leader.review(6_000), Some(vec![0, 2]));
    }

    /// Who is asked for is waited for, although the controller refuses it.
    #[test]
    fn who_is_fenced_is_not_asked_for_although_it_has_all() {
        let (mut leader, fenced) = (Leader::new(&[0, 1]), BTreeSet::from([NodeId(2)]));
        leader.hear(1, 0, 0);
        leader.hear(2, 0, 0);
        for now in [0, 2_000] {
            let review = Input::ReviewIsr { limits: LIMITS, fenced: fenced.clone() };
            let actions = leader.replica.step(review, Millis(now)).unwrap();
            assert!(!actions.iter().any(|action| matches!(action, Action::AlterIsr(_))));
        }
        assert_eq!([3_000, 4_000].map(|now| leader.review(now).is_some()), [false, true]);
    }

    #[test]
    fn what_a_former_incarnation_had_lets_nobody_join() {
        let joins = || {
            let mut leader = Leader::new(&[0, 1]);
            leader.append();
            leader.hear(2, 1, 0);
            let (node, broker_epoch, epoch) = (NodeId(2), BrokerEpoch(4), LeaderEpoch(0));
            let late = Input::FollowerProgress {
                node,
                broker_epoch,
                epoch,
                log_end: Offset(1),
                durable_end: Some(Offset(1)),
            };
            let _refused = leader.replica.step(late, Millis(0));
            leader.hear(1, 0, 0);
            [1_000, 2_000].into_iter().any(|now| leader.review(now).is_some())
        };
        assert!(!joins());
        crate::plant(Some(crate::Mutant::CountsOldIncarnation));
        assert!(joins(), "the planted bug shows");
    }
}
