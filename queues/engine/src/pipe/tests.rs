use queue_types::{EntryId, Envelope, FromStore, Message, ToStore};

use super::send::{IDLE_MS, KEEP_ALIVE_MS};
use super::*;
use crate::mutant::plant;

const ID: PipeId = PipeId(70);
const QUEUE: QueueId = QueueId(3);
const CONSUMER: ConsumerId = ConsumerId(5);
const TABLE: TableVersion = TableVersion(9);
const GET: Command = Command::Get { queue: QUEUE };
const ATTACH: Command =
    Command::Attach { queue: QUEUE, consumer: CONSUMER, prefetch: 0, priority: 0, exclusive: false };

fn message(body: u8) -> Message {
    Message::new(&Envelope::default(), &[body])
}

fn publish(body: u8) -> Command {
    Command::Publish { queues: vec![QUEUE].into(), message: message(body), delay_ms: 0 }
}

fn ack(first: u64, last: u64) -> Command {
    Command::Settle { queue: QUEUE, first: EntryId(first), last: EntryId(last), how: Settlement::Ack }
}

fn deliver(number: u64) -> FromStore {
    let delivery = Delivery { entry: EntryId(number), redelivered: false, failures: 0, message: message(0) };
    FromStore::Deliver { consumer: CONSUMER, number, delivery }
}

fn answered(through: u64) -> FromStore {
    FromStore::Answered { through, outcomes: Vec::new() }
}

fn commands(first: u64, seen: u64, commands: &[Command]) -> ToStore {
    ToStore::Commands { pipe: ID, first, seen, table: TABLE, commands: commands.to_vec() }
}

/// An open pipe with credit for two publishes.
fn open() -> Pipe<u8> {
    let mut pipe = Pipe::new(1, 2 * credit_of(&publish(0)));
    pipe.connected();
    assert_eq!(pipe.take_frames(0), [ToStore::Open { attempt: 1 }]);
    pipe.receive(FromStore::Opened { attempt: 1, pipe: ID });
    pipe
}

/// An open pipe whose first command gave client 1 a consumer, which has one delivery.
fn consuming() -> Pipe<u8> {
    let mut pipe = open();
    pipe.push(1, TABLE, ATTACH, None);
    pipe.take_frames(0);
    pipe.receive(answered(1));
    pipe.receive(deliver(1));
    assert_eq!(pipe.take_outputs().len(), 1);
    pipe
}

#[test]
fn opening_is_repeated_until_its_own_attempt_is_answered() {
    let mut pipe = Pipe::<u8>::new(4, 1_000);
    pipe.push(1, TABLE, publish(1), None);
    assert_eq!(pipe.take_frames(0), []);
    pipe.connected();
    assert_eq!(pipe.take_frames(0), [ToStore::Open { attempt: 4 }]);
    pipe.receive(FromStore::Opened { attempt: 3, pipe: PipeId(1) });
    pipe.receive(FromStore::Closed { pipe: PipeId(1) });
    assert_eq!(pipe.take_frames(KEEP_ALIVE_MS), [ToStore::Open { attempt: 4 }]);
    pipe.receive(FromStore::Opened { attempt: 4, pipe: ID });
    assert_eq!(pipe.take_frames(KEEP_ALIVE_MS), [commands(1, 0, &[publish(1)])]);
}

