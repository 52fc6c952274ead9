//! Persistent MQTT sessions that move between brokers, often in the middle of an exchange and without closing the old connection.
//!
//! **Invariants**: a session is resumed, its old connection is closed, and a packet id names one message until its exchange is complete.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{OptionFuture, join};
use mqtt::{Connect, Packet, Properties, Property, Publish, Version};

use super::layout::FILTER;
use super::mqtt_link::Link;
use super::traffic::{self, Arrival, Message};
use super::{BURST_MAX, REST_MS, Sink, Source};
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;
use crate::cluster::queues::plan::pick;
use crate::cluster::queues::socket::{LIVENESS_INTERVAL, any_broker};
use crate::cluster::queues::{report, rest};

/// Longer than all jumps of the wall clock together.
const EXPIRY_S: u32 = 86_400;

/// What a client keeps between its connections.
struct Session {
    version: Version,
    exists: bool,
    /// The losses of records before its last connection. A later one may have taken the session.
    losses: u32,
    /// The previous connection, if it was left open.
    old: Option<Link>,
}

impl Session {
    fn new(client: &mut Client, exists: bool) -> Self {
        Self {
            version: pick(&mut client.rng, [Version::V311, Version::V5, Version::V5]),
            exists,
            losses: 0,
            old: None,
        }
    }

    /// Connect to any broker, and run `work` there.
    async fn connect(
        &mut self,
        client: &mut Client,
        work: impl AsyncFnOnce(&mut Client, &mut Link) -> Option<()>,
    ) -> Option<()> {
        let (broker, window) = (any_broker(client), pick(&mut client.rng, [2, 20, 2_000]));
        let properties =
            Property::list(&[Property::SessionExpiry(EXPIRY_S), Property::ReceiveMaximum(window)]);
        let connect = Connect {
            version: self.version,
            client_id: &client.name,
            properties: Properties(&properties),
            ..Connect::default()
        };
        let losses = traffic::losses(client);
        let mut link = Link::open(client, broker, connect).await?;
        let may_be_lost = std::mem::replace(&mut self.losses, losses) < traffic::losses(client);
        if std::mem::replace(&mut self.exists, true) && !link.is_resumed && !may_be_lost {
            client.stage.oracle.broke("sessions last", format!("{} has lost its session", client.name));
        }
        let closing = OptionFuture::from(self.old.take().map(|old| old.until_closed("a takeover")));
        join(work(client, &mut link), closing).await.0?;
        self.old = client.rng.bool().then_some(link);
        Some(())
    }
}

/// Create the session of a sink.
pub(super) async fn subscribe(client: &mut Client, sink: Sink) -> Option<()> {
    let (filter, qos) = match sink {
        Sink::Session { qos } => (FILTER.to_owned(), qos),
        _ => (format!("$share/pool/{FILTER}"), 1),
    };
    Session::new(client, false).connect(client, async |_, link| link.subscribe(&filter, qos).await).await
}

pub(super) async fn receive(mut client: Client, sink: Sink) {
    let (mut session, mut inbox) = (Session::new(&mut client, true), Inbox::default());
    loop {
        let working = session.connect(&mut client, async |client, link| {
            let mut turns = 0..pick(&mut client.rng, [3, 15, 100]);
            while client.stage.is_healed() || turns.next().is_some() {
                let Some(received) = link.receive(LIVENESS_INTERVAL).await? else { continue };
                let granted = if let Sink::Session { qos } = sink { qos } else { 1 };
                let Some((publish, message)) = inbox.answer(client, link, &received.packet(), granted) else {
                    continue;
                };
                // A delivery that has begun is completed even after its expiry.
                let asked_at = if publish.dup { 0 } else { link.opened_at };
                let may_repeat = sink == Sink::Shared || (publish.dup && publish.qos == 1);
                Arrival { sink, asked_at, may_repeat }.record(client, message.number);
            }
            Some(())
        });
        if working.await.is_none() {
            client.pause(200).await;
        } else if client.rng.u8(0..3) == 0 {
            rest(&mut client, REST_MS).await;
        }
    }
}

/// The messages that await PUBREL, by packet id.
#[derive(Default)]
pub(super) struct Inbox(BTreeMap<u16, usize>);

