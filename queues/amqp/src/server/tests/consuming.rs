use queue_types::Settlement::{Ack, Fail, Reject, Unseen};

use super::*;
use crate::server::prefetch::RAISE_DELAY_MS;
use crate::server::reservations::{RESERVATION_MS, TURN_MS};
use crate::testing::TIMEOUT_MS;

const fn ack(tag: u64, multiple: bool) -> Method<'static> {
    Method::BasicAck { tag, multiple }
}

const fn qos(prefetch_count: u16, global: bool) -> Method<'static> {
    Method::BasicQos { prefetch_size: 0, prefetch_count, global }
}

#[test]
fn tags_are_settled_once_in_any_order() {
    let mut client = open();
    let origin = client.consume("c", false);
    client.deliver_many(origin, 100, 1);
    client.read();
    (4..=98).for_each(|tag| client.send(1, ack(tag, false)));
    client.host.settled.clear();
    client.send(1, Method::BasicReject { tag: 2, requeue: false });
    client.send(1, ack(99, true));
    assert_eq!(client.call(1, ack(50, true)), ["1 Close 406"]);
    assert_eq!(client.host.settled, [(2, Reject), (1, Ack), (3, Ack), (99, Ack), (100, Fail)]);
}

#[test]
pub(super) fn acks_of_a_transaction_count_only_when_committed() {
    let mut client = open();
    let origin = client.consume("c", false);
    client.deliver_many(origin, 3, 1);
    for method in [
        Method::TxSelect,
        ack(2, true),
        Method::TxRollback,
        ack(2, false),
        Method::TxCommit,
        ack(0, true),
        CLOSE_CHANNEL,
    ] {
        client.call(1, method);
    }
    assert_eq!(client.host.settled, [(2, Ack), (1, Fail), (3, Fail)]);
}

#[test]
fn consumers_share_a_global_prefetch_in_turns() {
    let mut client = open();
    let origins = [client.consume("a", false), client.consume("b", false), client.consume("free", true)];
    client.call(1, qos(1, true));
    assert_eq!(client.host.prefetches, [1, 1]);
    origins.into_iter().for_each(|origin| client.deliver_many(origin, 1, 1));
    assert_eq!(client.read(), ["1 Deliver a 1", "1 Deliver free 2"]);
    client.send(1, ack(1, false));
    client.deliver_many(origins[0], 1, 1);
    assert_eq!(client.read(), ["1 Deliver b 3"]);
    assert_eq!(client.call(1, qos(0, true)), ["1 BasicQosOk", "1 Deliver a 4"]);
}

#[test]
fn a_busy_channel_returns_what_its_global_prefetch_reserved() {
    let mut client = open();
    let origins = [client.consume("a", false), client.consume("b", false)];
    client.call(1, qos(1, true));
    client.host.prefetches.clear();
    origins.into_iter().for_each(|origin| client.deliver_many(origin, 1, 1));
    assert_eq!(client.read(), ["1 Deliver a 1"]);
    client.at(RESERVATION_MS - 1);
    assert!(client.host.settled.is_empty());
    client.at(RESERVATION_MS);
    assert_eq!(
        (&client.host.settled[..], &client.host.prefetches[..]),
        (&[(2, Unseen)][..], &[u16::MAX][..])
    );

    // The consumer that was paused goes first, but not for longer than its turn.
    client.send(1, ack(1, false));
    client.deliver_many(origins[0], 1, 1);
    assert!(client.read().is_empty());
    assert_eq!(client.host.prefetches, [u16::MAX, 1]);
    assert_eq!(client.at(RESERVATION_MS + TURN_MS), ["1 Deliver a 2"]);
}

#[test]
fn a_higher_prefetch_reaches_running_consumers_only_if_no_consumer_follows_it() {
    for product in ["pika", "py-amqp"] {
        let mut client = Harness::open(Settings::default(), product);
        for (count, tag) in [(0, "unlimited"), (2, "a"), (9, "b")] {
            client.call(1, qos(count, false));
            client.consume(tag, false);
        }
        client.at(RAISE_DELAY_MS);
        client.call(1, qos(5, false));
        client.at(2 * RAISE_DELAY_MS - 1);
        assert!(client.host.prefetches.is_empty());
        client.at(2 * RAISE_DELAY_MS);
        for count in [6, 1, 7] {
            client.call(1, qos(count, false));
        }
        client.consume("c", false);
        assert_eq!(client.host.prefetches, [5, 6, 2, 7, 2]);
    }
}

