//! One connection to a broker of the source, with one request in flight.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::{Buf, Bytes, BytesMut};
use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::metadata::MetadataRequest;
use net::protocol::sasl_authenticate::SaslAuthenticateRequest;
use net::protocol::sasl_handshake::SaslHandshakeRequest;
use net::protocol::{ApiKey, Decode, Encode, EncodeError, Reader, Request, Segment, encode_request};
use runtime::sync::Permit;
use runtime::{Clock, Effects, Monotonic};
use security::sasl::SaslClient;

use super::{Address, OtherCluster, Refusal, Source};
use crate::mirrors::within;
use crate::transport::{Channel, Transport, outgoing};

/// For TLS, the versions, the login and the cluster id together.
const GREETING_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the source may send nothing while a response is due.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const RESPONSE_TIME_MAX: Duration = Duration::from_mins(5);

/// A fetch response has at least one whole batch, and Kafka takes no larger request by default.
const FETCH_BYTES_MAX: usize = 101 << 20;
const OTHER_BYTES_MAX: usize = 32 << 20;
const GREETING_BYTES_MAX: usize = 1 << 20;
/// Of all arrays of a response. The metadata of 200,000 partitions has fewer.
const ELEMENTS_MAX: u32 = 1_500_000;
/// A response up to this size needs no reservation, and is decoded on the shard.
const SMALL_BYTES: usize = 32 << 10;

const WRONG_PROTOCOL: &str = "check the port, and security.protocol in --source-profile";

type Encoder<'a> = dyn Fn(i16, i32, &str) -> Result<Vec<Segment>, EncodeError> + 'a;

/// A request whose version is not chosen yet.
pub(crate) struct Outgoing<'a> {
    pub(crate) api: ApiKey,
    pub(crate) versions: RangeInclusive<i16>,
    /// Takes the version, the correlation id and the client id.
    pub(crate) encode: &'a Encoder<'a>,
}

/// The body of a response, with the memory that is reserved for it.
pub(crate) struct Frame {
    api: ApiKey,
    version: i16,
    body: Bytes,
    _memory: Option<Permit>,
}

impl Frame {
    pub(crate) fn read<'a, T: Decode<'a>>(&'a self) -> anyhow::Result<T> {
        read(self.api, self.version, &self.body)
    }

    pub(super) async fn decode<T: for<'a> Decode<'a> + Send + 'static>(
        self,
        effects: &impl Effects,
    ) -> anyhow::Result<T> {
        if self.body.len() <= SMALL_BYTES {
            return self.read();
        }
        let (api, version, body) = (self.api, self.version, self.body.clone());
        effects.compute(move || read(api, version, &body)).await?
    }

    pub(crate) const fn size(&self) -> usize {
        self.body.len()
    }
}

fn read<'a, T: Decode<'a>>(api: ApiKey, version: i16, body: &'a [u8]) -> anyhow::Result<T> {
    let read = Reader::new(body, version, api.is_flexible(version)).limited(ELEMENTS_MAX).get();
    read.with_context(|| format!("the source's {} response is malformed", api.name()))
}

pub(crate) struct Connection<E: Effects> {
    channel: Channel<E>,
    versions: BTreeMap<i16, RangeInclusive<i16>>,
    correlation_id: i32,
    is_greeted: bool,
    /// Shortly before the login expires (KIP-368).
    log_in_again_at: Option<Monotonic>,
}

impl<E: Effects> Connection<E> {
    /// Connect, log in, and check that the broker belongs to the source.
    pub(crate) async fn open(source: &Source<E>, broker: &Address) -> anyhow::Result<Self> {
        let effects = &source.effects;
        let opened = async {
            let security = source.security().await?;
            let stream = outgoing::connect(effects, &source.allowed_hosts, &broker.host, broker.port).await?;
            let greeted = Box::pin(async {
                let channel = match &security.tls {
                    Some(tls) => Channel::connect(effects.clone(), stream, tls, &broker.host)
                        .await
                        .context("TLS failed")?,
                    None => Channel::new(effects.clone(), stream),
                };
                let versions = [(ApiKey::ApiVersions.code(), 0..=0)].into();
                let mut connection =
                    Self { channel, versions, correlation_id: 0, is_greeted: false, log_in_again_at: None };
                connection.greet(source, security.sasl.as_ref()).await.map(|()| connection)
            });
            within(effects, GREETING_TIMEOUT, greeted)
                .await
                .context("it accepts connections, but does not respond")?
        };
        opened.await.with_context(|| format!("source broker {broker}"))
    }

    pub(crate) fn must_log_in_again(&self, source: &Source<E>) -> bool {
        self.log_in_again_at.is_some_and(|at| source.effects.clock().now() >= at)
    }

    /// The highest of `versions` that the broker supports.
    pub(crate) fn version(&self, api: ApiKey, versions: &RangeInclusive<i16>) -> anyhow::Result<i16> {
        let theirs = self.versions.get(&api.code());
        let common = versions.clone().rfind(|version| theirs.is_some_and(|it| it.contains(version)));
        let unsupported = Refusal(model::ErrorCode::UnsupportedVersion.code());
        common
            .ok_or(unsupported)
            .with_context(|| format!("a link needs version {} of {}", versions.start(), api.name()))
    }

