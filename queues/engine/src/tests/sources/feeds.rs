//! Cases of feeds that the walk does not reach.

use queue_types::*;

use super::rig::{Rig, copy};
use crate::Config;
use crate::tests::fixtures::plain;
use crate::tests::single::config;

fn topic() -> FeedTarget {
    FeedTarget::Topic("target".into())
}

fn one(from: u64, target: FeedTarget, unix_ms: i64, delay_ms: u64) -> FeedCommand {
    FeedCommand::Append(FeedBatch {
        from,
        to: from + 1,
        target,
        unix_ms,
        records: vec![(copy(from), delay_ms)],
    })
}

#[test]
fn waiting_records_are_listed_and_cancelled() {
    let mut it = Rig::new(config());
    it.feed_copies(0, &[100; 10], topic());
    assert_eq!(it.feed(FeedCommand::Cancel(vec![3, 3, 4, 99])), TopicOutcome::Count(2));
    let status = FeedStatus { cursor: 10, waiting: 8, listed: vec![1..3, 5..8], ..FeedStatus::default() };
    assert_eq!(it.feed(FeedCommand::List { from: 1, limit: 5 }), TopicOutcome::Feed(status));
    assert_eq!(it.feed(FeedCommand::CancelAll), TopicOutcome::Count(8));
    assert_eq!(it.feed_copies(0, &[0], topic()).cursor, 10);
    it.feed_copies(10, &[100, 1 << 30], topic());
    it.wait(200);
    assert_eq!((it.feed(FeedCommand::Remove), it.appended_numbers()), (TopicOutcome::Count(1), vec![10]));
    it.assert_space_returns();
}

#[test]
fn equal_due_times_keep_their_order_when_a_batch_is_slow() {
    let mut it = Rig::new(config());
    it.wait(300);
    it.feed(one(0, topic(), 0, 1000));
    it.feed(one(1, topic(), 300, 700));
    it.feed(one(2, topic(), 300, 10));
    it.wait(11);
    assert_eq!(it.appended_numbers(), [2]);
    it.wait(1000);
    assert_eq!(it.appended_numbers(), [2, 0, 1]);
}

#[test]
fn records_without_a_delay_keep_their_order_among_many_due_times() {
    let mut it = Rig::new(config());
    it.wait(300);
    it.feed(one(0, topic(), 0, 200));
    let delays = Vec::from_iter([0].into_iter().chain(9000..9040).chain([0]));
    it.feed_copies(1, &delays, topic());
    it.wait(1000);
    assert_eq!(it.appended_numbers(), [0, 1, 42]);
}

fn rewind(it: &mut Rig, from: u64, to: u64) {
    it.feed(FeedCommand::Append(FeedBatch { from, to, target: topic(), unix_ms: 0, records: Vec::new() }));
}

#[test]
fn a_cancellation_does_not_apply_to_a_new_record_with_the_same_offset() {
    let mut it = Rig::new(config());
    it.feed_copies(0, &[9000], topic());
    it.feed(FeedCommand::Cancel(vec![0]));
    rewind(&mut it, 1, 0);
    it.feed_copies(0, &[0], topic());
    it.wait(10);
    assert_eq!(it.appended_numbers(), [0]);
    it.wait(10_000);
    assert_eq!(it.appended_numbers(), [0], "the lost record stays cancelled");
}

#[test]
fn an_offset_names_the_present_record_while_copies_of_lost_ones_wait() {
    for (delay, fails_over) in [(500, false), (500, true), (5000, false), (5000, true)] {
        let mut it = Rig::new(config());
        it.feed_copies(0, &[9000, 1000, 1000], topic());
        rewind(&mut it, 3, 1);
        assert_eq!(it.feed(FeedCommand::Cancel(vec![1])), TopicOutcome::Count(0));
        it.feed_copies(1, &[2000], topic());
        rewind(&mut it, 2, 1);
        it.feed_copies(1, &[delay, delay], topic());
        if fails_over {
            it.fail_over();
        }
        let TopicOutcome::Feed(status) = it.feed(FeedCommand::List { from: 0, limit: 9 }) else { panic!() };
        assert_eq!((status.waiting, Vec::from_iter(status.listed.into_iter().flatten())), (6, vec![0, 1, 2]));
        assert_eq!(it.feed(FeedCommand::Cancel(vec![1])), TopicOutcome::Count(1));
        it.wait(3000);
        let is_early = delay == 500;
        assert_eq!(it.appended_numbers(), [2, 1, 2, 1][usize::from(!is_early)..]);
        assert_eq!(
            it.feed(FeedCommand::Cancel(vec![0, 2])),
            TopicOutcome::Count(if is_early { 1 } else { 2 })
        );
        it.wait(10_000);
        assert_eq!(it.appended_numbers().len(), 3 + usize::from(is_early));
        let empty = FeedStatus { cursor: 3, ..FeedStatus::default() };
        assert_eq!(it.feed(FeedCommand::List { from: 0, limit: 9 }), TopicOutcome::Feed(empty));
    }
}

