//! The rules of queues, one at a time.

use queue_types::Settlement::{Ack, Fail, Reject, Requeue};
use queue_types::*;

use super::fixtures::*;
use super::single::{Single, config};
use crate::{Config, TopicResult};

/// A store with a queue, and another for its dead letters.
fn pair(settings: QueueSettings) -> (Single, QueueId, QueueId) {
    let mut it = Single::cold();
    let (queue, dead) = (it.declare(settings), it.declare(plain()));
    it.topology.bind("dead", &[dead], None);
    (it, queue, dead)
}

fn detach(queue: QueueId, consumer: u64) -> Command {
    Command::Detach { queue, consumer: ConsumerId(consumer) }
}

#[test]
fn priority_is_strict_and_returned_entries_go_first() {
    let (mut it, queue, _) = pair(QueueSettings { max_priority: 5, default_priority: 4, ..plain() });
    let priorities = [Some(0), None, Some(5), Some(200), Some(4), Some(5), Some(0)];
    it.send(
        (0..).zip(priorities).map(|(number, priority)| publish(queue, message(number, priority, None), 0)),
    );
    let (first, second) = (it.get(queue), it.get(queue));
    it.send([settle(queue, second.entry, Requeue), settle(queue, first.entry, Requeue)]);
    assert_eq!(it.peek(queue), [2, 3, 5, 1, 4, 0, 6]);
    it.call(attach(queue, 1, 0, 0));
    assert_eq!(it.settle_all(queue, Ack), [2, 3, 5, 1, 4, 0, 6].map(|number| (1, number)));
}

#[test]
fn consumers_take_turns_by_priority_within_their_prefetch() {
    let (mut it, queue, _) = pair(plain());
    it.send([attach(queue, 1, 1, 0), attach(queue, 2, 2, 9), attach(queue, 3, 2, 9)]);
    it.fill(queue, 0..7);
    assert_eq!(it.deliveries.len(), 5);
    it.call(Command::SetPrefetch { queue, consumer: ConsumerId(1), prefetch: 2 });
    assert_eq!(it.settle_all(queue, Ack), [(2, 0), (3, 1), (2, 2), (3, 3), (1, 4), (1, 5)]);
}

#[test]
fn a_slow_socket_stops_only_its_consumer() {
    let mut it = Single::new(Config { window_bytes: 30, ..config() });
    let queue = it.declare(plain());
    it.send([attach(queue, 1, 0, 9), attach(queue, 2, 0, 0)]);
    it.fill(queue, 0..9);
    assert_eq!(it.settle_all(queue, Ack), [(1, 0), (1, 1), (2, 2), (2, 3)]);
    assert_eq!(it.deliveries.len(), 4);
}

#[test]
fn a_higher_priority_replaces_the_active_consumer_only_in_a_quorum_queue() {
    for (kind, next) in [(QueueKind::Classic, 1), (QueueKind::Quorum, 2)] {
        let (mut it, queue, _) = pair(QueueSettings { kind, single_active_consumer: true, ..plain() });
        it.fill(queue, 0..3);
        it.call(attach(queue, 1, 1, 0));
        it.call(attach(queue, 2, 1, 9));
        it.fail_over();
        assert_eq!(it.settle_all(queue, Ack), [(1, 0)]);
        it.call(detach(queue, next));
        assert_eq!(it.settle_all(queue, Ack), [(next, 1), (3 - next, 2)]);
    }
}

#[test]
fn exclusive_consumers_conditional_deletes_and_auto_delete() {
    let (mut it, queue, _) = pair(QueueSettings { auto_delete: true, ..plain() });
    it.fill(queue, 0..2);
    assert_eq!(it.call(detach(queue, 7)), None);
    it.call(Command::Attach { queue, consumer: ConsumerId(1), prefetch: 1, priority: 0, exclusive: true });
    assert_eq!(it.call(attach(queue, 2, 0, 0)), Some(Outcome::InUse));
    assert_eq!(it.call(Command::Delete { queue, if_unused: true, if_empty: false }), Some(Outcome::InUse));
    assert_eq!(it.call(Command::Delete { queue, if_unused: false, if_empty: true }), Some(Outcome::NotEmpty));
    assert_eq!(it.call(detach(queue, 1)), Some(Outcome::Closed));
    assert_eq!((it.topology.queue(queue), it.node.store.queue_stats(queue)), (None, None));
}

