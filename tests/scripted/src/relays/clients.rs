//! AMQP and MQTT clients that publish and collect numbered messages, and start again with the next broker after any failure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use amqp::{FRAME_MAX, Frame, LongString, Method, Output, PROTOCOL_HEADER, TableBuf};
use bytes::{Bytes, BytesMut};
use mqtt::{Connect, Options, Packet, Properties, Publish, Reason, Version};
use queue_types::{Table, TableView};
use runtime::sim::SimEffects;
use runtime::{Clock, Effects, Net, Stream};

use crate::links::site::Site;

pub(super) const AMQP_PORT: u16 = 5672;
pub(super) const MQTT_PORT: u16 = 1883;
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A collector gives up when no new message has arrived for this long.
const COLLECT_TIME_MAX: Duration = Duration::from_secs(100);

struct Socket {
    effects: SimEffects,
    stream: <<SimEffects as Effects>::Net as Net>::Stream,
    input: BytesMut,
}

impl Socket {
    /// The bytes of the next frame or packet, which `read` takes off its input.
    async fn next(&mut self, read: impl Fn(&mut &[u8]) -> bool) -> Option<Bytes> {
        loop {
            let (mut rest, clock) = (&self.input[..], self.effects.clock());
            if read(&mut rest) {
                return Some(self.input.split_to(self.input.len() - rest.len()).freeze());
            }
            let (count, bytes) = clock
                .finish_by(clock.now() + SILENCE_MAX, pin!(self.stream.recv(BytesMut::with_capacity(4096))))
                .await?;
            count.ok().filter(|it| *it > 0)?;
            self.input.extend_from_slice(&bytes);
        }
    }

    async fn payload(&mut self) -> Option<Bytes> {
        let frame = self.next(|rest| Frame::read(rest, FRAME_MAX).unwrap().is_some()).await?;
        Some(frame.slice(7..frame.len() - 1))
    }

    async fn send(&self, method: Method<'_>, number: Option<u32>) -> Option<()> {
        let mut out = Output::default();
        out.method((method.id().0 != 10).into(), &method);
        number.inspect(|it| out.content(1, &[], &it.to_be_bytes(), None));
        self.stream.send(out.take()).await.ok()
    }

    async fn call(&mut self, method: Method<'_>) -> Option<()> {
        self.send(method, None).await?;
        let reply = self.payload().await?;
        (!matches!(
            Method::decode(&reply).unwrap(),
            Method::ConnectionClose { .. } | Method::ChannelClose { .. }
        ))
        .then_some(())
    }

    async fn send_packet(&self, packet: Packet<'_>) -> Option<()> {
        let mut bytes = Vec::new();
        packet.encode(Version::V311, &mut bytes);
        self.stream.send(vec![bytes.into()]).await.ok()
    }

    async fn packet<T>(&mut self, pick: impl Fn(Packet<'_>) -> Option<T>) -> Option<T> {
        let bytes =
            self.next(|rest| Packet::read(rest, Version::V311, usize::MAX).unwrap().is_some()).await?;
        pick(Packet::read(&mut &bytes[..], Version::V311, usize::MAX).unwrap()?)
    }
}

fn number_in(body: &[u8]) -> u32 {
    u32::from_be_bytes(body.try_into().unwrap())
}

fn distinct(numbers: &[u32]) -> usize {
    BTreeSet::from_iter(numbers).len()
}

impl Site {
    pub(crate) async fn declare_queue(&self, limit: Option<i64>) {
        let arguments = TableBuf::new(&limit.map_or_else(Table::new, |it| {
            Table::new().with("x-max-length", it).with("x-overflow", "reject-publish")
        }));
        let declare = Method::QueueDeclare {
            queue: "q",
            passive: false,
            durable: true,
            exclusive: false,
            auto_delete: false,
            nowait: false,
            arguments: arguments.view(),
        };
        self.until("a queue", async |node| self.channel(node).await?.call(declare).await).await;
    }

    pub(crate) async fn enqueue(&self, numbers: Range<u32>) {
        self.until("an AMQP publish", async |node| self.enqueue_at(node, numbers.clone()).await).await;
    }

    pub(crate) async fn enqueue_at(&self, node: usize, numbers: Range<u32>) -> Option<()> {
        let mut socket = self.channel(node).await?;
        socket.call(Method::TxSelect).await?;
        for number in numbers {
            socket
                .send(
                    Method::BasicPublish {
                        exchange: b"",
                        routing_key: b"q",
                        mandatory: false,
                        immediate: false,
                    },
                    Some(number),
                )
                .await?;
        }
        socket.call(Method::TxCommit).await.map(drop)
    }

    /// Consume until this many different numbers have arrived.
    pub(crate) async fn dequeue(&self, count: u32) -> Vec<u32> {
        let attempt = async |node, numbers: &mut Vec<u32>| {
            let (mut socket, arguments) = (self.channel(node).await?, TableView::default());
            socket.call(Method::BasicQos { prefetch_size: 0, prefetch_count: 2, global: false }).await?;
            // A second consumer would overtake the messages of the first.
            socket
                .call(Method::BasicConsume {
                    queue: "q",
                    consumer_tag: "",
                    no_local: false,
                    no_ack: false,
                    exclusive: true,
                    nowait: false,
                    arguments,
                })
                .await?;
            while distinct(numbers) < count as usize {
                let Ok(Method::BasicDeliver { tag, .. }) = Method::decode(&socket.payload().await?) else {
                    return None;
                };
                socket.payload().await?;
                numbers.push(number_in(&socket.payload().await?));
                socket.send(Method::BasicAck { tag, multiple: false }, None).await?;
            }
            Some(())
        };
        self.collect(attempt).await
    }

