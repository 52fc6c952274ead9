//! Consumer groups (KIP-848): seeded runs with lost replies, refused appends, failovers and compaction; and single rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{PartitionId, Uuid};

use super::world::{World, commit};
use crate::coordination::groups::{
    Assignment, GroupConfig, GroupError, GroupKind, GroupNotice, Input, MemberHeartbeat, MemberProfile,
    MemberUpdate, Request, keys_of,
};
use crate::coordination::runner::{LogRecord, RequestToken, WriteError};
use crate::metadata::{MetadataRecord, PartitionImage};
use crate::mutant::{Mutant, plant};

pub(super) fn topic_id(number: u8) -> Uuid {
    Uuid::from_random([number; 16])
}

impl World {
    /// Create `tNUMBER` with three partitions.
    pub(super) fn create_topic(&mut self, number: u8) {
        let mut records = vec![MetadataRecord::Topic { name: format!("t{number}"), id: topic_id(number) }];
        records.extend((0..3).map(|id| MetadataRecord::Partition {
            topic_id: topic_id(number),
            partition: PartitionId(id),
            image: PartitionImage::sample(),
        }));
        let config = &self.coordinator.context.config;
        let (image, broker) = (Arc::new(config.image.with(&records)), Arc::clone(&config.broker));
        self.input(Input::Notice(GroupNotice::Metadata { image, broker, has_other_partitions: true }));
    }

    /// Another coordinator goes on with what compaction leaves of the log.
    pub(super) fn fail_over(&mut self) {
        let mut seen = BTreeSet::new();
        let mut log: Vec<LogRecord> =
            self.log.drain(..).rev().filter(|it| seen.insert(it.key.clone()) && it.value.is_some()).collect();
        log.reverse();
        *self = Self::loaded(self.coordinator.context.config.clone(), log, self.now_ms);
    }
}

/// A consumer that subscribes to all topics by a pattern.
#[derive(Default)]
struct Consumer {
    id: String,
    instance: Option<&'static str>,
    epoch: i32,
    owned: Assignment,
    told: Assignment,
    waits_for: Option<RequestToken>,
}

impl Consumer {
    fn new(id: impl ToString) -> Self {
        Self { id: id.to_string(), ..Self::default() }
    }

    fn request(&self) -> Request {
        let profile = MemberProfile {
            instance_id: self.instance.map(Into::into),
            pattern: Some("t.*".into()),
            rebalance_timeout_ms: Some(30_000),
            ..Default::default()
        };
        Request::Member(Box::new(MemberHeartbeat {
            kind: GroupKind::Consumer,
            group_id: "g".into(),
            member_id: self.id.clone(),
            epoch: self.epoch,
            profile,
            owned: Some(self.owned.clone()),
        }))
    }

    /// It takes partitions at once, and gives them up when it likes.
    fn hear(&mut self, update: MemberUpdate) {
        (self.epoch, self.told) = (update.epoch, update.assignment.unwrap_or_default());
        self.owned.extend(&self.told);
    }

    /// Yield how many partitions it is to have. Sends a second heartbeat if the first had to wait for its pattern.
    fn beat(&mut self, world: &mut World) -> Result<usize, GroupError> {
        let update = world.ask(self.request()).into_member()?;
        let is_early = (1..1_000).contains(&update.interval_ms);
        self.hear(update);
        if is_early {
            self.hear(world.ask(self.request()).into_member()?);
        }
        Ok(self.told.len())
    }

    fn may_commit(&self, world: &mut World, epoch: i32, partition: i32) -> bool {
        let mut request = commit(&self.id, epoch, "t1", 5);
        (request.topics[0].topic_id, request.topics[0].partitions[0].partition) = (topic_id(1), partition);
        world.ask(Request::Commit(request)).into_commit().topics[0].partitions[0].1.is_none()
    }
}

