use std::collections::VecDeque;

use futures_util::FutureExt;
use queue_types::{
    Command, EntryId, Envelope, FromStore, GatewayId, PipeId, QueueId, Settlement, StoreId, TableVersion,
    Target, ToStore,
};

use super::state::{State, Token};
use super::*;
use crate::mutant::{Mutant, plant};
use crate::queues::pipes::LinkEvent;

mod mqtt;

const PIPE: PipeId = PipeId(40);
const TABLE: TableVersion = TableVersion(9);
const A: QueueRef = QueueRef { store: StoreId::Shared(0), id: QueueId(1) };
const B: QueueRef = QueueRef { store: StoreId::Shared(1), id: QueueId(2) };

/// A gateway with one client. The test plays the stores.
struct Bench {
    state: State,
    client: u64,
}

fn message() -> Message {
    Message::new(&Envelope::default(), b"body")
}

const fn confirmed(first: u64, last: u64, is_stored: bool) -> Event {
    Event::Confirmed { channel: 1, first, last, is_stored }
}

impl Bench {
    fn new() -> Self {
        let mut state = State::new(32 << 20);
        Self { client: state.add_client(), state }
    }

    fn publish(&mut self, number: u64, targets: &[Target]) {
        let token = Token::Confirm(Confirm { channel: 1, number });
        self.state.publish(self.client, (targets, TABLE), message(), Some(token));
    }

    /// Accept a link, and return the commands that are sent over it.
    fn connect(&mut self, queue: QueueRef) -> Vec<Command> {
        self.state.on_link_event(queue.store, LinkEvent::Connected);
        self.commands(queue)
    }

    fn commands(&mut self, queue: QueueRef) -> Vec<Command> {
        let mut all = Vec::new();
        for frame in self.state.take_frames(queue.store, 0).0 {
            match frame {
                ToStore::Open { attempt } => {
                    self.emit(queue, FromStore::Opened { attempt, pipe: PIPE });
                    all.extend(self.commands(queue));
                }
                ToStore::Commands { commands, .. } => all.extend(commands),
                _ => {}
            }
        }
        all
    }

    fn emit(&mut self, queue: QueueRef, event: FromStore) {
        self.state.on_link_event(queue.store, LinkEvent::Events(vec![event]));
    }

    fn answer(&mut self, queue: QueueRef, through: u64) {
        self.emit(queue, FromStore::Answered { through, outcomes: Vec::new() });
    }

    /// Attach a consumer to `A`, and deliver entry 7.
    fn consume(&mut self) -> ConsumerId {
        let (consumer, _) = self.state.attach(self.client, (A, TABLE), ConsumeOptions::default());
        self.connect(A);
        self.answer(A, 1);
        let delivery = Delivery { entry: EntryId(7), redelivered: false, failures: 0, message: message() };
        self.emit(A, FromStore::Deliver { consumer: consumer.id, number: 1, delivery });
        consumer.id
    }

    fn events(&mut self) -> Vec<Event> {
        let mut events = VecDeque::new();
        self.state.with_inbox(self.client, |inbox| inbox.take(&mut events));
        events.into()
    }
}

#[test]
fn a_confirm_and_a_flush_wait_for_all_stores_and_topics() {
    for mutant in [Some(Mutant::ConfirmsAfterFirstStore), None] {
        plant(mutant);
        let mut bench = Bench::new();
        (1..=3)
            .for_each(|n| bench.publish(n, &[Target::Queue(A), Target::Queue(B), Target::Topic("t".into())]));
        let mut flushed = bench.state.flush(bench.client);
        assert_eq!((bench.connect(A).len(), bench.connect(B).len()), (3, 3));
        bench.answer(A, 3);
        bench.emit(B, FromStore::Answered { through: 3, outcomes: vec![(3, Outcome::Refused(vec![B.id]))] });
        assert_eq!(bench.events().is_empty(), mutant.is_none());
        if mutant.is_some() {
            continue;
        }
        assert!((&mut flushed).now_or_never().is_none());
        for (_, _, token) in std::mem::take(&mut bench.state.to_topics) {
            bench.state.topic_answered(token, true);
        }
        assert_eq!(bench.events(), [confirmed(1, 2, true), confirmed(3, 3, false), Event::Writable]);
        assert_eq!(flushed.now_or_never(), Some(Ok(None)));
    }
}

