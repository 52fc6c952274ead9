//! Cases of share-partitions that the walk does not reach.

use queue_types::*;

use super::rig::{Rig, copy, share_key};
use crate::tests::single::config;

pub(super) fn opening() -> ShareOpen {
    let settings =
        ShareSettings { lock_ms: 1 << 30, max_locks: 2000, delivery_limit: 3, ..ShareSettings::default() };
    ShareOpen {
        client: 0,
        epochs: ShareEpochs::default(),
        settings,
        initial: ShareFeed::default(),
        log_end: u64::MAX,
    }
}

pub(super) fn feed(first: u64, count: u32) -> ShareOp {
    let runs = vec![ShareRun { first, count, ..ShareRun::default() }];
    ShareOp::Feed(ShareFeed { from: first, to: first + u64::from(count), runs })
}

pub(super) fn take(member: u64, max_records: u32) -> ShareOp {
    ShareOp::Take(ShareTake { member, max_records, isolates_last_attempt: true, ..ShareTake::default() })
}

pub(super) const fn settle_all(verdict: Verdict) -> ShareOp {
    ShareOp::SettleAll { member: 1, verdict }
}

pub(super) fn taken(offsets: std::ops::Range<u64>, deliveries: u32) -> ShareReply {
    ShareReply::Taken(vec![ShareRecords { offsets, deliveries, bytes: 0 }])
}

