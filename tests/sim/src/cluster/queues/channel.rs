//! An AMQP connection that uses one channel at a time. Each call returns `None` once the connection is over.
//!
//! **Invariant**: these clients make no mistakes, so the broker never closes a channel, and closes a connection only for reasons of its own.
//! Once faults are over, every request is answered in time, even one from before.

use std::time::Duration;

use amqp::{ContentHeader, FRAME_MAX, Frame, LongString, Method, Output, PROTOCOL_HEADER, TableBuf};
use bytes::Buf;
use model::NodeId;
use queue_types::{Properties, Table, TableView};

use super::AMQP_PORT;
use super::socket::{LIVENESS_INTERVAL, Socket, any_broker};
use crate::cluster::clients::Client;

pub(super) struct Channel {
    pub(super) socket: Socket,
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
        let broker = any_broker(client);
        Self::open_at(client, broker).await
    }

    pub(super) async fn open_at(client: &Client, broker: NodeId) -> Option<Self> {
        let socket = Socket::open(client, broker, AMQP_PORT).await?;
        let mut this = Self { socket, output: Output::default(), number: 1 };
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
        self.consume_with(queue, prefetch_count, no_ack, &Table::new()).await
    }

    pub(super) async fn consume_with(
        &mut self,
        queue: &str,
        prefetch_count: u16,
        no_ack: bool,
        arguments: &Table,
    ) -> Option<()> {
        let arguments = TableBuf::new(arguments);
        self.call(&Method::BasicQos { prefetch_size: 0, prefetch_count, global: false }).await?;
        self.call(&Method::BasicConsume {
            queue,
            consumer_tag: "",
            no_local: false,
            no_ack,
            exclusive: false,
            nowait: false,
            arguments: arguments.view(),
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
        loop {
            if let Some(reply) = self.receive(LIVENESS_INTERVAL).await? {
                return Some(reply);
            }
            self.socket.keep_waiting(&mut waited, to)?;
        }
    }

    /// The next method, or `Some(None)` after `patience` without a byte.
    pub(super) async fn receive(&mut self, patience: Duration) -> Option<Option<Received>> {
        loop {
            let mut rest = &self.socket.input[..];
            if let Some(received) = Received::parse(&mut rest) {
                self.socket.input.advance(self.socket.input.len() - rest.len());
                return self.unless_closed(received).map(Some);
            }
            if self.output.bytes() > 0 {
                self.socket.send(self.output.take()).await?;
            }
            if !self.socket.read(patience).await? {
                return Some(None);
            }
        }
    }

    fn unless_closed(&self, received: Received) -> Option<Received> {
        let (Method::ConnectionClose { code, text, .. } | Method::ChannelClose { code, text, .. }) =
            received.method()
        else {
            return Some(received);
        };
        let what = format!("{} is closed with {code} {}", self.socket.name, String::from_utf8_lossy(text));
        match code {
            320 | 541 => self.socket.stage.oracle.tell(|| what),
            _ => self.socket.stage.oracle.broke("replies", what),
        }
        None
    }
}
