//! A store whose log has gone back in time loses nothing that is confirmed afterwards, and reports the loss.

use queue_types::Settlement::Ack;
use queue_types::*;

use super::fixtures::*;
use super::single::{Single, config};
use crate::loss_mutant::{Mutant, plant};
use crate::pipe::Pipe;
use crate::{Config, Notice, TopicResult};

/// Whether a scenario ends well without the bug, and badly with it.
pub(super) fn shows(mutant: Mutant, scenario: fn() -> bool) -> bool {
    plant(Some(mutant));
    let survives = scenario();
    plant(None);
    scenario() && !survives
}

fn go_back(it: &mut Single, end: u64) {
    it.node.go_back(end, it.now);
    it.pipe.connected();
}

/// Store 0 has a queue whose messages die at once, and store 1 has their dead-letter queue.
struct Pair {
    sender: Single,
    receiver: Single,
    queue: QueueId,
    dead: QueueId,
}

impl Pair {
    fn new() -> Self {
        let (mut sender, mut receiver) =
            (Single::new(config()), Single::new(Config::new(StoreId::Shared(1))));
        let queue = sender.declare(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
        let dead = sender.topology.declare(1, plain());
        sender.topology.bind("dead", &[dead], None);
        receiver.topology = sender.topology.clone();
        Self { sender, receiver, queue, dead }
    }

    /// Carry the sender's frames once, and the answers back. Returns whether there were any.
    fn exchange(&mut self) -> bool {
        let Self { sender, receiver, .. } = self;
        sender.run();
        let frames = std::mem::take(&mut sender.node.out.to_stores);
        for (_, frame) in frames.iter().cloned() {
            let from = Sender::Store(StoreId::Shared(0));
            receiver.node.store.receive(from, frame, receiver.now, &receiver.topology);
        }
        for _ in 0..2 {
            receiver.node.poll(receiver.now, &receiver.topology);
            receiver.node.commit(usize::MAX);
        }
        let answers = receiver.node.out.events.drain(..).flat_map(|(_, events)| events);
        answers.for_each(|event| sender.node.store.receive_answer(StoreId::Shared(1), event));
        !frames.is_empty()
    }

    fn pass(&mut self, numbers: std::ops::Range<u64>) {
        self.sender.fill(self.queue, numbers);
        while self.exchange() {}
    }

    fn has(&mut self, numbers: impl Iterator<Item = u64>) -> bool {
        numbers.eq(self.receiver.peek(self.dead))
    }
}

#[test]
fn new_transfers_are_not_taken_for_lost_ones() {
    assert!(shows(Mutant::ReusesTransferNumbers, || {
        let mut it = Pair::new();
        it.pass(0..10);
        let end = it.sender.node.end();
        it.pass(10..30);
        go_back(&mut it.sender, end);
        it.pass(30..60);
        it.sender.node.check_replay(it.sender.now);
        let notices = it.sender.node.store.take_notices();
        it.has(0..60) && notices == [Notice::TransfersLost { receiver: StoreId::Shared(1) }]
    }));
}

#[test]
fn a_transfer_from_a_backlog_waits_for_its_commit() {
    let mut it = Pair::new();
    it.sender.fill(it.queue, 0..3);
    // The receiver's answer releases the backlog, so the first transfer opens a batch.
    assert!(it.exchange());
    let Single { node, now, topology, .. } = &mut it.sender;
    node.poll(*now, topology);
    assert_eq!(node.store.transfers_in_memory(), 3);
    assert!(node.out.to_stores.is_empty());
    node.commit(usize::MAX);
    while it.exchange() {}
    assert!(it.has(0..3));
}

#[test]
fn failovers_at_any_point_after_the_loss_lose_no_new_transfer() {
    for exchanges in 0..4 {
        let mut it = Pair::new();
        it.pass(0..20);
        go_back(&mut it.sender, 0);
        it.sender.pipe = Pipe::new(2, 1 << 20);
        it.sender.pipe.connected();
        it.sender.fill(it.queue, 20..50);
        (0..exchanges).for_each(|_| _ = it.exchange());
        it.sender.run();
        it.sender.fail_over();
        it.pass(50..55);
        assert!(it.has(0..55), "after {exchanges} exchanges");
    }
}

#[test]
fn frames_that_wait_in_the_receiver_do_not_use_up_the_new_numbers() {
    let mut it = Pair::new();
    it.pass(0..5);
    let (end, table) = (it.sender.node.end(), it.sender.topology.clone());
    it.sender.declare(plain());
    it.pass(5..10);
    assert!(it.has(0..5), "the receiver waits for the newer table");
    let newer = std::mem::replace(&mut it.sender.topology, table);
    go_back(&mut it.sender, end);
    it.sender.topology = newer.clone();
    it.pass(10..20);
    it.receiver.topology = newer;
    it.receiver.run();
    assert!(it.has((0..5).chain(10..20)));
}

#[test]
fn a_receiver_that_has_gone_back_takes_new_transfers() {
    let mut it = Pair::new();
    it.pass(0..10);
    let end = it.receiver.node.end();
    it.pass(10..20);
    go_back(&mut it.receiver, end);
    it.pass(20..30);
    assert!(it.has((0..10).chain(20..30)));
}

#[test]
fn an_ordinary_failover_repeats_and_reports_nothing() {
    let mut it = Pair::new();
    it.pass(0..5);
    it.sender.fill(it.queue, 5..10);
    // The receiver's answer is not logged.
    it.exchange();
    it.sender.node.fail_over(it.sender.now);
    it.sender.pipe.connected();
    it.pass(10..15);
    assert!(it.has(0..15));
    assert_eq!(it.sender.node.store.take_notices(), []);
}

#[test]
fn a_leader_that_cannot_commit_does_not_use_new_numbers() {
    let mut it = Pair::new();
    it.pass(0..5);
    it.sender.fill(it.queue, 5..6);
    let Single { node, now, topology, .. } = &mut it.sender;
    node.out.to_stores.clear();
    node.store.receive_answer(StoreId::Shared(1), FromStore::Answered { through: 50, outcomes: Vec::new() });
    for _ in 0..5 {
        now.monotonic_us += 2_000_000;
        node.poll(*now, topology);
    }
    assert_eq!((node.out.to_stores.len(), node.store.take_notices()), (0, vec![]));
}

#[test]
fn messages_for_a_gateway_that_is_gone_do_not_wait_for_its_answer() {
    let mut it = Single::new(config());
    let queue = it.declare(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
    let gone = GatewayId { node: 9, incarnation: 1, shard: 0 };
    it.topology
        .bind_targets("dead", vec![Target::Queue(QueueRef { store: StoreId::Local(gone), id: queue })]);
    it.fill(queue, 0..3);
    for _ in 0..2 {
        it.node.store.fence(&|gateway| gateway == gone);
        it.run();
    }
    assert_eq!((it.stats(queue).outbox, it.stats(queue).dropped), (0, 3));
}

#[test]
fn a_new_append_to_a_topic_has_a_new_producer_id_and_a_repeated_one_keeps_it() {
    assert!(shows(Mutant::ReusesProducerId, || {
        let mut it = Single::new(config());
        let queue = it.declare(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
        it.topology.bind("dead", &[], Some("topic"));
        let mut producers = Vec::new();
        for number in 0..4 {
            it.fill(queue, number..number + 1);
            if number == 1 {
                it.fail_over();
            }
            producers.push(it.node.out.to_topics.pop().unwrap().producer);
            let producer = vec![u8::try_from(number).unwrap()];
            it.node.store.topic_done("topic", TopicResult::Appended { producer, refused: Vec::new() });
        }
        producers == [vec![], vec![0], vec![], vec![2]]
    }));
}

#[test]
fn a_pipe_does_not_outlive_the_loss_of_its_deliveries() {
    fn is_closed(is_known: bool) -> bool {
        let mut it = Single::new(config());
        let queue = it.declare(plain());
        it.call(attach(queue, 1, 0, 0));
        let end = it.node.end();
        it.fill(queue, 0..3);
        it.settle_all(queue, Ack);
        go_back(&mut it, end);
        if is_known {
            it.node.store.records_lost();
        }
        it.run();
        it.node.check_replay(it.now);
        it.pipe.is_closed() && it.stats(queue).consumers == 0 && it.node.store.take_notices().len() == 1
    }
    assert!(shows(Mutant::KeepsLostPipes, || is_closed(true)));
    assert!(shows(Mutant::KeepsLostPipes, || is_closed(false)));
}

#[test]
fn messages_of_a_queue_that_the_topology_has_lost_are_reported() {
    let mut it = Single::new(config());
    let (lost, deleted) = (it.declare(plain()), it.declare(plain()));
    [lost, deleted].into_iter().for_each(|queue| it.fill(queue, 0..3));
    it.call(Command::Delete { queue: deleted, if_unused: false, if_empty: false });
    let table = it.topology.version();
    it.topology.remove(lost);
    it.run();
    assert_eq!(it.node.store.take_notices(), [Notice::Undefined { queue: lost, table, messages: 3 }]);
}

#[test]
fn dead_letters_that_waited_for_their_exchange_also_wait_for_its_binding() {
    for is_bound in [true, false] {
        let mut it = Single::new(config());
        let queue = it.declare(QueueSettings { message_ttl_ms: Some(0), ..with_dead_letters() });
        let dead = it.declare(plain());
        it.fill(queue, 0..3);
        it.topology.bind("dead", &[], None);
        it.run();
        it.pipe.keep_open(true);
        it.wait(299_000);
        assert_eq!((it.stats(queue).outbox, it.stats(queue).dropped), (3, 0));
        if is_bound {
            it.topology.bind("dead", &[dead], None);
            it.run();
        }
        it.wait(2000);
        let found = (it.peek(dead), it.stats(queue).dropped, it.node.store.take_notices());
        let unbound = Notice::Unbound { queue: Some(("/".into(), "0".into())), messages: 3 };
        assert_eq!(found, if is_bound { (vec![0, 1, 2], 0, vec![]) } else { (vec![], 3, vec![unbound]) });
    }
}
