//! A Kafka client for a link's source. It runs on a shard, and so in the simulator too. Nothing that the source sends is trusted.

pub(super) mod access;
mod connection;
pub(super) mod groups;
pub(super) mod topics;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::rc::Rc;

use anyhow::{Context, anyhow};
use model::ErrorCode;
use net::protocol::{Decode, Encode, Request, Response, encode_request};
use runtime::Effects;
use runtime::sync::Semaphore;
use security::ClientSecurity;

pub(super) use self::connection::{Connection, Frame, Outgoing};
use crate::config::Settings;
use crate::metadata::mirrors::Link;
use crate::shard::services::ShardServices;

/// The part of a shard's memory that the responses to one link take together, unless a single one is larger.
const MEMORY_SHARE: usize = 16;

/// Idle connections that are kept.
const IDLE_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Address {
    host: String,
    port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(formatter, "[{}]:{}", self.host, self.port),
            false => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

/// Another cluster has taken the source's address.
#[derive(Debug, thiserror::Error)]
#[error("the source's cluster id has changed from {expected} to {found}")]
pub(super) struct OtherCluster {
    expected: String,
    found: String,
}

/// An error code from the source.
#[derive(Debug, thiserror::Error)]
#[error("the source responds with {}", client::name_of(*.0))]
pub(super) struct Refusal(pub(super) i16);

impl Refusal {
    pub(super) const fn check(code: i16) -> Result<(), Self> {
        if code == 0 { Ok(()) } else { Err(Self(code)) }
    }

    /// Whether one of these codes has caused an error.
    pub(super) fn is_among(error: &anyhow::Error, codes: &[ErrorCode]) -> bool {
        error.downcast_ref::<Self>().is_some_and(|it| codes.iter().any(|code| code.code() == it.0))
    }
}

/// One link's way to its source. Lives on each shard that needs it.
pub(super) struct Source<E: Effects> {
    effects: E,
    client_id: String,
    /// Empty until the link has learned it.
    cluster_id: String,
    allowed_hosts: Vec<String>,
    settings: Settings,
    security: OnceCell<ClientSecurity>,
    memory: Semaphore,
    pub(super) memory_bytes: usize,
    bootstrap: Vec<Address>,
    /// The brokers of the latest metadata.
    advertised: RefCell<Vec<Address>>,
    /// Which of both lists is asked first.
    preferred: Cell<usize>,
    idle: RefCell<BTreeMap<Address, Vec<Connection<E>>>>,
}

impl<E: Effects> Source<E> {
    pub(super) fn new(shard: &ShardServices<E>, link: &Link, settings: Settings) -> Rc<Self> {
        let memory_bytes = shard.config().memory_per_shard_bytes() / MEMORY_SHARE;
        let bootstrap = client::links::addresses(&link.source).unwrap_or_default();
        Rc::new(Self {
            effects: shard.effects.clone(),
            client_id: format!("millrace-link-{}", link.name),
            cluster_id: link.cluster_id.clone(),
            allowed_hosts: shard.config().link_allowed_hosts(),
            settings,
            security: OnceCell::new(),
            memory: Semaphore::new(memory_bytes),
            memory_bytes,
            bootstrap: bootstrap.into_iter().map(|(host, port)| Address { host, port }).collect(),
            advertised: RefCell::default(),
            preferred: Cell::new(0),
            idle: RefCell::default(),
        })
    }

    /// Ask another broker first from now on. One that is cut off from its cluster responds, but knows no leaders.
    pub(super) fn prefer_next(&self) {
        self.preferred.update(|it| it.wrapping_add(1));
    }

    async fn security(&self) -> anyhow::Result<&ClientSecurity> {
        if let Some(security) = self.security.get() {
            return Ok(security);
        }
        let settings = self.settings.clone();
        let loaded = self.effects.compute(move || ClientSecurity::from_portable(&settings)).await??;
        Ok(self.security.get_or_init(|| loaded))
    }

    /// Send a request to a broker, or to any. `request` gets the highest of `versions` that the broker supports.
    async fn call<'a, R>(
        &self,
        broker: Option<&Address>,
        versions: RangeInclusive<i16>,
        request: impl Fn(i16) -> R,
    ) -> anyhow::Result<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b> + Send + 'static,
    {
        let encode = |version, id, client: &str| encode_request(version, id, Some(client), &request(version));
        let outgoing = Outgoing { api: R::API_KEY, versions, encode: &encode };
        let frame = match broker {
            Some(broker) => Box::pin(self.exchange(broker, &outgoing)).await?,
            None => Box::pin(self.exchange_with_any(&outgoing)).await?,
        };
        frame.decode(&self.effects).await
    }

    async fn exchange_with_any(&self, request: &Outgoing<'_>) -> anyhow::Result<Frame> {
        let advertised = self.advertised.borrow().clone();
        let all: Vec<_> = self
            .bootstrap
            .iter()
            .chain(advertised.iter().filter(|it| !self.bootstrap.contains(it)))
            .collect();
        let (first, mut errors) = (self.preferred.get(), Vec::new());
        for index in (0..all.len()).map(|step| first.wrapping_add(step) % all.len()) {
            self.preferred.set(index);
            match self.exchange(all[index], request).await {
                Ok(frame) => return Ok(frame),
                Err(error) => errors.push((index, error)),
            }
        }
        // An advertised address may have gone to another cluster while the source is down, so a bootstrap address decides.
        Err(errors
            .into_iter()
            .min_by_key(|(index, _)| *index)
            .map_or_else(|| anyhow!("the link has no source"), |(_, error)| error))
    }

    async fn exchange(&self, broker: &Address, request: &Outgoing<'_>) -> anyhow::Result<Frame> {
        let mut idle = self
            .idle
            .borrow_mut()
            .get_mut(broker)
            .and_then(Vec::pop)
            .filter(|it| !it.must_log_in_again(self));
        loop {
            let is_new = idle.is_none();
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => Box::pin(Connection::open(self, broker)).await?,
            };
            match connection.exchange(self, request).await {
                Ok(frame) => {
                    let mut idle = self.idle.borrow_mut();
                    idle.entry(broker.clone()).or_default().push(connection);
                    if idle.len() > IDLE_MAX {
                        idle.pop_last();
                    }
                    return Ok(frame);
                }
                Err(error) if is_new => return Err(error).with_context(|| broker.to_string()),
                // The broker may have closed it while it was idle.
                Err(_) => drop(self.idle.borrow_mut().remove(broker)),
            }
        }
    }
}
