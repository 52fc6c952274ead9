//! An MQTT client with a new session and a will for each connection.
//!
//! **Invariants**: a subscription gets the newest retained message of each topic, and then what is published while it lasts.
//! A will is published once, unless its client has sent DISCONNECT.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mqtt::{Connect, Packet, Properties, Property, Reason, Version, Will};
use runtime::{Clock, Effects};

use super::layout::FILTER;
use super::mqtt_link::Link;
use super::mqtt_sessions::Inbox;
use super::traffic::{self, Fate, Message};
use super::{REST_MS, Sink, Source};
use crate::cluster::clients::Client;
use crate::cluster::queues::socket::any_broker;
use crate::cluster::queues::{report, rest};

/// DISCONNECT has no reply. After this long without a fault it must have taken effect.
const DISCONNECT_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) async fn visit(client: &mut Client) -> Option<()> {
    let (key, brokers) = (traffic::new_key(client), [any_broker(client), any_broker(client)]);
    let delay_s = u32::from(client.rng.u8(0..3) == 0 && !client.stage.is_healed());
    let expiry_s = delay_s.max(client.rng.u32(0..=1));
    let message = traffic::draw(client, Source::Visitor, key, |it| {
        (it.delay_ms, it.ttl_ms) = (u64::from(delay_s) * 1_000, None)
    });
    let (id, topic, payload) = (format!("visitor-{key}"), message.mqtt_topic(), message.body());
    let [delay, expiry] =
        [Property::WillDelay(delay_s), Property::SessionExpiry(expiry_s)].map(|it| Property::list(&[it]));
    let will = Some(Will {
        qos: 2,
        retain: false,
        properties: Properties(&delay),
        topic: &topic,
        payload: &payload,
    });
    let connect = Connect { version: Version::V5, clean_start: true, client_id: &id, ..Connect::default() };
    let mut link =
        Link::open(client, brokers[0], Connect { will, properties: Properties(&expiry), ..connect }).await?;
    traffic::confirm(client, message.number);
    listen(client, &mut link).await?;
    match client.rng.u8(0..3) {
        0 => disconnect(client, link, message.number).await,
        1 if delay_s == 0 => {
            let successor = Link::open(client, brokers[1], connect).await?;
            assert!(!successor.is_resumed, "a clean start has resumed a session");
            link.until_closed("a takeover").await;
        }
        // The delay starts now, unless a fault has ended the connection earlier.
        _ if client.stage.was_calm(link.opened_at) => {
            traffic::update(client, message.number, |it| it.sent_at = client.now())
        }
        _ => {}
    }
    Some(())
}

async fn disconnect(client: &Client, mut link: Link, will: usize) {
    let (opened_at, watcher) = (link.opened_at, Client::new(&client.stage, &client.name, 0));
    traffic::update(client, will, |it| it.fate = Fate::Unknown);
    link.send(&Packet::Disconnect { reason: Reason::SUCCESS, properties: Properties::NONE });
    link.until_closed("DISCONNECT").await;
    client.effects.spawn(async move {
        watcher.effects.clock().sleep(DISCONNECT_TIME_MAX).await;
        if watcher.stage.was_calm(opened_at) {
            traffic::update(&watcher, will, |it| it.fate = Fate::Withheld);
        }
    });
}

/// Subscribe, rest, and then read until nothing is missing.
async fn listen(client: &mut Client, link: &mut Link) -> Option<()> {
    let (qos, mut inbox) = (client.rng.u8(0..=2), Inbox::default());
    let mut retained: BTreeMap<_, _> = confirmed(client, |it| it.retain.then_some((it.key, it.number)));
    link.subscribe(FILTER, qos).await?;
    let subscribed_at = client.now();
    let stay_ms = if client.rng.bool() { REST_MS } else { 10 };
    rest(client, stay_ms).await;
    let mut live: BTreeSet<_> = confirmed(client, |it| {
        let is_published = it.source != Source::Visitor && it.sent_at > subscribed_at && it.is_plain();
        (qos > 0 && is_published && it.goes_to(Sink::Session { qos })).then_some(it.number)
    });
    while !(retained.is_empty() && live.is_empty()) {
        let received =
            link.reply(&format!("SUBSCRIBE: retained {retained:?} and live {live:?} are missing")).await?;
        let Some((publish, message)) = inbox.answer(client, link, &received.packet(), qos) else { continue };
        if publish.retain {
            // A copy from an abandoned connection may arrive after newer messages.
            let is_newest = retained.remove(&message.key) <= Some(message.number) || message.resends > 0;
            report(&client.stage, message.require("retained messages", message.retain && is_newest));
        } else {
            live.remove(&message.number);
        }
    }
    Some(())
}

fn confirmed<T, C: FromIterator<T>>(client: &Client, select: impl Fn(&Message) -> Option<T>) -> C {
    client.stage.traffic.borrow().messages.iter().filter(|it| it.is_confirmed()).filter_map(select).collect()
}