#[test]
fn a_new_link_gets_the_unanswered_commands_and_repeats_no_delivery() {
    let mut pipe = consuming();
    pipe.push(2, TABLE, publish(1), None);
    pipe.take_frames(0);
    pipe.connected();
    let resume = ToStore::Resume { pipe: ID, received: vec![(QUEUE, CONSUMER, 1)] };
    assert_eq!(pipe.take_frames(0), [resume, commands(2, 1, &[publish(1)])]);
    for event in [deliver(3), FromStore::Resumed { pipe: ID }, deliver(2), deliver(3), deliver(2)] {
        pipe.receive(event);
    }
    let entry = |output| if let Output::Deliver(1, _, it) = output { it.entry.0 } else { 0 };
    assert_eq!(pipe.take_outputs().into_iter().map(entry).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_refusal_that_was_lost_with_its_link_does_not_become_a_confirm() {
    let (mut pipe, refused) = (open(), Outcome::Refused(vec![QUEUE]));
    (1..=2).for_each(|n| pipe.push(1, TABLE, publish(n), Some(n)));
    pipe.take_frames(0);
    pipe.connected();
    pipe.take_frames(0);
    pipe.receive(answered(2));
    pipe.receive(FromStore::Resumed { pipe: ID });
    pipe.receive(FromStore::Answered { through: 1, outcomes: vec![(1, refused.clone())] });
    pipe.receive(FromStore::Answered { through: 2, outcomes: vec![(1, refused.clone())] });
    assert_eq!(pipe.take_outputs(), [Output::Answered(1, 1, Some(refused)), Output::Answered(1, 2, None)]);
}

#[test]
fn settlements_merge_only_until_they_have_been_sent_once() {
    let mut pipe = open();
    [1, 2, 4].into_iter().for_each(|entry| pipe.push(1, TABLE, ack(entry, entry), None));
    assert_eq!(pipe.take_frames(0), [commands(1, 0, &[ack(1, 2), ack(4, 4)])]);
    pipe.connected();
    pipe.push(1, TABLE, ack(5, 5), None);
    assert_eq!(pipe.take_frames(0)[1], commands(1, 0, &[ack(1, 2), ack(4, 4), ack(5, 5)]));
}

#[test]
fn a_publish_without_credit_holds_up_only_the_requests_of_its_client() {
    let mut pipe = open();
    (1..=3).for_each(|n| pipe.push(1, TABLE, publish(n), None));
    pipe.push(1, TABLE, GET, None);
    pipe.barrier(1, 7);
    pipe.push(2, TABLE, ATTACH, None);
    pipe.barrier(3, 8);
    assert_eq!(pipe.take_frames(0), [commands(1, 0, &[publish(1), publish(2), ATTACH])]);
    assert_eq!(pipe.take_outputs(), [Output::Stalled(1, None), Output::Answered(3, 8, None)]);
    pipe.receive(answered(3));
    assert_eq!(pipe.take_frames(0), [commands(4, 3, &[publish(3), GET])]);
    pipe.receive(answered(4));
    assert_eq!(pipe.take_outputs(), [Output::Released(1)]);
    pipe.receive(answered(5));
    assert_eq!(pipe.take_outputs(), [Output::Answered(1, 7, None)]);
}

#[test]
fn a_blocked_store_still_gets_acks() {
    for (mutant, expected) in
        [(Some(Mutant::AckWaitsForCredit), vec![]), (None, vec![commands(2, 1, &[ack(1, 1)])])]
    {
        plant(mutant);
        let mut pipe = consuming();
        pipe.receive(FromStore::Blocked(Some(BlockReason::Disk)));
        pipe.push(1, TABLE, publish(1), None);
        pipe.push(1, TABLE, ack(1, 1), None);
        assert_eq!(pipe.take_frames(0), expected);
        pipe.receive(FromStore::Blocked(None));
        assert_eq!(pipe.take_frames(0).len(), 1);
        assert_eq!(pipe.take_outputs(), [Output::Stalled(1, Some(BlockReason::Disk)), Output::Released(1)]);
    }
}

#[test]
fn too_few_replicas_block_a_client_until_its_sent_publish_can_be_confirmed() {
    for end in [FromStore::Blocked(None), FromStore::Blocked(Some(BlockReason::Disk)), answered(1)] {
        let mut pipe = open();
        pipe.push(1, TABLE, publish(1), None);
        pipe.push(2, TABLE, GET, None);
        pipe.take_frames(0);
        pipe.receive(FromStore::Blocked(Some(BlockReason::Replicas)));
        assert_eq!(pipe.take_outputs(), [Output::Stalled(1, Some(BlockReason::Replicas))]);
        pipe.receive(end);
        assert_eq!(pipe.take_outputs(), [Output::Released(1)]);
    }
}

#[test]
fn publishers_that_keep_reconnecting_to_a_stuck_store_leave_a_bounded_backlog() {
    for (blocked, is_linked, kept) in [(Some(BlockReason::Disk), true, 0), (None, false, 4), (None, true, 99)]
    {
        let mut pipe = open();
        pipe.receive(FromStore::Blocked(blocked));
        if !is_linked {
            pipe.disconnected();
        }
        for client in 1..100 {
            pipe.push(client.into(), TABLE, publish(client), None);
            pipe.abandon(&[client.into()]);
        }
        assert_eq!(pipe.into_unfinished().clients, (1..=kept).collect());
    }
}

#[test]
fn an_unsettled_delivery_keeps_the_pipe_open() {
    let mut pipe = consuming();
    pipe.receive(FromStore::Cancelled { consumer: CONSUMER });
    assert_eq!(pipe.take_frames(KEEP_ALIVE_MS - 1), []);
    assert_eq!(pipe.take_frames(IDLE_MS), [commands(2, 1, &[])]);
    pipe.push(1, TABLE, ack(1, 1), None);
    pipe.take_frames(IDLE_MS);
    pipe.receive(answered(2));
    assert_eq!(pipe.take_frames(2 * IDLE_MS), [ToStore::Close { pipe: ID }]);
    assert!(pipe.into_unfinished().clients.is_empty());
}

#[test]
fn a_closed_pipe_stays_closed_and_names_the_clients_concerned() {
    let mut pipe = consuming();
    pipe.push(2, TABLE, publish(1), None);
    pipe.push(3, TABLE, publish(2), Some(6));
    pipe.take_frames(0);
    pipe.receive(answered(2));
    pipe.receive(FromStore::Closed { pipe: ID });
    pipe.connected();
    assert_eq!(pipe.take_frames(KEEP_ALIVE_MS), []);
    assert_eq!(pipe.into_unfinished(), Unfinished { tokens: vec![(3, 6)], clients: [1, 3].into() });
}