#[test]
fn an_unused_queue_expires() {
    let (mut it, queue, _) = pair(QueueSettings { expires_ms: Some(1000), ..plain() });
    let untouched = it.declare(QueueSettings { expires_ms: Some(10), ..plain() });
    it.node.store.watch(untouched, &it.topology);
    for command in [Command::Count { queue, touch: true }, Command::Get { queue }, attach(queue, 1, 0, 0)] {
        it.call(command);
        it.wait(900);
    }
    it.wait(5000);
    it.call(detach(queue, 1));
    it.wait(1000);
    it.fill(queue, 0..1);
    assert!(it.topology.queue(queue).is_some());
    it.wait(1);
    assert_eq!((it.topology.queue(queue), it.topology.queue(untouched)), (None, None));
}

#[test]
fn each_overflow_mode_keeps_both_limits() {
    for (max_length, max_bytes) in [(Some(3), None), (None, Some(24))] {
        for (overflow, kept, died) in [
            (Overflow::DropHead, [2, 3, 4], &[0, 1][..]),
            (Overflow::RejectPublish, [0, 1, 2], &[]),
            (Overflow::RejectPublishDlx, [0, 1, 2], &[3, 4]),
        ] {
            let (mut it, queue, dead) =
                pair(QueueSettings { max_length, max_bytes, overflow, ..with_dead_letters() });
            it.fill(queue, 0..4);
            let refusal = (overflow != Overflow::DropHead).then(|| Outcome::Refused(vec![queue]));
            assert_eq!(it.call(publish(queue, message(4, None, None), 0)), refusal);
            assert_eq!((it.peek(queue), it.peek(dead)), (kept.into(), died.into()));
        }
    }
}

#[test]
fn a_policy_applies_to_an_idle_queue() {
    let (mut it, queue, _) = pair(plain());
    it.fill(queue, 0..9);
    it.topology.define(queue, 0, QueueSettings { max_length: Some(2), ..plain() });
    it.run();
    assert_eq!((it.stats(queue).dropped, it.peek(queue)), (7, vec![7, 8]));
}

#[test]
fn failures_back_off_until_the_delivery_limit() {
    let retry = Some(Retry { on_failed: true, on_returned: false, min_ms: 100, max_ms: 250 });
    let (mut it, queue, dead) = pair(QueueSettings { retry, delivery_limit: Some(3), ..with_dead_letters() });
    it.fill(queue, 0..1);
    it.call(attach(queue, 1, 0, 0));
    for (failures, delay) in [(1, 100), (2, 200), (3, 250)] {
        it.settle_all(queue, Requeue);
        it.settle_all(queue, Fail);
        it.wait(delay);
        assert!(it.deliveries.is_empty());
        it.wait(1);
        assert_eq!(it.deliveries[0].1.failures, failures);
    }
    it.settle_all(queue, Fail);
    assert_eq!(it.peek(dead), [0]);
}

#[test]
fn messages_expire_in_the_middle() {
    let (mut it, queue, dead) = pair(with_dead_letters());
    let ttls = [None, Some(5000), Some(100), Some(5000), None, Some(100), Some(100)];
    it.send((0..).zip(ttls).map(|(number, ttl)| publish(queue, message(number, None, ttl), 0)));
    it.wait(100);
    assert_eq!(it.stats(queue).ready, 7);
    it.wait(1);
    assert_eq!(it.stats(queue).ready, 4);
    it.fail_over();
    it.wait(5000);
    assert_eq!((it.peek(dead), it.peek(queue)), (vec![2, 5, 6, 1, 3], vec![0, 4]));
}

