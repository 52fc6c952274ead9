//! A whole broker on simulated disks, clocks and networks, and a client that speaks to it.

use std::collections::BTreeMap;
use std::iter;
use std::net::SocketAddr;
use std::rc::Rc;

use broker::config::BrokerConfig;
use broker::node::shard::Shard;
use broker::shard::services::ShardServices;
use bytes::{BufMut, Bytes, BytesMut};
use net::FrameDecoder;
use net::protocol::{Decode, Encode, Request, Response, Segment, decode_response_frame, encode_request};
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Effects, Net, Stream};
use sim_tests::instances::{self, take_down};

/// A running broker; dropping it does not stop it.
pub(crate) struct Broker {
    pub(crate) node: Rc<Shard<SimEffects>>,
    /// What its first shard has for handlers.
    pub(crate) shard: Rc<ShardServices<SimEffects>>,
    pub(crate) address: SocketAddr,
}

impl Broker {
    /// Start a broker with `shards` shards on node `name`.
    pub(crate) async fn start(effects: SimEffects, shards: usize, settings: &[(&str, &str)]) -> Self {
        Self::start_for(effects, shards, settings, usize::MAX).await
    }

    /// The same with so many descriptors.
    pub(crate) async fn start_for(
        effects: SimEffects,
        shards: usize,
        settings: &[(&str, &str)],
        descriptors: usize,
    ) -> Self {
        let started = Self::start_or_why(effects, shards, settings, descriptors).await;
        started.unwrap_or_else(|error| panic!("the broker does not start: {error:#}"))
    }

    /// Start a broker unless it refuses to.
    pub(crate) async fn try_start(
        effects: SimEffects,
        shards: usize,
        settings: &[(&str, &str)],
        descriptors: usize,
    ) -> Option<Self> {
        Self::start_or_why(effects, shards, settings, descriptors).await.ok()
    }

    /// Start a broker that joins the cluster of another one.
    pub(crate) async fn join(effects: SimEffects, shards: usize, member: SocketAddr) -> Self {
        Self::join_with(effects, shards, &[], member).await
    }

    /// The same with settings.
    pub(crate) async fn join_with(
        effects: SimEffects,
        shards: usize,
        settings: &[(&str, &str)],
        member: SocketAddr,
    ) -> Self {
        let join = vec![(member.ip().to_string(), member.port())];
        let started = Self::start_with(effects, shards, settings, usize::MAX, join).await;
        started.unwrap_or_else(|error| panic!("the broker does not join: {error:#}"))
    }

    /// Start a broker, or say why it refuses to.
    pub(crate) async fn start_or_why(
        effects: SimEffects,
        shards: usize,
        settings: &[(&str, &str)],
        descriptors: usize,
    ) -> anyhow::Result<Self> {
        Self::start_with(effects, shards, settings, descriptors, Vec::new()).await
    }

    pub(crate) async fn start_with(
        effects: SimEffects,
        shards: usize,
        settings: &[(&str, &str)],
        descriptors: usize,
        join: Vec<(String, u16)>,
    ) -> anyhow::Result<Self> {
        let mut all: BTreeMap<String, String> =
            settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        all.entry("log.dirs".into()).or_insert_with(|| "/data".into());
        let config = BrokerConfig::from_static(all).expect("the test's settings are valid");
        let ip = effects.net().ip();
        let others: Vec<_> = (1..shards).map(|_| effects.shard()).collect();
        let effects = iter::once(effects).chain(others).collect();
        let fail = |error| panic!("a shard does not start: {error:#}");
        let (node, bound) = instances::start(effects, config, ip, descriptors, join, Rc::new(fail)).await?;
        let shard = Rc::clone(&node.services);
        Ok(Self { node, shard, address: bound[0] })
    }

    /// End the broker in order.
    pub(crate) async fn stop(self) {
        take_down(&self.node).await;
    }
}

/// Run `test` against a world of its own.
pub(crate) fn in_world<T>(seed: u64, test: impl AsyncFnOnce(SimWorld) -> T) -> T {
    let world = SimWorld::new(seed);
    let result = world.block_on(test(world.clone()));
    world.end();
    result
}

/// One connection to a broker.
pub(crate) struct Client {
    stream: <<SimEffects as Effects>::Net as Net>::Stream,
    decoder: FrameDecoder,
    correlation_id: i32,
}

impl Client {
    pub(crate) async fn connect(effects: &SimEffects, address: SocketAddr) -> Self {
        Self::try_connect(effects, address).await.expect("the broker accepts")
    }

    /// Connect to a broker unless there is none.
    pub(crate) async fn try_connect(effects: &SimEffects, address: SocketAddr) -> Option<Self> {
        let stream = effects.net().connect(address).await.ok()?;
        Some(Self { stream, decoder: FrameDecoder::new(1 << 30, 4096), correlation_id: 0 })
    }

    /// Close the connection.
    pub(crate) fn end(self) {
        self.stream.shutdown();
    }

    /// Send a request and wait for its response; `None` if the connection ends instead.
    pub(crate) async fn call<'a, R>(&mut self, version: i16, request: &R) -> Option<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        self.send(version, request).await?;
        self.response::<R::Response>(version).await
    }

    /// Send a request only.
    pub(crate) async fn send<'a, R: Request<'a> + Encode>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Option<()> {
        self.correlation_id += 1;
        let frame = encode_request(version, self.correlation_id, Some("test"), request).expect("encodes");
        let parts = frame.into_iter().map(|segment| match segment {
            Segment::Bytes(bytes) => bytes,
            Segment::External { .. } => unreachable!("requests hold their records"),
        });
        self.stream.send(parts.collect()).await.ok()
    }

    /// Send bytes as they are.
    pub(crate) async fn send_raw(&mut self, bytes: &[u8]) -> Option<()> {
        self.stream.send(vec![Bytes::copy_from_slice(bytes)]).await.ok()
    }

    /// Wait for the next response.
    pub(crate) async fn response<R: Response + for<'b> Decode<'b>>(&mut self, version: i16) -> Option<R> {
        let frame = self.frame().await?;
        let (_, response) =
            decode_response_frame(version, &frame).expect("the broker's responses are well-formed");
        Some(response)
    }

    /// Wait for the next frame, without its size; `None` when the connection has ended.
    pub(crate) async fn frame(&mut self) -> Option<Bytes> {
        loop {
            if let Some(frame) = self.decoder.next_frame().expect("the broker's frames are well-formed") {
                return Some(frame);
            }
            let buffer = self.decoder.take_buffer(usize::MAX);
            let (received, buffer) = self.stream.recv(buffer).await;
            self.decoder.received(buffer);
            if !matches!(received, Ok(1..)) {
                return None;
            }
        }
    }
}

/// A frame around `content`.
pub(crate) fn framed(content: &[u8]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    bytes.put_i32(i32::try_from(content.len()).expect("short"));
    bytes.put_slice(content);
    bytes.to_vec()
}
