//! The AMQP ends of the bridges.

use std::collections::BTreeMap;

use amqp::{Method, TableBuf};
use queue_types::{Properties, Table};

use super::layout::EXCHANGE;
use super::traffic::{self, Arrival};
use super::{BURST_MAX, REST_MS, Sink, Source};
use crate::cluster::clients::Client;
use crate::cluster::queues::channel::Channel;
use crate::cluster::queues::rest;
use crate::cluster::queues::socket::LIVENESS_INTERVAL;

/// Publish bursts with confirms. No message is sent twice.
pub(super) async fn publish(client: &mut Client) -> Option<()> {
    let mut channel = Channel::open(client).await?;
    channel.call(&Method::ConfirmSelect { nowait: false }).await?;
    let (key, mut tags, mut waiting) = (traffic::new_key(client), 1u64.., BTreeMap::new());
    loop {
        for tag in tags.by_ref().take(client.rng.u16(1..=BURST_MAX).into()) {
            let message = traffic::draw(client, Source::Amqp, key, |_| {});
            let headers = message
                .headers()
                .iter()
                .fold(Table::new(), |all, (name, value)| all.with(*name, value.as_str()));
            let headers = TableBuf::new(&headers);
            let properties = Properties { headers: Some(headers.view()), ..Properties::default() };
            channel.publish(EXCHANGE, &message.routing_key(), &properties, &message.body());
            waiting.insert(tag, message.number);
        }
        while !waiting.is_empty() {
            // After a nack, some sinks may have the message.
            let Method::BasicAck { tag: last, multiple } = channel.reply("a publish").await?.method() else {
                return None;
            };
            let confirmed = waiting.extract_if(..=last, |tag, _| multiple || *tag == last);
            confirmed.for_each(|(_, number)| traffic::confirm(client, number));
        }
        rest(client, REST_MS).await;
        if client.stage.is_healed() {
            return Some(());
        }
    }
}

/// Acknowledge messages until the connection ends.
pub(super) async fn consume(client: &mut Client, queue: &'static str) -> Option<()> {
    rest(client, REST_MS).await;
    let mut channel = Channel::open(client).await?;
    let asked_at = client.now();
    channel.consume(queue, 0, false).await?;
    loop {
        let Some(received) = channel.receive(LIVENESS_INTERVAL).await? else { continue };
        let Method::BasicDeliver { tag, redelivered, routing_key, .. } = received.method() else {
            panic!("a consumer received {:?}", received.method());
        };
        let message = traffic::identify(client, &received.body);
        assert_eq!(routing_key, message.routing_key().as_bytes(), "the routing key of {message:?}");
        Arrival { sink: Sink::Queue(queue), asked_at, may_repeat: redelivered }
            .record(client, message.number);
        channel.send(&Method::BasicAck { tag, multiple: false });
    }
}