impl Rig {
    /// Returns the last reply.
    pub(super) fn step(&mut self, ops: &[ShareOp]) -> ShareReply {
        match self.share(ShareCommand::Step(ShareEpochs::default(), ops.to_vec())) {
            TopicOutcome::Share(_, mut replies) => replies.pop().unwrap(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn status(&mut self) -> ShareStatus {
        let TopicOutcome::Share(status, _) = self.share(ShareCommand::Describe) else { panic!("no state") };
        status
    }
}

fn opened() -> Rig {
    let mut it = Rig::new(config());
    it.share(ShareCommand::Open(opening()));
    it
}

#[test]
fn a_step_without_effect_writes_nothing() {
    let mut it = opened();
    let end = it.node.end();
    let idle = [
        ShareOp::Configure(opening().settings),
        ShareOp::Trim(0),
        feed(0, 0),
        settle_all(Verdict::Release),
        take(1, 9),
    ];
    assert_eq!((it.step(&idle), it.node.end()), (ShareReply::Taken(Vec::new()), end));
}

#[test]
fn records_that_are_fed_locked_belong_to_their_member() {
    let locked = |first, count| {
        let ShareOp::Feed(feed) = feed(first, count) else { unreachable!() };
        ShareOp::FeedLocked { member: 1, feed }
    };
    let mut it = opened();
    assert_eq!(it.step(&[feed(0, 1), locked(1, 4)]), ShareReply::Done);
    assert_eq!(it.step(&[locked(1, 4)]), ShareReply::Refused);
    assert_eq!(it.step(&[take(2, 9)]), taken(0..1, 1));
    assert_eq!(it.step(&[settle_all(Verdict::Release), take(2, 9)]), taken(1..5, 2));
    assert_eq!(it.step(&[locked(5, 1995)]), ShareReply::LockLimit);
}

#[test]
fn the_size_of_a_feed_includes_its_runs_whether_locked_or_not() {
    let feed = ShareFeed { runs: vec![ShareRun::default(); 100], ..ShareFeed::default() };
    for op in [ShareOp::Feed(feed.clone()), ShareOp::FeedLocked { member: 1, feed }] {
        let step = TopicCommand::Share(share_key(""), ShareCommand::Step(ShareEpochs::default(), vec![op]));
        assert!(step.bytes_without_messages() >= postcard::to_vec(&step).unwrap().len());
    }
}

#[test]
fn an_acceptance_after_the_last_lock_is_refused_until_the_record_is_finished() {
    let mut it = opened();
    let settings =
        ShareSettings { delivery_limit: 1, dead_letter_topic: Some("dead".into()), ..opening().settings };
    let accept = [ShareOp::Settle { member: 1, ranges: vec![(0..1, Verdict::Accept)] }];
    it.step(&[ShareOp::Configure(settings), feed(0, 1), take(1, 1)]);
    it.wait(2 * opening().settings.lock_ms);
    assert_eq!((it.step(&accept), it.status().dead), (ShareReply::Refused, 1));
    it.step(&[ShareOp::DeadLetters(vec![(0, Some(copy(0)))])]);
    assert_eq!(it.step(&accept), ShareReply::Done);
    it.wait(1);
    assert_eq!(it.appended_numbers(), [0]);
}

#[test]
fn returned_records_go_first_and_alone_in_their_last_attempt() {
    let mut it = opened();
    assert_eq!(it.step(&[feed(0, 1), feed(1, 9), take(1, 2)]), taken(0..2, 1));
    for expected in [taken(0..2, 2), taken(0..1, 3), taken(1..2, 3), taken(2..4, 1)] {
        assert_eq!(it.step(&[settle_all(Verdict::Release), take(1, 2)]), expected);
    }
    assert_eq!((it.status().start, it.status().unfinished), (2, 8));
}

#[test]
fn overlapping_and_endless_ranges_are_refused() {
    let mut it = opened();
    it.step(&[feed(0, 10), take(1, 10)]);
    for ranges in [[0..5, 4..6], [5..6, 0..1], [0..1, 3..3], [0..1, 1..u64::MAX]] {
        let ranges = ranges.map(|range| (range, Verdict::Reject)).into();
        assert_eq!(it.step(&[ShareOp::Settle { member: 1, ranges }]), ShareReply::Refused);
    }
    for firsts in [[9, 15], [10, 11], [10, 19], [10, u64::MAX]] {
        let runs = firsts.map(|first| ShareRun { first, count: 2, ..ShareRun::default() }).into();
        assert_eq!(it.step(&[ShareOp::Feed(ShareFeed { from: 10, to: 20, runs })]), ShareReply::Refused);
    }
    assert_eq!((it.status().locked, it.status().cursor), (10, 10));
}

#[test]
fn a_leader_with_a_shorter_log_starts_again() {
    let mut it = opened();
    it.step(&[feed(0, 10), take(1, 4), settle_all(Verdict::Accept)]);
    for (leader, log_end, expected) in [(1, 10, (4, 10)), (2, 8, (4, 4)), (3, 2, (2, 2))] {
        it.share(ShareCommand::Open(ShareOpen {
            epochs: ShareEpochs { state: 0, leader },
            log_end,
            ..opening()
        }));
        assert_eq!((it.status().start, it.status().cursor), expected);
    }
}

#[test]
fn dead_records_are_finished_when_the_group_loses_its_dead_letter_topic() {
    let mut it = opened();
    let with_topic = ShareSettings { dead_letter_topic: Some("dead".into()), ..opening().settings };
    it.step(&[ShareOp::Configure(with_topic), feed(0, 5), take(1, 5), settle_all(Verdict::Reject)]);
    assert_eq!((it.status().start, it.status().dead), (0, 5));
    it.step(&[ShareOp::Configure(opening().settings)]);
    assert_eq!((it.status().start, it.status().dead), (5, 0));
}

#[test]
fn a_store_without_memory_and_disk_space_is_still_drained() {
    let mut it = opened();
    it.store().set_blocked(Some(BlockReason::Disk));
    it.store().set_memory(100, 0);
    it.wait(1);
    assert_eq!(it.step(&[feed(0, 5), feed(5, 5)]), ShareReply::Refused);
    assert_eq!(it.step(&[take(1, 9), settle_all(Verdict::Accept), feed(5, 5), take(1, 9)]), taken(5..10, 1));
    assert_eq!(
        it.call(TopicCommand::Share(share_key("new"), ShareCommand::Open(opening()))),
        TopicOutcome::Unknown
    );
}

#[test]
fn state_is_listed_and_ends_with_its_group_or_topic() {
    let mut it = Rig::new(config());
    let open = ShareCommand::Open(ShareOpen { epochs: ShareEpochs { state: 2, leader: 0 }, ..opening() });
    it.share(open.clone());
    it.share(ShareCommand::Remove(1));
    assert_eq!(it.status().epochs.state, 2);
    it.share(ShareCommand::Remove(2));
    assert_eq!(it.share(ShareCommand::Describe), TopicOutcome::Unknown);

    let key =
        |topic, index| ShareKey { group: "".into(), partition: TopicPartition { topic: [topic; 16], index } };
    let (kept, deleted) = ((0..300).map(|index| key(0, index)), (0..300).map(|index| key(1, index)));
    kept.clone().chain(deleted).for_each(|key| drop(it.call(TopicCommand::Share(key, open.clone()))));
    it.fail_over();
    (0..2).for_each(|_| it.node.store.drop_deleted_sources(&|topic| topic == [1; 16], &it.topology));
    let mut listed = Vec::new();
    while let TopicOutcome::Shares(page) = it.call(TopicCommand::ListShares(listed.last().cloned()))
        && !page.is_empty()
    {
        listed.extend(page.into_iter().map(|(key, _)| key));
    }
    assert!(kept.eq(listed) && it.node.store.stats().memory_bytes < 300 * 1000);
}

#[test]
fn a_lock_that_times_out_while_all_brokers_are_down_does_not_count() {
    let mut it = opened();
    it.step(&[feed(0, 5), take(1, 5)]);
    it.now_ms += 2 * opening().settings.lock_ms;
    it.fail_over();
    it.node.poll(it.now(), &it.topology);
    it.restart_sender();
    it.share(ShareCommand::Open(opening()));
    assert_eq!(it.step(&[take(1, 5)]), taken(0..5, 1));
}

#[test]
fn a_store_that_queues_have_filled_has_a_bounded_reserve() {
    let mut it = Rig::new(crate::Config { memory_bytes: 40_000, ..config() });
    for _ in 0..200 {
        let queue =
            it.topology.declare(0, QueueSettings { expires_ms: Some(1 << 30), ..QueueSettings::default() });
        it.node.store.watch(queue, &it.topology);
    }
    it.wait(1);
    let full = it.store().stats();
    assert_eq!(full.blocked, Some(BlockReason::Memory));
    it.share(ShareCommand::Open(opening()));
    assert_eq!(it.step(&[feed(0, 5), take(1, 9)]), taken(0..5, 1));
    let opens = |it: &mut Rig, group: u32| {
        it.call(TopicCommand::Share(share_key(&group.to_string()), ShareCommand::Open(opening())))
            != TopicOutcome::Unknown
    };
    let refused = (0..100).find(|&group| !opens(&mut it, group)).unwrap();
    assert!((10_000..11_000).contains(&(it.store().stats().memory_bytes - full.memory_bytes)));
    it.share(ShareCommand::Remove(opening().epochs.state));
    assert!(opens(&mut it, refused));
}
