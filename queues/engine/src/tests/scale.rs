//! Disk space, memory and work per poll with many messages. `QUEUE_MESSAGES` sets how many.

use fastrand::Rng;
use queue_types::*;

use super::fixtures::*;
use super::single::{GATEWAY, Single, config};
use crate::Config;

/// The message numbers, a thousand at a time.
fn thousands() -> impl Iterator<Item = std::ops::Range<u64>> {
    (0..count()).step_by(1000).map(|first| first..first + 1000)
}

fn count() -> u64 {
    from_env("QUEUE_MESSAGES", 40_000).next_multiple_of(1000)
}

#[test]
fn a_held_message_pins_neither_the_queue_nor_the_log() {
    for id in [StoreId::Shared(0), StoreId::Local(GatewayId { node: 2, incarnation: 0, shard: 0 })] {
        let mut it = Single::new(Config { id, checkpoint_bytes: 100_000, cache_bytes: 100_000, ..config() });
        let queue = it.declare(plain());
        it.fill(queue, 7..8);
        let held = it.get(queue);
        it.call(attach(queue, 1, 0, 0));
        for numbers in thousands() {
            it.fill(queue, numbers);
            assert_eq!(it.settle_all(queue, Settlement::Ack).len(), 1000);
            assert!(it.node.log_bytes() < 300_000 && it.node.store.stats().memory_bytes < 4000);
        }
        it.call(settle(queue, held.entry, Settlement::Requeue));
        assert_eq!(it.settle_all(queue, Settlement::Ack), [(1, 7)]);
    }
}

#[test]
fn a_backlog_takes_little_memory_and_is_read_in_large_pieces() {
    let mut it = Single::new(Config { cache_bytes: 2 << 20, ..config() });
    let queue = it.declare(plain());
    thousands().for_each(|numbers| it.fill(queue, numbers));
    println!("{} queued: {:?}, {} bytes of log", count(), it.peaks, it.node.log_bytes());
    assert!(it.peaks.memory_bytes < 50_000 + count() / 2);
    it.fail_over();
    it.call(attach(queue, 1, 1000, 0));
    for numbers in thousands() {
        assert!(it.settle_all(queue, Settlement::Ack).into_iter().map(|it| it.1).eq(numbers));
    }
    assert!(it.reads < count() / 100 && it.peaks.cache_bytes <= 2 << 20, "{} reads", it.reads);
    it.wait(61_000);
    assert!(it.node.log_bytes() < 1000);
}

/// The target is 32 MB for 10 million, with the default limits. Fewer messages get a smaller heap and smaller pages, whose fixed cost
/// would otherwise dominate. Both grow with the count, because each run and each page takes memory too.
#[test]
fn random_delays_ttls_and_priorities_take_about_three_bytes_each() {
    let scale = usize::try_from(count() / 10_000).unwrap().isqrt().max(2);
    let small = Config { heap_entries: 512 * scale, page_entries: 64 * scale, ..config() };
    let mut it = Single::new(if count() < 2_000_000 { small } else { config() });
    let (queue, mut rng) = (it.declare(QueueSettings { max_priority: 3, ..plain() }), Rng::with_seed(1));
    it.call(attach(queue, 1, 1, 0));
    for numbers in thousands() {
        it.send(numbers.map(|number| {
            publish(queue, message(number, Some(rng.u8(..4)), Some(rng.u64(1..4000))), rng.u64(1..4000))
        }));
    }
    assert_eq!(it.stats(queue).delayed, count());
    it.fail_over();
    it.wait(100_000);
    println!("{} delayed: {:?}", count(), it.peaks);
    assert_eq!((it.stats(queue).expired, it.stats(queue).unacked), (count() - 1, 1));
    assert!(it.peaks.memory_bytes < 150_000 + 3 * count(), "{:?}", it.peaks);
}

#[test]
fn a_queue_that_was_busy_is_small_again_and_shares_bodies() {
    let mut it = Single::new(config());
    let queues: Vec<_> = (0..1000).map(|_| it.declare(plain())).collect();
    let message = Message::new(&Envelope::default(), &vec![0; 100_000]);
    it.call(Command::Publish { queues: queues[..].into(), message, delay_ms: 0 });
    assert!(it.node.log_bytes() < 150_000);
    for queue in queues {
        it.call(attach(queue, queue.0, 0, 0));
        assert_eq!(it.settle_all(queue, Settlement::Ack).len(), 1);
        it.call(Command::Detach { queue, consumer: ConsumerId(queue.0) });
    }
    println!("1000 idle queues: {:?}", it.node.store.stats());
    assert!(it.node.store.stats().memory_bytes < 600 * 1000);
}

#[test]
fn short_memory_pages_tails_and_caps_prefetch() {
    let mut it = Single::new(Config { memory_bytes: 500_000, ..config() });
    let queues: Vec<_> = (0..60).map(|_| it.declare(plain())).collect();
    queues.iter().for_each(|&queue| it.fill(queue, 0..500));
    it.wait(2000);
    it.fill(queues[0], 0..10_000);
    it.call(attach(queues[0], 1, 0, 0));
    assert!(it.deliveries.len() < 5000);
    while !it.settle_all(queues[0], Settlement::Ack).is_empty() {}
    assert_eq!((it.stats(queues[0]).acked, it.node.store.stats().blocked), (10_500, None));
    assert!(it.peaks.memory_bytes <= 500_000, "{:?}", it.peaks);
    it.node.store.set_memory(1000, 0);
    it.run();
    assert_eq!(it.node.store.stats().blocked, Some(BlockReason::Memory));
    it.call(attach(queues[1], 2, 0, 0));
    assert_eq!([(); 2].map(|()| it.settle_all(queues[1], Settlement::Ack)), [[(2, 0)], [(2, 1)]]);
}