    pub(crate) async fn publish(&self, topic: &str, numbers: Range<u32>) {
        let attempt = async |node| {
            let mut socket = self.session(node, "").await?;
            for (number, id) in numbers.clone().zip(1..) {
                socket
                    .send_packet(Packet::Publish(Publish {
                        qos: 1,
                        id,
                        topic,
                        payload: &number.to_be_bytes(),
                        ..Publish::default()
                    }))
                    .await?;
            }
            for _ in numbers.clone() {
                socket.packet(|it| matches!(it, Packet::PubAck(_)).then_some(())).await?;
            }
            Some(())
        };
        self.until("an MQTT publish", attempt).await;
    }

    pub(super) async fn retain(&self, topic: &str, number: u32, qos: u8) {
        let attempt = async |node| {
            let (mut socket, payload) = (self.session(node, "").await?, &number.to_be_bytes());
            socket
                .send_packet(Packet::Publish(Publish {
                    qos,
                    id: 1,
                    topic,
                    payload,
                    retain: true,
                    ..Publish::default()
                }))
                .await?;
            let is_acknowledged =
                socket.packet(|it| matches!(it, Packet::PubAck(_)).then_some(())).await.is_some();
            (is_acknowledged || qos == 0).then_some(())
        };
        self.until("a retained publish", attempt).await;
    }

    pub(super) async fn retained(&self) -> BTreeMap<String, u32> {
        let attempt = async |node| {
            let (mut socket, mut values) = (self.session(node, "").await?, BTreeMap::new());
            let filters = vec![("#", Options::default())];
            socket.send_packet(Packet::Subscribe { id: 1, properties: Properties::NONE, filters }).await?;
            socket.packet(|it| matches!(it, Packet::SubAck { reasons: [0], .. }).then_some(())).await?;
            let pick = |it: Packet<'_>| {
                if let Packet::Publish(it) = it {
                    Some((it.topic.to_owned(), number_in(it.payload)))
                } else {
                    None
                }
            };
            while let Some((topic, number)) = socket.packet(pick).await {
                values.insert(topic, number);
            }
            Some(values)
        };
        self.until("the retained messages", attempt).await
    }

    /// [`Self::dequeue`] for a persistent session, which a count of 0 creates.
    pub(crate) async fn receive(&self, topic: &str, count: u32) -> Vec<u32> {
        let attempt = async |node, numbers: &mut Vec<u32>| {
            let mut socket = self.session(node, "reader").await?;
            if count == 0 {
                let filters = vec![(topic, Options { qos: 1, ..Options::default() })];
                socket
                    .send_packet(Packet::Subscribe { id: 1, properties: Properties::NONE, filters })
                    .await?;
                socket.packet(|it| matches!(it, Packet::SubAck { reasons: [1], .. }).then_some(())).await?;
            }
            while distinct(numbers) < count as usize {
                let (id, number) = socket
                    .packet(|it| {
                        if let Packet::Publish(it) = it { Some((it.id, number_in(it.payload))) } else { None }
                    })
                    .await?;
                numbers.push(number);
                socket.send_packet(Packet::PubAck(id.into())).await?;
            }
            Some(())
        };
        self.collect(attempt).await
    }

    async fn collect(&self, attempt: impl AsyncFn(usize, &mut Vec<u32>) -> Option<()>) -> Vec<u32> {
        let (mut numbers, clock) = (Vec::new(), self.world.clock());
        let mut progress = (0, clock.now());
        for node in (0..self.names.len()).cycle() {
            if clock.now().since(progress.1) > COLLECT_TIME_MAX || attempt(node, &mut numbers).await.is_some()
            {
                break;
            }
            if distinct(&numbers) > progress.0 {
                progress = (distinct(&numbers), clock.now());
            }
            clock.sleep(Duration::from_millis(200)).await;
        }
        numbers
    }

    async fn socket(&self, node: usize, port: u16) -> Option<Socket> {
        let (effects, clock, address) =
            (self.world.node("client"), self.world.clock(), SocketAddr::new(self.addresses[node].ip(), port));
        let stream = clock
            .finish_by(clock.now() + Duration::from_millis(300), pin!(effects.net().connect(address)))
            .await?
            .ok()?;
        Some(Socket { effects, stream, input: BytesMut::new() })
    }

    async fn channel(&self, node: usize) -> Option<Socket> {
        let mut socket = self.socket(node, AMQP_PORT).await?;
        socket.stream.send(vec![Bytes::from_static(PROTOCOL_HEADER)]).await.ok()?;
        socket.payload().await?;
        let (properties, response) = (TableView::default(), LongString(b"\0guest\0guest"));
        socket
            .call(Method::ConnectionStartOk { properties, mechanism: "PLAIN", response, locale: "en_US" })
            .await?;
        socket
            .send(Method::ConnectionTuneOk { channel_max: 1, frame_max: FRAME_MAX, heartbeat: 0 }, None)
            .await?;
        socket.call(Method::ConnectionOpen { vhost: "/" }).await?;
        socket.call(Method::ChannelOpen).await.map(|()| socket)
    }

    async fn session(&self, node: usize, client_id: &str) -> Option<Socket> {
        let mut socket = self.socket(node, MQTT_PORT).await?;
        let connect = Connect {
            client_id,
            clean_start: client_id.is_empty(),
            user: Some("guest"),
            password: Some(b"guest"),
            ..Connect::default()
        };
        socket.send_packet(Packet::Connect(Box::new(connect))).await?;
        socket
            .packet(|it| matches!(it, Packet::ConnAck { reason: Reason::SUCCESS, .. }).then_some(()))
            .await
            .map(|()| socket)
    }
}