#[test]
fn a_feed_waits_for_a_full_queue_and_ends_with_it() {
    let mut it = Rig::new(config());
    let id = it
        .topology
        .declare(0, QueueSettings { max_length: Some(2), overflow: Overflow::RejectPublish, ..plain() });
    let (key, target) =
        (FeedKey { queue: Some(id), ..FeedKey::default() }, QueueRef { store: config().id, id });
    (0..9)
        .for_each(|from| drop(it.call(TopicCommand::Feed(key, one(from, FeedTarget::Queue(target), 0, 0)))));
    for expected in
        [TopicOutcome::Feed(FeedStatus { cursor: 3, ..FeedStatus::default() }), TopicOutcome::Unknown]
    {
        it.node.store.drop_deleted_sources(&|_| false, &it.topology);
        assert_eq!(it.call(TopicCommand::Feed(key, FeedCommand::List { from: 0, limit: 0 })), expected);
        it.topology.remove(id);
    }
}

#[test]
fn the_ttl_runs_while_the_exchange_is_missing() {
    let mut it = Rig::new(config());
    let with_ttl = |(offset, ttl_ms)| {
        let record = KafkaRecord { offset, exchange: "out", ttl_ms: Some(ttl_ms), ..KafkaRecord::default() };
        (
            Message::from_kafka(
                &record,
                std::iter::once(("millrace-ttl-ms", Some(ttl_ms.to_string().as_bytes()))),
            ),
            0,
        )
    };
    let (target, records) = (FeedTarget::Exchange("/".into()), [(0, 400), (1, 600)].map(with_ttl).into());
    it.feed(FeedCommand::Append(FeedBatch { from: 0, to: 2, target, unix_ms: 0, records }));
    let queue = it.topology.declare(0, plain());
    it.topology.bind("out", &[queue], None);
    for (ms, ready) in [(500, 1), (101, 0)] {
        it.store().set_blocked(None);
        it.wait(ms);
        assert_eq!(it.store().queue_stats(queue).unwrap().ready, ready);
    }
}

#[test]
fn the_ttl_runs_while_a_transfer_waits() {
    let mut it = Rig::new(config());
    let queue = it.topology.declare(0, plain());
    let publish = |ttl_ms| {
        let envelope = MqttEnvelope { ttl_ms: Some(ttl_ms), since_unix_ms: 1, ..MqttEnvelope::default() };
        Command::Publish {
            queues: vec![queue].into(),
            message: Message::from_mqtt(&envelope, &[0; 8]),
            delay_ms: 0,
        }
    };
    it.wait(500);
    let (table, commands, now) = (it.topology.version(), [400, 600].map(publish).into(), it.now());
    let frame = ToStore::Commands { pipe: PipeId(0), first: 1, seen: 0, table, commands };
    it.node.store.receive(Sender::Store(StoreId::Shared(1)), frame, now, &it.topology);
    for (ms, ready) in [(0, 1), (110, 0)] {
        it.store().set_blocked(None);
        it.wait(ms);
        assert_eq!(it.store().queue_stats(queue).unwrap().ready, ready);
    }
}

#[test]
fn a_missing_topic_does_not_hold_up_the_next_target() {
    let mut it = Rig::new(Config { transfers_max: 10, page_entries: 128, ..config() });
    it.feed_copies(0, &[0; 2000], FeedTarget::Topic("missing".into()));
    assert_eq!(it.store().stats().transfers, 10);
    it.feed_copies(2000, &[0], topic());
    assert_eq!(it.appended_numbers(), [2000]);
    let stats = it.store().stats();
    assert!(stats.transfers == 2000 && stats.memory_bytes < 30_000, "{stats:?}");
    it.feed(FeedCommand::Remove);
    it.assert_space_returns();
}

#[test]
fn feeds_take_turns_at_a_busy_topic() {
    let mut it = Rig::new(Config { transfers_max: 10, ..config() });
    it.feed_copies(0, &[5; 400], topic());
    let other = FeedKey { partition: TopicPartition { index: 1, ..TopicPartition::default() }, queue: None };
    it.call(TopicCommand::Feed(other, one(999, topic(), 0, 6)));
    it.wait(10);
    assert!(it.appended_numbers()[..30].contains(&999));
}

#[test]
fn a_clock_step_does_not_expire_a_record() {
    let mut it = Rig::new(config());
    let queue = QueueRef { store: config().id, id: it.topology.declare(0, plain()) };
    let mut clock = WallClock::default();
    clock.observe(0, 0, 0);
    clock.observe(0, 60_000_000, 0);
    it.store().set_wall_time(clock.at(60_000));
    it.wait(60_100);
    let record = KafkaRecord { ttl_ms: Some(400), ..KafkaRecord::default() };
    let records =
        vec![(Message::from_kafka(&record, std::iter::once((QueueHeaders::TTL, Some(&b"400"[..])))), 0)];
    it.feed(FeedCommand::Append(FeedBatch {
        from: 0,
        to: 1,
        target: FeedTarget::Queue(queue),
        unix_ms: 0,
        records,
    }));
    for (ms, ready) in [(299, 1), (2, 0)] {
        it.wait(ms);
        assert_eq!(it.store().queue_stats(queue.id).unwrap().ready, ready);
    }
}