#[test]
fn gets_take_turns_and_wait_until_the_client_reads() {
    let mut client = open();
    client.host.got_body = vec![0; 5 << 20];
    (3..=6).for_each(|channel| drop(client.call(channel, Method::ChannelOpen)));
    (1..=6).for_each(|channel| client.send(channel, GET));
    client.send(1, GET);
    client.respond_to_all();
    assert_eq!(client.connection.unsent_bytes() >> 20, 20);
    assert_eq!(client.read().len(), 4);
    client.feed(&[]);
    client.respond_to_all();
    assert_eq!(client.read(), ["5 BasicGetOk", "6 BasicGetOk", "1 BasicGetOk"]);
    client.finish();
}

#[test]
fn nothing_is_delivered_after_a_cancel_or_a_close() {
    let cancel = |nowait| Method::BasicCancel { consumer_tag: "c", nowait };
    for (method, expected) in [
        (cancel(false), &["1 Deliver c 1", "1 BasicCancelOk"][..]),
        (cancel(true), &[]),
        (CLOSE_CHANNEL, &["1 ChannelCloseOk"]),
    ] {
        let mut client = open();
        let origin = client.consume("c", false);
        client.send(1, method);
        client.deliver_many(origin, 1, 1);
        client.respond_to_all();
        client.deliver_many(origin, 1, 1);
        assert_eq!(client.read(), expected);
        assert_eq!(client.host.settled.last(), Some(&(2, Unseen)));
        client.finish();
    }
}

#[test]
fn a_no_ack_delivery_is_settled_by_the_outcome_of_its_send() {
    let mut client = open();
    let origin = client.consume("c", true);
    client.deliver_many(origin, 3, 300_000);
    assert_eq!(client.host.settled, []);
    assert_eq!(client.read(), ["1 Deliver c 1"]);
    client.connection.take_output(&mut client.host);
    client.connection.sent(&mut client.host, false);
    client.finish();
    assert_eq!(client.host.settled, [(1, Ack), (2, Fail), (3, Unseen)]);
}

#[test]
fn an_overdue_delivery_closes_its_channel() {
    let mut client = open();
    let origin = client.consume("c", false);
    client.deliver_many(origin, 1, 1);
    client.at(2000);
    client.deliver_many(origin, 1, 1);
    client.call(1, ack(1, false));
    assert_eq!(client.at(TIMEOUT_MS), NOTHING);
    assert_eq!(client.at(TIMEOUT_MS + 2000), ["0 Heartbeat", "1 Close 406"]);
    assert_eq!(client.host.settled, [(1, Ack), (2, Fail)]);
}

#[test]
fn a_costly_method_yields_before_it_is_repeated() {
    for method in [qos(1, false), Method::TxRollback] {
        let mut client = open();
        for _ in 0..20 {
            let origin = client.consume("", false);
            client.deliver_many(origin, 1, 1);
            client.call(1, Method::TxSelect);
        }
        (0..3).for_each(|_| client.send(1, method));
        assert_eq!(client.read().len(), 1);
        client.respond_to_all();
        assert_eq!(client.read().len(), 2);
    }
}

#[test]
fn cancelled_consumers_do_not_pile_up_while_deliveries_wait() {
    let mut client = open();
    client.connection.pause_deliveries(true);
    for _ in 0..20 {
        let origin = client.consume("c", false);
        client.deliver_many(origin, 1, 1);
        client.call(1, Method::BasicCancel { consumer_tag: "c", nowait: true });
    }
    assert!(client.connection.waiting.len() <= 2);
}

#[test]
fn a_cancel_notification_follows_the_reply_in_progress() {
    let mut client = open();
    let origins = [client.consume("a", false), client.consume("b", false)];
    client.connection.cancelled(&mut client.host, origins[0]);
    assert_eq!(client.read(), ["1 BasicCancel"]);
    client.send(1, Method::QueueDelete { queue: "q", if_unused: false, if_empty: false, nowait: false });
    client.connection.cancelled(&mut client.host, origins[1]);
    client.respond_to_all();
    assert_eq!(client.read(), ["1 QueueDeleteOk", "1 BasicCancel"]);
}
