//! A whole AMQP connection, with the broker's events at random moments. The server sends only valid frames, and in
//! the end it has settled each delivery once and holds nothing.

use amqp::testing::{Harness, handshake};
use amqp::{Method, Output, TableBuf};
use queue_types::{Envelope, Message};

use super::amqp_fields::{method, properties, table};
use crate::Mutator;

pub(crate) fn case(mutator: &mut Mutator) {
    let mut bytes = [handshake("fuzz"), session(mutator)].concat();
    if mutator.below(2) == 0 {
        mutator.mutate(&mut bytes);
    }
    let (mut harness, mut now_ms) = (Harness::default(), 0);
    for piece in bytes.chunks(1 + mutator.below(100)) {
        harness.connection.note_client_alive();
        harness.feed(piece);
        for _ in 0..mutator.below(8) {
            disturb(mutator, &mut harness, &mut now_ms);
        }
    }
    if mutator.below(2) == 0 {
        harness.host.is_full = false;
        harness.feed(&[]);
        harness.respond_to_all();
        assert!(!harness.connection.has_backlog(), "frames are stuck");
    }
    harness.finish();
}

fn session(mutator: &mut Mutator) -> Vec<u8> {
    let (mut out, arguments) = (Output::default(), TableBuf::new(&table(mutator, 2)));
    for _ in 0..mutator.below(40) {
        let method = method(mutator, &arguments);
        let channel = if method.id().0 == 10 { 0 } else { *mutator.pick(&[1, 2]) };
        out.method(channel, &method);
        match method {
            Method::BasicPublish { .. } => {
                out.content(channel, &properties(mutator), &vec![7; mutator.below(20)], None)
            }
            Method::ChannelClose { .. } => out.method(channel, &Method::ChannelOpen),
            _ => {}
        }
    }
    out.take().concat()
}

fn disturb(mutator: &mut Mutator, harness: &mut Harness, now_ms: &mut u64) {
    let Harness { connection, host, .. } = harness;
    match mutator.below(16) {
        0..=3 if !host.consumers.is_empty() => {
            let origin = *mutator.pick(&host.consumers);
            let message = host.published.last().cloned();
            harness.deliver(origin, message.unwrap_or_else(|| Message::new(&Envelope::default(), b"")));
        }
        4 if !host.consumers.is_empty() && mutator.below(4) == 0 => {
            let origin = host.consumers.remove(0);
            connection.cancelled(host, origin);
        }
        5 if !host.unconfirmed.is_empty() => {
            let (channel, number) = host.unconfirmed.remove(mutator.below(host.unconfirmed.len()));
            connection.confirm(channel, number..=number, mutator.below(4) > 0);
        }
        6 => {
            host.is_full = mutator.below(3) == 0;
            connection.set_blocked((host.is_full && mutator.below(2) == 0).then_some("low on disk"));
        }
        7 => connection.pause_deliveries(mutator.below(3) == 0),
        8 => {
            *now_ms += mutator.next() % 2000;
            connection.set_time(*now_ms);
            connection.run_timers(host);
        }
        9 | 10 => drop(harness.read()),
        _ => harness.respond(mutator.below(3) / 2),
    }
}