impl Inbox {
    /// Acknowledge a packet, and return the message that it gives to the application.
    pub(super) fn answer<'a>(
        &mut self,
        client: &Client,
        link: &mut Link,
        packet: &Packet<'a>,
        granted: u8,
    ) -> Option<(Publish<'a>, Message)> {
        if let Packet::PubRel(ack) = packet {
            self.0.remove(&ack.id);
            client.stage.oracle.promises.give(Promise::Commit);
            link.send(&Packet::PubComp(ack.id.into()));
            return None;
        }
        let Packet::Publish(publish) = *packet else { panic!("a subscriber received {packet:?}") };
        let (message, known) = (traffic::identify(client, publish.payload), self.0.get(&publish.id).copied());
        // A store that has lost a delivery never sends its PUBREL, and uses the packet id again.
        let known = known.filter(|number| !client.stage.traffic.borrow().messages[*number].is_excused);
        let qos = if let Source::Mqtt { qos } = message.source { qos.min(granted) } else { granted };
        report(
            &client.stage,
            message.require("routing", publish.qos == qos && publish.topic == message.mqtt_topic()),
        );
        report(
            &client.stage,
            message.require("packet ids", known.is_none_or(|it| it == message.number && publish.dup)),
        );
        if qos == 1 {
            link.send(&Packet::PubAck(publish.id.into()));
        } else if qos == 2 {
            self.0.insert(publish.id, message.number);
            link.send(&Packet::PubRec(publish.id.into()));
        }
        known.is_none().then_some((publish, message))
    }
}

pub(super) async fn publish(mut client: Client, qos: u8) {
    let mut session = Session::new(&mut client, false);
    let mut outbox =
        Outbox { qos, version: session.version, key: traffic::new_key(&client), open: BTreeMap::new() };
    while session.connect(&mut client, async |client, link| outbox.work(client, link).await).await.is_none()
        || !(client.stage.is_healed() && outbox.open.is_empty())
    {
        client.pause(if session.old.is_some() { 0 } else { 200 }).await;
    }
}

struct Outbox {
    qos: u8,
    version: Version,
    key: u32,
    /// By packet id; `None` after PUBREC. Each burst uses the same ids, so that one that the broker fails to release loses a message.
    open: BTreeMap<u16, Option<Message>>,
}

impl Outbox {
    async fn work(&mut self, client: &mut Client, link: &mut Link) -> Option<()> {
        let timeout = Duration::from_millis(client.stage.request_ms * pick(&mut client.rng, [1, 10, 50]));
        loop {
            let dup = !self.open.is_empty();
            if !dup {
                self.open =
                    (1..=client.rng.u16(1..=BURST_MAX)).map(|id| (id, Some(self.draw(client)))).collect();
            }
            self.send_all(client, link, dup);
            while !self.open.is_empty() {
                // It tries another connection once for each burst.
                let received = if dup || client.stage.is_healed() {
                    Some(link.reply("PUBLISH or PUBREL").await?)
                } else {
                    link.receive(timeout).await?
                };
                let Some(received) = received else { return Some(()) };
                self.advance(client, link, &received.packet());
            }
            rest(client, REST_MS).await;
            if client.stage.is_healed() {
                return Some(());
            }
        }
    }

    fn draw(&self, client: &mut Client) -> Message {
        let retain = client.rng.u8(0..3) == 0;
        traffic::draw(client, Source::Mqtt { qos: self.qos }, self.key, |it| {
            if self.version != Version::V5 {
                (it.delay_ms, it.ttl_ms) = (it.delay_ms / 1_000 * 1_000, None);
            }
            it.retain = retain && it.is_plain();
        })
    }

    fn send_all(&self, client: &Client, link: &mut Link, dup: bool) {
        for (&id, message) in &self.open {
            let Some(message) = message else {
                link.send(&Packet::PubRel(id.into()));
                continue;
            };
            traffic::update(client, message.number, |it| it.resends += u32::from(dup));
            let (mut topic, mut properties) = (message.mqtt_topic(), Vec::new());
            if self.version == Version::V5 {
                message
                    .headers()
                    .iter()
                    .for_each(|(name, value)| Property::User((name, value)).encode(&mut properties));
            } else if message.delay_ms > 0 {
                topic = format!("$delayed/{}/{topic}", message.delay_ms / 1_000);
            }
            let (qos, retain, properties) = (self.qos, message.retain, Properties(&properties));
            link.send(&Packet::Publish(Publish {
                dup,
                qos,
                retain,
                topic: &topic,
                id,
                properties,
                payload: &message.body(),
            }));
        }
    }

    fn advance(&mut self, client: &Client, link: &mut Link, packet: &Packet<'_>) {
        let ((Packet::PubAck(ack), 1) | (Packet::PubRec(ack) | Packet::PubComp(ack), 2)) = (packet, self.qos)
        else {
            panic!("a publisher received {packet:?}");
        };
        let message = self.open.remove(&ack.id).expect("only open packet ids are acknowledged");
        assert_eq!(message.is_none(), matches!(packet, Packet::PubComp(_)), "{packet:?} is out of turn");
        let Some(message) = message.filter(|_| link.check(ack.reason, ack.properties)) else { return };
        traffic::confirm(client, message.number);
        if self.qos == 2 {
            self.open.insert(ack.id, None);
            link.send(&Packet::PubRel(ack.id.into()));
        }
    }
}
