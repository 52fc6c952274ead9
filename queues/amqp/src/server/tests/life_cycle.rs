use queue_types::Settlement;

use super::*;
use crate::Code;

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