#[test]
fn queues_with_unacknowledged_messages_leave_memory_for_the_others() {
    let mut it = Single::new(Config { memory_bytes: 1_000_000, ..config() });
    for consumer in 1..=3 {
        let queue = it.declare(plain());
        it.fill(queue, 0..10_000);
        it.call(attach(queue, consumer, 0, 0));
        assert!(it.stats(queue).unacked < 10_000);
    }
    let other = it.declare(plain());
    it.fill(other, 0..100);
    it.call(attach(other, 4, 50, 0));
    assert_eq!((it.stats(other).unacked, it.node.store.stats().blocked), (50, None));
    assert!(it.peaks.memory_bytes <= 1_000_000, "{:?}", it.peaks);
}

#[test]
fn a_full_disk_can_be_drained_through_dead_letters() {
    let mut it = Single::new(Config { checkpoint_bytes: 200_000, ..config() });
    let queue = it.declare(QueueSettings { message_ttl_ms: Some(10), ..with_dead_letters() });
    let dead = it.declare(plain());
    it.topology.bind("dead", &[dead], None);
    it.send((0..200).map(|_| publish(queue, Message::new(&Envelope::default(), &[0; 10_000]), 0)));
    let full = it.node.log_bytes();
    it.node.store.set_blocked(Some(BlockReason::Disk));
    for _ in 0..150 {
        it.wait(100);
        assert!(it.node.log_bytes() < full + 400_000);
    }
    assert_eq!(it.call(Command::Purge { queue: dead }), Some(Outcome::Removed(200)));
    it.wait(1000);
    assert!(it.node.log_bytes() < 1000);
}

#[test]
fn mass_expiry_timers_and_disconnects_are_spread_over_polls() {
    let mut it = Single::new(Config { work_per_poll: 64, page_entries: 32, heap_entries: 256, ..config() });
    let (queue, dead, busy) = (it.declare(with_dead_letters()), it.declare(plain()), it.declare(plain()));
    it.topology.bind("dead", &[dead], None);
    it.send((0..5000).map(|number| publish(queue, message(number, None, Some(10)), number % 2)));
    it.send((0..5000).map(|consumer| attach(busy, consumer, 1, 0)));
    it.fill(busy, 0..5000);
    for consumer in 5000..7000 {
        let own = it.declare(QueueSettings { expires_ms: Some(10), ..plain() });
        it.call(attach(own, consumer, 0, 0));
    }
    it.peaks.written_bytes = 0;
    it.node.store.fence(&|_| true);
    it.skip(100);
    it.wait(1000);
    assert_eq!((it.stats(dead).ready, it.stats(busy).ready, it.node.store.stats().queues), (5000, 5000, 3));
    assert!(it.peaks.written_bytes < 16_000, "{:?}", it.peaks);
}

#[test]
fn dense_timers_need_no_read_when_they_are_due() {
    let mut it = Single::new(Config { heap_entries: 200, ..config() });
    let queue = it.declare(plain());
    it.call(attach(queue, 1, 0, 0));
    it.send((0..500).map(|number| publish(queue, message(number, None, None), 1000 + number % 50)));
    it.fail_over();
    it.wait(990);
    let reads = it.reads;
    it.wait(70);
    assert_eq!((it.deliveries.len(), it.reads), (500, reads));
}

#[test]
fn a_mass_requeue_is_spread_over_polls() {
    let mut it = Single::new(Config { work_per_poll: 64, ..config() });
    let queue = it.declare(plain());
    it.fill(queue, 0..10_000);
    it.call(attach(queue, 1, 0, 0));
    it.call(Command::Detach { queue, consumer: ConsumerId(1) });
    it.peaks.written_bytes = 0;
    assert_eq!(it.settle_all(queue, Settlement::Requeue).len(), 10_000);
    assert!(it.stats(queue).ready == 10_000 && it.peaks.written_bytes < 20_000, "{:?}", it.peaks);
}

#[test]
fn another_queue_is_served_in_every_poll_while_all_timers_fall_due() {
    let mut it = Single::new(config());
    let (burst, other) = (it.declare(plain()), it.declare(plain()));
    it.call(attach(other, 1, 0, 0));
    thousands().for_each(|numbers| it.send(numbers.map(|n| publish(burst, message(n, None, None), 1000))));
    it.fail_over();
    it.skip(1001);
    for number in 0..count() / 16 {
        let fired = it.stats(burst).ready;
        if fired == count() {
            return;
        }
        it.pipe.push(0, it.topology.version(), publish(other, message(number, None, None), 0), None);
        for frame in it.pipe.take_frames(1001) {
            it.node.store.receive(GATEWAY, frame, it.now, &it.topology);
        }
        it.node.poll(it.now, &it.topology);
        it.carry_out();
        assert_eq!(it.deliveries.len() as u64, number, "a delivery follows its commit");
        assert!(it.stats(burst).ready - fired <= 512);
    }
    panic!("the timers have not all fired");
}