    async fn greet(&mut self, source: &Source<E>, sasl: Option<&SaslClient>) -> anyhow::Result<()> {
        let hint = |error| anyhow!("{error:#}; {WRONG_PROTOCOL}");
        let offered = self.call(source, 0..=0, &ApiVersionsRequest::default()).await.map_err(hint)?;
        Refusal::check(offered.error_code)?;
        self.versions =
            offered.api_keys.iter().map(|it| (it.api_key, it.min_version..=it.max_version)).collect();
        if let Some(sasl) = sasl {
            self.log_in(source, sasl).await.context("the login failed")?;
        }
        let request = MetadataRequest {
            topics: Some([][..].into()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let found = self.call(source, 4..=12, &request).await.map_err(hint)?.cluster_id.unwrap_or_default();
        if !source.cluster_id.is_empty() && found != source.cluster_id {
            bail!(OtherCluster { expected: source.cluster_id.clone(), found });
        }
        self.is_greeted = true;
        Ok(())
    }

    async fn log_in(&mut self, source: &Source<E>, sasl: &SaslClient) -> anyhow::Result<()> {
        let (mechanism, began) = (sasl.mechanism().name(), source.effects.clock().now());
        let offered = self.call(source, 1..=1, &SaslHandshakeRequest { mechanism }).await?;
        ensure!(
            offered.error_code == 0,
            "the listener does not offer {mechanism}, but [{}]",
            offered.mechanisms.join(", ")
        );
        let (mut login, first) = sasl.begin();
        let mut next = Some(first);
        while let Some(message) = next {
            let reply = self.call(source, 0..=1, &SaslAuthenticateRequest { auth_bytes: &message }).await?;
            // The source's message is left out, because it may quote the password.
            Refusal::check(reply.error_code).context("check the user and the password")?;
            let lifetime_ms = u32::try_from(reply.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            self.log_in_again_at = lifetime_ms.map(|ms| began + Duration::from_millis(ms.into()) * 3 / 4);
            let stepped;
            (stepped, login) = source.effects.compute(move || (login.step(&reply.auth_bytes), login)).await?;
            next = stepped?;
        }
        Ok(())
    }

    async fn call<'a, R>(
        &mut self,
        source: &Source<E>,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> anyhow::Result<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: for<'b> Decode<'b>,
    {
        let encode = |version, id, client: &str| encode_request(version, id, Some(client), request);
        Box::pin(self.exchange(source, &Outgoing { api: R::API_KEY, versions, encode: &encode }))
            .await?
            .read()
    }

    /// After an error the connection must be dropped.
    pub(crate) async fn exchange(
        &mut self,
        source: &Source<E>,
        request: &Outgoing<'_>,
    ) -> anyhow::Result<Frame> {
        let (api, version) = (request.api, self.version(request.api, &request.versions)?);
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let segments = (request.encode)(version, self.correlation_id, &source.client_id)?.into_iter();
        let parts: Vec<Bytes> = segments
            .filter_map(|it| if let Segment::Bytes(bytes) = it { Some(bytes) } else { None })
            .collect();
        let length: usize = parts.iter().map(Bytes::len).sum();
        let sent = self.channel.send_while(parts, || source.effects.clock().sleep(SILENCE_MAX)).await?;
        ensure!(sent == length, "the broker does not read requests");

        let mut buffer = self.receive(source, BytesMut::with_capacity(SMALL_BYTES), size_of::<u32>()).await?;
        let size = buffer.get_u32() as usize;
        ensure!(self.is_greeted || size <= GREETING_BYTES_MAX, "the response is not in Kafka's protocol");
        let size_max = if api == ApiKey::Fetch { FETCH_BYTES_MAX } else { OTHER_BYTES_MAX };
        ensure!(
            size <= size_max,
            "the {} response has {size} bytes, and the limit is {size_max}",
            api.name()
        );
        let memory = if size > SMALL_BYTES {
            Some(source.memory.acquire(size.min(source.memory_bytes)).await)
        } else {
            None
        };
        buffer.reserve(size.saturating_sub(buffer.len()));
        let frame = self.receive(source, buffer, size).await?.freeze();
        let mut header = Reader::new(&frame, version, api.response_header_version(version) == 1);
        ensure!(
            frame.len() == size && header.get::<i32>()? == self.correlation_id,
            "the response does not match the request"
        );
        header.skip_tagged_fields()?;
        Ok(Frame { api, version, body: frame.slice_ref(header.rest()), _memory: memory })
    }

    async fn receive(
        &self,
        source: &Source<E>,
        mut buffer: BytesMut,
        length: usize,
    ) -> anyhow::Result<BytesMut> {
        let clock = source.effects.clock();
        let deadline = clock.now() + RESPONSE_TIME_MAX;
        while buffer.len() < length {
            let (timeout, received) =
                (SILENCE_MAX.min(deadline.since(clock.now())), self.channel.recv(buffer));
            let count;
            (count, buffer) =
                within(&source.effects, timeout, received).await.context("the response timed out")?;
            ensure!(count? > 0, "the broker closed the connection");
        }
        Ok(buffer)
    }
}

impl<E: Effects> Drop for Connection<E> {
    fn drop(&mut self) {
        self.channel.abort();
    }
}