#[test]
fn a_new_leader_gets_the_same_commands() {
    for mutant in [Some(Mutant::RoutesAgainOnRetry), None] {
        plant(mutant);
        let mut bench = Bench::new();
        bench.publish(1, &[Target::Queue(A)]);
        let sent = bench.connect(A);
        assert_eq!(bench.connect(A) == sent, mutant.is_none());
    }
}

#[test]
fn a_delivery_that_no_client_has_taken_returns_unseen() {
    for is_started in [false, true] {
        let mut bench = Bench::new();
        let consumer = bench.consume();
        assert_eq!(bench.events(), []);
        if is_started {
            bench.state.start(bench.client, consumer);
        }
        let _detached = bench.state.detach(consumer);
        bench.state.refuse_deliveries(bench.client);
        bench.state.end_subscription(consumer);
        let unseen =
            Command::Settle { queue: A.id, first: EntryId(7), last: EntryId(7), how: Settlement::Unseen };
        assert_eq!(bench.commands(A), [Command::Detach { queue: A.id, consumer }, unseen]);
    }
}

#[test]
fn a_lost_client_sends_nothing_through_the_next_pipe() {
    let mut bench = Bench::new();
    let (consumer, lost, other) = (bench.consume(), bench.client, bench.state.add_client());
    bench.state.start(lost, consumer);
    bench.emit(A, FromStore::Closed { pipe: PIPE });
    bench.commands(A);
    assert!(matches!(bench.events()[..], [Event::Deliver { .. }, Event::Lost]));
    bench.client = other;
    bench.consume();
    bench.state.settle(lost, A, EntryId(7), Settlement::Ack);
    bench.state.publish(lost, (&[Target::Queue(A)], TABLE), message(), None);
    assert_eq!(bench.commands(A), []);
    assert!(!bench.state.is_lost(other));
}

#[test]
fn a_publisher_outlives_the_broker_of_an_exclusive_queue() {
    let mut bench = Bench::new();
    let queue =
        QueueRef { store: StoreId::Local(GatewayId { node: 2, incarnation: 1, shard: 0 }), id: QueueId(3) };
    bench.publish(1, &[Target::Queue(queue)]);
    bench.connect(queue);
    bench.state.on_link_event(queue.store, LinkEvent::Gone);
    bench.commands(queue);
    assert_eq!(bench.events(), [confirmed(1, 1, false)]);
}

#[test]
fn only_the_latest_prefetch_waits_for_a_slow_store() {
    let mut bench = Bench::new();
    let consumer = bench.consume();
    (1..=100).for_each(|prefetch| bench.state.set_prefetch(consumer, prefetch));
    for (number, prefetch) in [(2, 1), (3, 100)] {
        assert_eq!(bench.commands(A), [Command::SetPrefetch { queue: A.id, consumer, prefetch }]);
        bench.answer(A, number);
    }
    assert_eq!(bench.commands(A), []);
}

#[test]
fn a_wait_for_credit_ends_with_its_last_store() {
    let mut bench = Bench::new();
    let wait = |bench: &Bench| bench.state.clients[&bench.client].credit_wait();
    bench.publish(1, &[Target::Queue(A), Target::Queue(B)]);
    bench.connect(A);
    assert_eq!(wait(&bench), Some(0));
    bench.connect(B);
    assert_eq!(wait(&bench), None);
    bench.emit(A, FromStore::Blocked(Some(BlockReason::Disk)));
    bench.publish(2, &[Target::Queue(A)]);
    assert_eq!(wait(&bench), Some(1));
}

#[test]
fn a_watcher_keeps_its_pipe_open_and_learns_of_new_links_and_of_its_end() {
    let mut bench = Bench::new();
    bench.state.watch(bench.client, A.store);
    bench.state.send(bench.client, (A.store, TABLE), Command::Purge { queue: A.id }, Some(Token::Tag(4)));
    (0..2).for_each(|_| assert_eq!(bench.connect(A).len(), 1));
    let answered = FromStore::Answered { through: 1, outcomes: Vec::new() };
    bench.state.on_link_event(A.store, LinkEvent::Events(vec![FromStore::Resumed { pipe: PIPE }, answered]));
    assert!(bench.state.take_frames(A.store, 600_000).1);
    bench.state.close_pipe(A.store);
    assert_eq!(
        bench.events(),
        [Event::Resumed { store: A.store }, Event::Answered { tag: 4, outcome: None }, Event::Lost]
    );
}
