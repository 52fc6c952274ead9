//! An AMQP connection that uses one channel at a time. Each call returns `None` once the connection is over.
//!
//! **Invariant**: these clients make no mistakes, so the broker never closes a channel, and closes a connection only for reasons of its own.
//! Once faults are over, every request is answered in time, even one from before.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use amqp::{ContentHeader, FRAME_MAX, Frame, LongString, Method, Output, PROTOCOL_HEADER, TableBuf};
use bytes::{Buf, BytesMut};
use model::NodeId;
use queue_types::{Properties, Table, TableView};
use runtime::sim::SimEffects;
use runtime::{Clock, Effects, Net, Stream};

use super::AMQP_PORT;
use crate::cluster::clients::Client;
use crate::cluster::stage::{Stage, within};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const REPLY_TIME_MAX: Duration = Duration::from_secs(20);
/// How often a waiting client looks whether its broker has restarted. This stands in for heartbeats.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Channel {
    stage: Rc<Stage>,
    effects: SimEffects,
    /// The client and its broker, for the story.
    pub(super) name: String,
    broker: NodeId,
    /// How often the broker had ended when the client connected.
    broker_life: u64,
    stream: <<SimEffects as Effects>::Net as Net>::Stream,
    input: BytesMut,
    output: Output,
    /// The channel that it sends on.
    pub(super) number: u16,
}

/// A method from the broker, with its body if it has one.
pub(super) struct Received {
    payload: Vec<u8>,
    pub(super) body: Vec<u8>,
}

impl Received {
    pub(super) fn method(&self) -> Method<'_> {
        Method::decode(&self.payload).expect("the broker sends valid methods")
    }

    fn parse(input: &mut &[u8]) -> Option<Self> {
        let mut frame = |kind| {
            let frame = Frame::read(input, FRAME_MAX).expect("the broker sends valid frames")?;
            assert_eq!(frame.kind, kind, "frames are out of order");
            Some(frame.payload)
        };
        let mut received = Self { payload: frame(Frame::METHOD)?.to_vec(), body: Vec::new() };
        if let Method::BasicDeliver { .. } | Method::BasicGetOk { .. } | Method::BasicReturn { .. } =
            received.method()
        {
            let header =
                ContentHeader::decode(frame(Frame::HEADER)?).expect("the broker sends valid headers");
            while (received.body.len() as u64) < header.body_bytes {
                received.body.extend_from_slice(frame(Frame::BODY)?);
            }
        }
        Some(received)
    }
}

impl Channel {
    /// Connect to a random broker.
    pub(super) async fn open(client: &mut Client) -> Option<Self> {
        let broker = client.rng.usize(1..=client.stage.brokers.len());
        Self::open_at(client, NodeId(broker.try_into().ok()?)).await
    }

    pub(super) async fn open_at(client: &Client, broker: NodeId) -> Option<Self> {
        let (stage, effects) = (Rc::clone(&client.stage), client.effects.clone());
        let address = SocketAddr::new(stage.brokers[usize::try_from(broker.0 - 1).ok()?].ip(), AMQP_PORT);
        let broker_life = stage.rule.borrow().life_of(broker);
        let stream = within(&effects, CONNECT_TIME_MAX, effects.net().connect(address)).await?.ok()?;
        let name = format!("{} at {}", client.name, address.ip());
        let mut this = Self {
            stage,
            effects,
            name,
            broker,
            broker_life,
            stream,
            input: BytesMut::new(),
            output: Output::default(),
            number: 1,
        };
        this.output.raw(PROTOCOL_HEADER);
        this.reply("the protocol header").await?;
        let (properties, response) = (TableView::default(), LongString(b"\0guest\0guest"));
        this.send(&Method::ConnectionStartOk { properties, mechanism: "PLAIN", response, locale: "en_US" });
        this.reply("the login").await?;
        this.send(&Method::ConnectionTuneOk { channel_max: 2, frame_max: FRAME_MAX, heartbeat: 0 });
        this.call(&Method::ConnectionOpen { vhost: "/" }).await?;
        this.call(&Method::ChannelOpen).await?;
        Some(this)
    }

    /// Buffer a method. It is sent when the client next waits for the broker.
    pub(super) fn send(&mut self, method: &Method<'_>) {
        let is_for_connection = method.id().0 == Method::ConnectionOpenOk.id().0;
        self.output.method(if is_for_connection { 0 } else { self.number }, method);
    }

    pub(super) fn publish(&mut self, exchange: &str, key: &str, properties: &Properties<'_>, body: &[u8]) {
        let (exchange, routing_key) = (exchange.as_bytes(), key.as_bytes());
        self.send(&Method::BasicPublish { exchange, routing_key, mandatory: false, immediate: false });
        self.output.content(self.number, &properties.to_vec(), body, None);
    }