/// It is over before any session: no member has a reason to be unknown.
fn run(seed: u64, config: &GroupConfig) {
    let (mut rng, mut world, mut topics) = (fastrand::Rng::with_seed(seed), World::with(config.clone()), 1);
    let mut consumers: Vec<Consumer> = (0..4).map(Consumer::new).collect();
    world.create_topic(1);
    for _ in 0..300 {
        let consumer = rng.choice(&mut consumers).unwrap();
        world.hold_appends();
        let held = world.held.len();
        match (rng.u8(..20), consumer.waits_for) {
            (0, _) => {
                (0..rng.usize(..=held)).for_each(|_| world.release_first(Ok(())));
                world.fail_over();
                consumers.iter_mut().for_each(|it| it.waits_for = None);
            }
            (1, _) if topics < 3 => {
                topics += 1;
                world.create_topic(topics);
            }
            (2, None) => {
                *consumer = Consumer { epoch: MemberHeartbeat::LEAVE, ..Consumer::new(&consumer.id) }
            }
            (3..6, _) => world.release(Ok(())),
            (6..8, None) => consumer.owned = consumer.told.clone(),
            (8, _) => world.advance(700),
            (_, None) => consumer.waits_for = Some(world.send(consumer.request())),
            (_, Some(token)) if world.is_waiting(token) => {}
            (_, Some(token)) => {
                consumer.waits_for = None;
                match world.reply(token).into_member() {
                    _ if consumer.epoch < 0 => consumer.epoch = MemberHeartbeat::JOIN,
                    _ if rng.u8(..10) == 0 => {}
                    Ok(update) => consumer.hear(update),
                    Err(GroupError::FencedMemberEpoch) => *consumer = Consumer::new(&consumer.id),
                    Err(error) => assert_eq!(error, GroupError::CoordinatorNotAvailable, "{seed}"),
                }
            }
        }
        if world.held.len() > held && rng.u8(..5) == 0 {
            let (token, _) = world.held.pop().unwrap();
            world.input(Input::Appended { token, result: Err(WriteError::Unavailable) });
        }
        let mut owners = BTreeMap::new();
        for (key, id) in consumers.iter().flat_map(|it| it.owned.iter().map(|key| (key, &it.id))) {
            assert_eq!(owners.insert(key, id), None, "{seed}: {id} has {key:?} too");
        }
    }
    settle(&mut world, &mut consumers, 3 * usize::from(topics));
}

/// Without faults all partitions come to have an owner, who alone commits in an earlier epoch; and the log has all of it.
fn settle(world: &mut World, consumers: &mut [Consumer], partitions: usize) {
    world.release(Ok(()));
    for _ in 0..6 {
        for consumer in &mut *consumers {
            (consumer.owned, consumer.epoch) = (consumer.told.clone(), consumer.epoch.max(0));
            if consumer.beat(world).is_err() {
                *consumer = Consumer::new(&consumer.id);
            }
        }
        world.advance(1_000);
    }
    assert_eq!(consumers.iter().map(|it| it.owned.len()).sum::<usize>(), partitions);
    for consumer in &*consumers {
        assert!(consumer.owned.len() >= partitions / consumers.len());
        let is_owner = keys_of(topic_id(1), [0]).all(|key| consumer.owned.contains(&key));
        assert!(is_owner || !consumer.may_commit(world, consumer.epoch - 1, 0));
    }
    let summary = |world: &mut World| {
        world.ask(Request::Summary(GroupKind::Consumer, "g".into())).into_summary().unwrap()
    };
    let live = summary(world);
    world.fail_over();
    assert_eq!((live.state, live), ("Stable", summary(world)));
}

fn run_all(seeds: u64) {
    let config = GroupConfig::default();
    (0..seeds).for_each(|seed| run(seed, &config));
    assert_eq!(config.memory.used_bytes(), 0);
}

#[test]
fn no_partition_has_two_owners_and_each_gets_one() {
    run_all(500);
}