#[test]
fn a_ttl_of_zero_needs_a_waiting_consumer() {
    let (mut it, queue, dead) = pair(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
    it.call(attach(queue, 1, 1, 0));
    it.fill(queue, 0..2);
    assert_eq!(it.settle_all(queue, Requeue), [(1, 0)]);
    assert_eq!(it.peek(dead), [1, 0]);
}

#[test]
fn a_peek_finds_the_earliest_delayed_messages_in_memory_and_in_pages() {
    let (mut it, queue, other) = pair(plain());
    let delayed = |queue, number| publish(queue, message(number, None, None), number * 1000);
    it.send((1..5).map(|number| delayed(queue, number)));
    it.call(Command::Purge { queue });
    it.send(
        (1..41)
            .map(|at| at * 17 % 41)
            .map(|number| delayed(if number % 2 == 0 { queue } else { other }, number)),
    );
    it.wait(4500);
    it.fail_over();
    for count in [0, 1, 7, 100] {
        it.node.store.peek_delayed(0, queue, count);
        it.run();
        let (_, found) = it.node.out.peeked.pop().unwrap();
        let found = found.iter().map(|it| (number_of(&it.delivery.message), it.due_in_ms.unwrap() / 1000));
        let expected = (6..41).step_by(2).take(count).map(|number| (number, number - 5));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
    }
    assert_eq!((it.peek(queue), it.stats(queue).delayed), (vec![2, 4], 18));
}

#[test]
fn timers_survive_clock_steps_and_downtime_but_not_a_purge() {
    let (mut it, queue, _) = pair(plain());
    it.send((10..15).map(|number| publish(queue, message(number, None, None), 50)));
    assert_eq!(it.call(Command::Purge { queue }), Some(Outcome::Removed(5)));
    it.send(
        [7, 3, 9, 5, 4, 8, 6]
            .map(|number| publish(queue, message(number, None, Some(20_000)), number * 1000)),
    );
    for step in [3_600_000, -7_200_000] {
        it.now.wall_us += step * 1000;
        it.wait(1250);
        it.fail_over();
    }
    assert_eq!(it.stats(queue).delayed, 7);
    it.skip(3000);
    it.fail_over();
    assert_eq!(it.peek(queue), [3, 4, 5]);
    it.wait(20_000);
    assert_eq!(it.peek(queue), [6, 7, 8, 9], "the TTL runs from the due time");
}

#[test]
fn dead_letters_wait_for_an_exchange_a_binding_and_space() {
    let (mut it, mut settings) =
        (Single::cold(), QueueSettings { max_length: Some(0), ..with_dead_letters() });
    let lossy = it.declare(QueueSettings { max_length: Some(2), ..settings.clone() });
    settings.dead_letter.as_mut().unwrap().at_least_once = true;
    let queue = it.declare(settings);
    it.fill(lossy, 10..17);
    it.fill(queue, 0..5);
    assert_eq!((it.stats(lossy).outbox, it.stats(queue).outbox), (2, 5));
    assert_eq!(it.stats(lossy).dropped, 3, "kept dead letters count against the length limit");
    it.topology.bind("dead", &[], None);
    it.run();
    it.pipe.keep_open(true);
    it.wait(301_000);
    assert_eq!((it.stats(lossy).dropped, it.stats(queue).outbox), (5, 5));
    let dead =
        it.declare(QueueSettings { max_length: Some(1), overflow: Overflow::RejectPublish, ..plain() });
    it.topology.bind("dead", &[dead], None);
    it.wait(2000);
    assert_eq!((it.stats(dead).ready, it.stats(dead).delayed), (1, 4));
    assert_eq!([(); 5].map(|()| number_of(&it.get(dead).message)), [0, 1, 2, 3, 4]);
}

#[test]
fn a_dead_letter_outlives_its_queue() {
    let (mut it, queue, dead) = pair(with_dead_letters());
    it.fill(queue, 0..2);
    let entry = it.get(queue).entry;
    it.send([settle(queue, entry, Reject), Command::Delete { queue, if_unused: false, if_empty: false }]);
    assert_eq!((it.peek(dead), it.node.store.queue_stats(queue)), (vec![0], None));
}

#[test]
fn a_cycle_or_a_deleted_topic_drops_a_dead_letter() {
    let (mut it, queue, _) = pair(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
    it.topology.bind("dead", &[queue], None);
    it.fill(queue, 0..1);
    it.topology.bind("dead", &[], Some("topic"));
    it.fill(queue, 1..2);
    assert_eq!((it.stats(queue).dropped, it.stats(queue).outbox), (1, 1));
    it.node.store.topic_done("topic", TopicResult::Gone);
    assert_eq!((it.stats(queue).dropped, it.stats(queue).outbox), (2, 0));
}

#[test]
fn a_dead_letter_that_a_topic_refuses_is_kept_only_under_at_least_once() {
    for at_least_once in [false, true] {
        let mut settings = QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() };
        settings.dead_letter.as_mut().unwrap().at_least_once = at_least_once;
        let (mut it, queue, _) = pair(settings);
        it.topology.bind("dead", &[], Some("topic"));
        it.fill(queue, 0..3);
        assert_eq!(it.node.out.to_topics.pop().unwrap().messages.len(), 3);
        it.node.store.topic_done("topic", TopicResult::Appended { producer: vec![1], refused: vec![1] });
        it.run();
        assert_eq!((it.node.out.to_topics.len(), it.stats(queue).dropped), (0, u64::from(!at_least_once)));
        it.wait(1000);
        let again = it.node.out.to_topics.iter().flat_map(|append| &append.messages).map(number_of);
        assert!(again.eq(at_least_once.then_some(1)));
        it.node.check_replay(it.now);
    }
}

#[test]
fn a_redrive_moves_each_message_once_and_keeps_those_without_an_origin() {
    let (mut it, queue, dead) = pair(QueueSettings { max_length: Some(2), ..with_dead_letters() });
    it.fill(dead, 100..101);
    assert_eq!(it.call(Command::Redrive { queue: dead, limit: 9 }), Some(Outcome::Removed(0)));
    it.fill(queue, 0..6);
    it.call(Command::Purge { queue });
    assert_eq!(it.call(Command::Redrive { queue: dead, limit: 1 }), Some(Outcome::Removed(1)));
    assert_eq!((it.peek(queue), it.peek(dead)), (vec![0], vec![1, 2, 3, 100]));
    assert_eq!(it.call(Command::Redrive { queue: dead, limit: u64::MAX }), Some(Outcome::Removed(3)));
    let mut left = it.peek(dead);
    left.sort_unstable();
    assert_eq!((it.peek(queue), left), (vec![2, 3], vec![0, 1, 100]));
    it.node.check_replay(it.now);
}

#[test]
fn silence_closes_a_pipe_but_a_pause_of_the_store_does_not() {
    let (mut it, queue, _) = pair(QueueSettings { delivery_limit: Some(0), ..plain() });
    it.fill(queue, 0..3);
    it.call(attach(queue, 1, 2, 0));
    it.is_silent = true;
    it.skip(30_000);
    it.wait(9999);
    assert_eq!(it.stats(queue).unacked, 2);
    it.wait(1);
    assert!(it.pipe.is_closed());
    assert_eq!(it.peek(queue), [0, 1, 2]);
    it.wait(1000);
    assert_eq!(it.node.store.deadline(), None);
}

#[test]
fn commands_that_change_nothing_write_nothing() {
    let (mut it, used, unused) = pair(plain());
    it.call(attach(used, 1, 0, 0));
    it.wait(5000);
    let end = it.node.end();
    for (queue, consumers) in [(used, 1), (unused, 0)] {
        assert_eq!(it.call(Command::Get { queue }), Some(Outcome::Empty));
        assert_eq!(
            it.call(Command::Count { queue, touch: true }),
            Some(Outcome::Counts { ready: 0, consumers })
        );
        it.wait(100_000);
        it.fail_over();
    }
    assert_eq!((it.node.end(), it.node.store.stats().queues), (end, 1));
}

#[test]
fn an_unseen_entry_that_was_overtaken_is_no_first_delivery() {
    let (mut it, queue, _) = pair(plain());
    it.fill(queue, 0..2);
    let first = it.get(queue);
    it.call(settle(queue, first.entry, Settlement::Unseen));
    let again = it.get(queue);
    assert!(!again.redelivered);
    it.call(attach(queue, 1, 0, 0));
    it.call(settle(queue, again.entry, Settlement::Unseen));
    let received: Vec<_> =
        it.deliveries.iter().map(|(_, it)| (number_of(&it.message), it.redelivered)).collect();
    assert_eq!(received, [(1, false), (0, true)]);
}

#[test]
fn an_unseen_entry_is_flagged_after_all_consumers_have_left() {
    let (mut it, queue, _) = pair(plain());
    it.fill(queue, 0..2);
    it.call(attach(queue, 1, 0, 0));
    let entry = it.deliveries[0].1.entry;
    it.call(Command::Detach { queue, consumer: ConsumerId(1) });
    it.call(settle(queue, entry, Settlement::Unseen));
    assert!(it.get(queue).redelivered);
}
