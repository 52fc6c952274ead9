//! Faults that the walks do not reach: lasting read errors, and rare orders of events.

use queue_types::Settlement::Ack;
use queue_types::*;

use super::fixtures::*;
use super::single::{GATEWAY, Single};

#[test]
fn a_damaged_message_stops_only_its_queue() {
    let mut it = Single::cold();
    let (damaged, intact) = (it.declare(plain()), it.declare(plain()));
    it.fill(damaged, 0..1);
    it.damaged = 0..it.node.end();
    it.fill(intact, 1..2);
    it.send([attach(damaged, 1, 0, 0), attach(intact, 2, 0, 0)]);
    it.wait(10_000);
    assert_eq!(it.settle_all(intact, Ack), [(2, 1)]);
    assert!(it.reads < 20, "{} reads", it.reads);
    it.damaged = 0..0;
    it.wait(1000);
    assert_eq!(it.settle_all(damaged, Ack), [(1, 0)]);
}

#[test]
fn an_unreadable_page_keeps_only_the_log_before_it() {
    let mut it = Single::cold();
    let (damaged, busy) = (it.declare(plain()), it.declare(plain()));
    it.fill(damaged, 0..3);
    it.damaged = 0..it.node.end();
    it.fill(busy, 0..1000);
    it.call(Command::Purge { queue: busy });
    it.wait(5000);
    assert!(it.node.log_bytes() < 2000, "{} bytes", it.node.log_bytes());
    it.damaged = 0..0;
    it.fail_over();
    assert_eq!(it.peek(damaged), [0, 1, 2]);
    it.wait(5000);
    let end = it.node.end();
    it.wait(5000);
    assert_eq!(it.node.end(), end);
}

#[test]
fn an_unreadable_page_of_timers_delays_only_its_run() {
    let mut it = Single::cold();
    let queue = it.declare(plain());
    let delayed = |number| publish(queue, message(number, None, None), 1000 + number * 1000);
    it.send((0..3).map(delayed));
    it.damaged = 0..it.node.end();
    it.send((5..9).map(delayed));
    it.wait(9001);
    assert_eq!(it.peek(queue), [5, 6, 7, 8]);
    it.damaged = 0..0;
    it.wait(3000);
    assert_eq!(it.peek(queue), [5, 6, 7, 8, 0, 1, 2]);
    it.node.check_replay(it.now);
}

#[test]
fn a_successor_with_a_stale_table_makes_the_receiver_wait_for_the_target_queue() {
    let mut it = Single::cold();
    let queue = it.declare(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
    let stale = it.topology.clone();
    let dead = it.topology.declare(1, plain());
    it.topology.bind("dead", &[dead], None);
    it.fill(queue, 0..1);
    it.agree_with(StoreId::Shared(1));
    it.topology = stale;
    it.fail_over();
    it.agree_with(StoreId::Shared(1));
    let frames = &it.node.out.to_stores;
    assert!(matches!(frames[..], [(_, ToStore::Commands { table, .. })] if table.0 > dead.0), "{frames:?}");
}

#[test]
fn a_stale_table_does_not_revive_the_timers_of_a_deleted_queue() {
    let mut it = Single::cold();
    let queue = it.declare(plain());
    let stale = it.topology.clone();
    it.call(publish(queue, message(0, None, None), 100));
    it.call(Command::Delete { queue, if_unused: false, if_empty: false });
    it.topology = stale;
    it.fail_over();
    it.fill(queue, 1..2);
    it.wait(200);
    assert_eq!((it.peek(queue), it.stats(queue).delayed), (vec![1], 0));
}

/// The response to an earlier `Resume` can arrive on the next link, after the gateway has sent another.
#[test]
fn a_resume_that_waits_for_a_read_keeps_a_consumer_that_it_does_not_name() {
    let mut it = Single::cold();
    let (queue, pipe) = (it.declare(plain()), PipeId(1));
    it.fill(queue, 0..1);
    it.call(attach(queue, 1, 0, 0));
    let later = ToStore::Commands { pipe, first: 3, seen: 2, table: TableVersion(0), commands: Vec::new() };
    for frame in [ToStore::Resume { pipe, received: Vec::new() }, later] {
        it.node.store.receive(GATEWAY, frame, it.now, &it.topology);
    }
    it.node.poll(it.now, &it.topology);
    let read = it.node.out.reads.pop().unwrap();
    it.node.read(&read, usize::MAX);
    it.node.poll(it.now, &it.topology);
    let mut events = it.node.out.events.iter().flat_map(|(_, events)| events);
    assert!(events.any(|event| matches!(event, FromStore::Deliver { number: 1, .. })));
}

#[test]
fn a_clock_step_that_only_the_next_leader_has_seen_moves_no_timer() {
    for step_us in [3_600_000_000, -3_600_000_000] {
        let mut it = Single::cold();
        let queue = it.declare(plain());
        it.send([publish(queue, message(1, None, None), 1000)]);
        it.skip(400);
        for by_us in [0, step_us] {
            it.now.wall_us += by_us;
            it.node.clock.observe(it.now.monotonic_us, it.now.wall_us, it.now.monotonic_us);
        }
        it.fail_over();
        for (ms, ready) in [(599, 0), (2, 1)] {
            it.wait(ms);
            assert_eq!(it.stats(queue).ready, ready);
        }
    }
}