#[test]
fn planted_bugs_are_noticed() {
    for mutant in [
        Mutant::AssignsUnreleased,
        Mutant::RevokesUnasked,
        Mutant::AnswersMemberEarly,
        Mutant::ForgetsUnwritten,
        Mutant::IgnoresMemberEpoch,
    ] {
        plant(Some(mutant));
        assert!(std::panic::catch_unwind(|| run_all(30)).is_err(), "{mutant:?}");
    }
}

pub(super) fn with_topic() -> World {
    let mut world = World::new();
    world.create_topic(1);
    world
}

#[test]
fn who_keeps_partitions_or_is_silent_is_removed() {
    let (world, mut a, mut b) = (&mut with_topic(), Consumer::new("a"), Consumer::new("b"));
    assert_eq!(a.beat(world), Ok(3));
    world.advance(1_000);
    assert_eq!([b.beat(world), a.beat(world)], [Ok(0), Ok(2)]);
    world.advance(29_999);
    assert_eq!([b.beat(world), a.beat(world)], [Ok(0), Ok(2)]);
    world.advance(1);
    assert_eq!([b.beat(world), a.beat(world)], [Ok(3), Err(GroupError::UnknownMemberId)]);
    world.fail_over();
    world.advance(45_000);
    assert_eq!(b.beat(world), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_static_member_gets_its_partitions_back_in_the_same_epoch() {
    let (world, [mut old, mut new]) =
        (&mut with_topic(), ["old", "new"].map(|id| Consumer { instance: Some("i"), ..Consumer::new(id) }));
    assert_eq!([old.beat(world), new.beat(world)], [Ok(3), Err(GroupError::UnreleasedInstanceId)]);
    let epoch = std::mem::replace(&mut old.epoch, MemberHeartbeat::LEAVE_FOR_NOW);
    assert_eq!([old.beat(world), new.beat(world)], [Ok(0), Ok(3)]);
    world.fail_over();
    assert_eq!([old.beat(world), new.beat(world)], [Err(GroupError::FencedInstanceId), Ok(3)]);
    assert_eq!(new.epoch, epoch);
    let left = world.send_leave(&[("old", Some("i")), ("", Some("i"))]);
    assert!(
        world.left(left).members.iter().map(|it| it.error).eq([Some(GroupError::FencedInstanceId), None])
    );
    world.fail_over();
    assert_eq!(new.beat(world), Err(GroupError::UnknownMemberId));
}

#[test]
fn a_pattern_finds_many_new_topics_and_commits_of_the_epoch_before_count() {
    let (world, mut a) = (&mut with_topic(), Consumer::new("a"));
    a.beat(world).unwrap();
    (2..=200).for_each(|number| world.create_topic(number));
    assert_eq!(a.beat(world), Ok(3));
    world.advance(1_000);
    assert_eq!(a.beat(world), Ok(600));
    assert_eq!([-2, -1, 0, 1].map(|step| a.may_commit(world, a.epoch + step, 0)), [false, true, true, false]);
}

#[test]
fn an_empty_group_changes_its_protocol_and_can_be_deleted() {
    let (world, mut a) = (&mut with_topic(), Consumer::new("a"));
    let delete = |world: &mut World| world.ask(Request::Delete(vec!["g".into()])).into_delete()[0].1;
    for _ in 0..2 {
        let (members, _) = world.stable(1);
        world.fail_over();
        a = Consumer::new(a.id);
        world.send_leave(&[(&members[0], None)]);
        assert_eq!(a.beat(world), Ok(3));
        assert!(a.may_commit(world, a.epoch, 0));
        world.fail_over();
        assert_eq!(delete(world), Some(GroupError::NonEmptyGroup));
        world.advance(45_000);
        assert!(world.coordinator.offsets.has_latest("g", "t1", 0));
    }
    assert_eq!(delete(world), None);
    world.fail_over();
    assert_eq!(world.log, []);
}
