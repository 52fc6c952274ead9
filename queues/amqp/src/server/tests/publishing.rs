use queue_types::{Table, Value};

use super::*;
use crate::TableBuf;

#[test]
fn flags_and_reserved_fields_have_the_layout_of_the_specification() {
    let payload = b"\0\x32\0\x28\0\0\x01q\x06";
    let method = Method::QueueDelete { queue: "q", if_unused: false, if_empty: true, nowait: true };
    let mut out = Output::default();
    out.method(258, &method);
    assert_eq!(out.take().concat(), [b"\x01\x01\x02\0\0\0\x09", &payload[..], b"\xCE"].concat());
    assert_eq!(Method::decode(payload), Ok(method));
    assert!((0..payload.len()).all(|end| Method::decode(&payload[..end]).is_err()));
}

#[test]
fn a_message_is_the_same_however_its_bytes_arrive() {
    let properties = Properties { priority: Some(3), expiration: Some(b"70"), ..Properties::default() };
    let encoded = properties.to_vec();
    let envelope = Envelope {
        exchange: b"",
        routing_key: b"q",
        properties: &encoded,
        priority: Some(3),
        ttl_ms: Some(70),
    };
    for (size, piece) in [(0, 1), (0, 999), (16, 1), (16, 999), (5000, 99_999), (300_000, 7001)] {
        let (mut client, body) = (open(), (0..=250).cycle().take(size).collect::<Vec<u8>>());
        publish(1, "q", properties, &body).repeat(2).chunks(piece).for_each(|bytes| client.feed(bytes));
        assert_eq!(client.host.published, vec![Message::new(&envelope, &body); 2]);
        assert_eq!(client.connection.held_bytes(), 0);
    }
}

#[test]
fn memory_is_counted_as_it_arrives_and_limited_across_channels() {
    let mut client = Harness::open(Settings { message_bytes_max: 1 << 20, ..Settings::default() }, "test");
    let mut bytes = plain(1, &vec![0; 1 << 20]);
    client.feed(&bytes[..100]);
    assert_eq!(client.connection.held_bytes(), 10);
    client.feed(&bytes[100..]);
    for channel in 3..=7 {
        assert_eq!(client.call(channel, Method::ChannelOpen).len(), 1);
        bytes = plain(channel, &vec![0; 1 << 20]);
        // All but the last frame, which has 64 bytes.
        client.feed(&bytes[..bytes.len() - 72]);
    }
    assert_eq!(client.read(), ["0 Close 506"]);
    client.finish();
}

#[test]
fn a_bad_message_closes_its_channel_and_later_ones_are_dropped() {
    let none = Properties::default();
    let expiring = ["", "-1", "1.5", "++1", "315360000001"]
        .map(|text| (Properties { expiration: Some(text.as_bytes()), ..none }, 1));
    for (properties, size) in expiring.into_iter().chain([
        (Properties { user_id: Some(b"root"), ..none }, 1),
        (none, 101),
        (none, 200_000),
    ]) {
        let mut client = Harness::open(Settings { message_bytes_max: 100, ..Settings::default() }, "test");
        client.feed(
            &[publish(1, "q", properties, &vec![0; size]), plain(1, b"dropped"), plain(2, &[0; 100])]
                .concat(),
        );
        client.send(1, Method::ChannelCloseOk);
        assert_eq!(client.call(1, Method::ChannelOpen), ["1 Close 406", "1 ChannelOpenOk"]);
        assert_eq!(client.host.published.len(), 1);
    }
}

#[test]
pub(super) fn confirms_are_merged_but_never_across_a_gap() {
    let mut client = open();
    client.call(1, Method::ConfirmSelect { nowait: true });
    client.feed(&plain(1, b"").repeat(9));
    let id = client.host.unconfirmed[0].0;
    let mut confirm = |ranges: &[(u64, u64, bool)]| {
        ranges
            .iter()
            .for_each(|&(first, last, is_stored)| client.connection.confirm(id, first..=last, is_stored));
        client.read()
    };
    assert_eq!(confirm(&[(2, 2, true), (4, 5, true), (1, 1, true)]), ["1 Ack ..=2", "1 Ack 4", "1 Ack 5"]);
    assert_eq!(confirm(&[(6, 6, true)]), ["1 Ack 6"]);
    assert_eq!(confirm(&[(7, 9, true), (3, 3, false)]), ["1 BasicNack", "1 Ack ..=9"]);
}

#[test]
fn a_return_precedes_its_confirm_and_a_reopened_channel_gets_no_old_confirm() {
    let mut client = open();
    client.call(1, Method::ConfirmSelect { nowait: true });
    client.feed(&[publish(1, "nowhere", Properties::default(), b""), plain(1, b"")].concat());
    let id = client.host.unconfirmed[0].0;
    client.connection.confirm(id, 1..=1, true);
    assert_eq!(client.read(), ["1 BasicReturn", "1 Ack 1"]);
    for method in [CLOSE_CHANNEL, Method::ChannelOpen, Method::ConfirmSelect { nowait: true }] {
        client.call(1, method);
    }
    client.connection.confirm(id, 2..=2, true);
    assert_eq!(client.read(), NOTHING);
}

#[test]
fn a_transaction_is_published_at_its_commit_and_has_a_limit() {
    let mut client = Harness::open(Settings { transaction_bytes_max: 1500, ..Settings::default() }, "test");
    client.call(1, Method::TxSelect);
    for (end, published) in [(Method::TxRollback, 0), (Method::TxCommit, 1)] {
        client.feed(&plain(1, &[0; 1000]));
        assert!(client.host.published.is_empty() && client.connection.held_bytes() > 1000);
        client.call(1, end);
        assert_eq!((client.host.published.len(), client.connection.held_bytes()), (published, 0));
    }
    client.feed(&plain(1, &[0; 1000]).repeat(2));
    assert_eq!((client.read(), client.connection.held_bytes()), (vec!["1 Close 406".into()], 0));
}

#[test]
fn bcc_is_stored_but_not_delivered() {
    let mut client = open();
    let origin = client.consume("c", true);
    let headers =
        TableBuf::new(&Table::new().with("BCC", vec![Value::from("hidden")]).with("other", "shown"));
    client.feed(&publish(1, "q", Properties { headers: Some(headers.view()), ..Properties::default() }, b""));
    let message = client.host.published.remove(0);
    assert!(message.properties().header("BCC").is_some());
    client.deliver(origin, message);
    let sent = client.read_bytes().escape_ascii().to_string();
    assert!(sent.contains("shown") && !sent.contains("hidden"), "{sent}");
}
