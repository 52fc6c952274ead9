use queue_types::Settlement;

use super::*;
use crate::Code;
use crate::server::Request;

#[test]
pub(super) fn a_slow_request_holds_up_only_later_methods_of_its_channel() {
    let mut client = open();
    let origin = client.consume("c", true);
    client.send(1, PURGE);
    client.feed(&[plain(1, b"waits"), plain(2, b"passes")].concat());
    client.deliver_many(origin, 1, 1);
    assert_eq!(client.read(), ["1 Deliver c 1"]);
    assert_eq!(client.at(5000), ["0 Heartbeat"]);
    let close = Method::ConnectionClose { code: 200, text: b"", class: 0, method: 0 };
    assert_eq!(client.call(0, close), ["1 QueuePurgeOk", "0 ConnectionCloseOk"]);
    let bodies: Vec<_> = client.host.published.iter().map(|message| message.parts().1).collect();
    assert_eq!(bodies, [&b"passes"[..], b"waits"]);
}

#[test]
pub(super) fn a_client_that_is_not_read_misses_no_heartbeats() {
    let mut client = open();
    client.host.is_full = true;
    client.feed(&plain(1, b""));
    assert_eq!(client.at(100_000), ["0 Heartbeat"]);
    client.host.is_full = false;
    client.feed(&[]);
    assert_eq!(client.at(129_999), ["0 Heartbeat"]);
    client.at(130_000);
    assert!(client.connection.has_ended());
}

#[test]
fn a_blocked_connection_takes_acks_until_its_backlog_is_full() {
    let mut client = open();
    let origin = client.consume("c", false);
    client.deliver_many(origin, 1, 1);
    client.host.is_full = true;
    client.connection.set_blocked(Some("low on disk"));
    client.feed(&plain(2, b""));
    assert_eq!(
        client.call(1, Method::BasicAck { tag: 1, multiple: false }),
        ["1 Deliver c 1", "0 ConnectionBlocked"]
    );
    assert_eq!(client.host.settled, [(1, Settlement::Ack)]);
    client.feed(&plain(2, &[0; 1000]).repeat(300));
    assert!(!client.connection.wants_input());
    client.host.is_full = false;
    client.connection.set_blocked(None);
    client.feed(&[]);
    assert_eq!(client.read(), ["0 ConnectionUnblocked"]);
    assert_eq!(client.host.published.len(), 301);
}

#[test]
fn unread_replies_stop_the_input_but_unread_deliveries_do_not() {
    let mut client = open();
    let origin = client.consume("c", false);
    client.deliver_many(origin, 2, 8 << 20);
    client.feed(&publish(2, "nowhere", Properties::default(), &vec![0; 1 << 20]).repeat(6));
    assert_eq!((client.host.published.len(), client.connection.wants_input()), (4, false));
    client.read();
    client.feed(&[]);
    assert_eq!(client.host.published.len(), 6);
}

#[test]
fn a_shutdown_counts_no_failure_and_does_not_wait_long() {
    let mut client = open();
    let get = Method::BasicGet { queue: "q", no_ack: false };
    client.call(1, get);
    client.send(1, get);
    client.connection.close(&mut client.host, &Code::ConnectionForced.because("é".repeat(200)));
    assert_eq!(client.call(2, PURGE), ["0 Close 320"]);
    assert_eq!(client.host.settled, [(1, Settlement::Requeue), (2, Settlement::Unseen)]);
    assert!(client.connection.is_released() && !client.connection.has_ended());
    client.at(3000);
    assert!(client.connection.has_ended());
}

#[test]
pub(super) fn an_ack_waits_only_for_blocked_publishes_of_its_own_channel() {
    for is_admitted in [true, false] {
        let mut client = open();
        (1..=2).for_each(|channel| drop(client.call(channel, GET)));
        client.host.credit_wait = Some(1);
        client.feed(&plain(1, b"forwarded"));
        (1..=2).for_each(|channel| client.send(channel, Method::BasicAck { tag: 1, multiple: false }));
        if is_admitted {
            // Another channel has begun the next wait already.
            client.host.credit_wait = Some(2);
            client.feed(&[]);
        }
        client.finish();
        let forwarded = if is_admitted { Settlement::Ack } else { Settlement::Fail };
        assert_eq!(client.host.settled, [(2, Settlement::Ack), (1, forwarded)]);
    }
}

#[test]
fn a_closing_channel_flushes_only_what_it_has_used() {
    let mut client = open();
    client.call(2, GET);
    client.call(3, Method::ChannelOpen);
    client.host.credit_wait = Some(1);
    client.feed(&plain(1, b""));
    for (channel, expected) in [(3, (0, false)), (2, (1, false)), (1, (1, true))] {
        client.send(channel, CLOSE_CHANNEL);
        client.respond(0);
        let Request::Flush { used, awaits_credit } = &client.host.requests[0].1 else { panic!("no flush") };
        assert_eq!((used.stores.len(), *awaits_credit), expected);
        client.respond_to_all();
    }
}

#[test]
fn exclusive_queues_are_deleted_while_other_requests_hang() {
    let mut client = open();
    client.consume("c", false);
    client.send(2, PURGE);
    client.connection.disconnect(&mut client.host);
    assert!(matches!(client.host.requests.back(), Some((0, Request::DeleteExclusiveQueues))));
    client.finish();
}