    /// Publish to a queue by its name. Without that queue, the reply is a return.
    pub(super) fn publish_mandatory(&mut self, queue: &str, body: &[u8]) {
        let routing_key = queue.as_bytes();
        self.send(&Method::BasicPublish { exchange: b"", routing_key, mandatory: true, immediate: false });
        self.output.content(self.number, &Properties::default().to_vec(), body, None);
    }

    /// Send a method and wait for its `-ok`. Deliveries that precede a `close-ok` are ignored.
    pub(super) async fn call(&mut self, method: &Method<'_>) -> Option<()> {
        self.send(method);
        loop {
            let (reply, (class, id)) = (self.reply(&format!("{method:?}")).await?, method.id());
            if !matches!((method, reply.method()), (Method::ChannelClose { .. }, Method::BasicDeliver { .. }))
            {
                assert_eq!(reply.method().id(), (class, id + 1), "the reply to {method:?}");
                return Some(());
            }
        }
    }

    pub(super) async fn declare(&mut self, queue: &str, exclusive: bool, arguments: &Table) -> Option<()> {
        let arguments = TableBuf::new(arguments);
        self.call(&Method::QueueDeclare {
            queue,
            passive: false,
            durable: !exclusive,
            exclusive,
            auto_delete: false,
            nowait: false,
            arguments: arguments.view(),
        })
        .await
    }

    pub(super) async fn bind(&mut self, queue: &str, exchange: &str, routing_key: &str) -> Option<()> {
        self.call(&Method::QueueBind {
            queue,
            exchange,
            routing_key,
            nowait: false,
            arguments: TableView::default(),
        })
        .await
    }

    pub(super) async fn delete(&mut self, queue: &str) -> Option<()> {
        self.call(&Method::QueueDelete { queue, if_unused: false, if_empty: false, nowait: false }).await
    }

    pub(super) async fn consume(&mut self, queue: &str, prefetch_count: u16, no_ack: bool) -> Option<()> {
        self.call(&Method::BasicQos { prefetch_size: 0, prefetch_count, global: false }).await?;
        self.call(&Method::BasicConsume {
            queue,
            consumer_tag: "",
            no_local: false,
            no_ack,
            exclusive: false,
            nowait: false,
            arguments: TableView::default(),
        })
        .await
    }

    /// If this succeeds, all acknowledgements of the channel are committed.
    pub(super) async fn close(mut self) -> Option<()> {
        self.call(&Method::ChannelClose { code: 200, text: b"", class: 0, method: 0 }).await
    }

    /// The next method, which the broker owes.
    pub(super) async fn reply(&mut self, to: &str) -> Option<Received> {
        let mut waited = Duration::ZERO;
        while waited < REPLY_TIME_MAX {
            if let Some(reply) = self.receive(LIVENESS_INTERVAL).await? {
                return Some(reply);
            }
            let is_calm = self.stage.was_calm(self.effects.clock().now().0);
            waited = if is_calm { waited + LIVENESS_INTERVAL } else { Duration::ZERO };
        }
        self.stage.oracle.broke("replies", format!("{} has no reply to {to}", self.name));
        None
    }

    /// The next method, or `Some(None)` after `patience` without a byte.
    pub(super) async fn receive(&mut self, patience: Duration) -> Option<Option<Received>> {
        loop {
            let mut rest = &self.input[..];
            if let Some(received) = Received::parse(&mut rest) {
                self.input.advance(self.input.len() - rest.len());
                return self.unless_closed(received).map(Some);
            }
            if self.output.bytes() > 0 {
                within(&self.effects, REPLY_TIME_MAX, self.stream.send(self.output.take())).await?.ok()?;
            }
            match within(&self.effects, patience, self.stream.recv(BytesMut::with_capacity(64 << 10))).await {
                None => {
                    return (self.stage.rule.borrow().life_of(self.broker) == self.broker_life)
                        .then_some(None);
                }
                Some((Ok(1..), bytes)) => self.input.extend_from_slice(&bytes),
                Some(_) => return None,
            }
        }
    }

    fn unless_closed(&self, received: Received) -> Option<Received> {
        let (Method::ConnectionClose { code, text, .. } | Method::ChannelClose { code, text, .. }) =
            received.method()
        else {
            return Some(received);
        };
        let what = format!("{} is closed with {code} {}", self.name, String::from_utf8_lossy(text));
        match code {
            320 | 541 => self.stage.oracle.tell(|| what),
            _ => self.stage.oracle.broke("replies", what),
        }
        None
    }
}
