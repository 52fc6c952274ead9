//! Clients as Kafka's own behave: they learn from metadata who leads what, keep a connection to each broker, give up on what
//! takes too long, and try again.

mod admin;
mod connection;
mod consumer;
mod ledger;
mod member;
mod modern_member;
mod producer;
mod reader;
mod restarter;
mod share_member;
mod transactor;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use model::Uuid;
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use net::protocol::{Decode, Encode, ErrorCode, Request, Response};
use runtime::sim::SimEffects;
use runtime::{Clock, Effects};

pub(crate) use admin::{Admin, AdminStep, read_settings};
pub(crate) use consumer::{Consumer, ConsumerPlan};
pub(crate) use ledger::{LEDGER, LEDGER_PARTITIONS, TRANSACTIONAL_IDS, audit};
pub(crate) use member::{Member, MemberPlan, read_commits};
pub(crate) use modern_member::{MODERN_GROUP, ModernMember, ModernPlan, SESSION_MS};
pub(crate) use producer::{Producer, ProducerPlan};
pub(crate) use reader::{FetchStyle, bytes_of, read_everything};
pub(crate) use restarter::{RestarterPlan, restart_repeatedly};
pub(crate) use share_member::{
    ACCEPT, Acquired, GROUP as SHARE_GROUP, LOCK_MS, REJECT, RELEASE, ShareMember,
};
pub(crate) use transactor::{ENDS_LIFE, Transactor, TransactorPlan};

use self::connection::Connection;
use super::health::SILENCE_MAX;
use super::oracle::PartitionKey;
use super::stage::Stage;

/// What all kinds of clients have.
pub(crate) struct Client {
    pub(crate) stage: Rc<Stage>,
    pub(crate) effects: SimEffects,
    /// The name of its node.
    pub(crate) name: String,
    pub(crate) rng: fastrand::Rng,
    connections: BTreeMap<SocketAddr, Connection>,
    topics: BTreeMap<String, Topic>,
    targets: BTreeMap<Target<'static>, SocketAddr>,
    /// The newest leader epochs that it was told of.
    epochs: BTreeMap<PartitionKey, i32>,
}

/// Which broker a request is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target<'a> {
    Leader(&'a str, i32),
    Group(&'a str),
    Transaction(&'a str),
}

/// What a client was told of a topic.
#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) id: Uuid,
    /// How many it has.
    pub(crate) partitions: usize,
    /// By partition, those that have one.
    pub(crate) leaders: BTreeMap<i32, SocketAddr>,
}

impl Topic {
    pub(crate) const fn key(&self, partition: i32) -> PartitionKey {
        PartitionKey { topic_id: self.id, partition }
    }

    /// Whether there is such a partition, with a leader or without.
    pub(crate) fn has(&self, partition: i32) -> bool {
        usize::try_from(partition).is_ok_and(|partition| partition < self.partitions)
    }
}

impl Client {
    pub(crate) fn new(stage: &Rc<Stage>, name: &str, seed: u64) -> Self {
        Self {
            stage: Rc::clone(stage),
            effects: stage.world.node(name),
            name: name.to_owned(),
            rng: fastrand::Rng::with_seed(seed),
            connections: BTreeMap::new(),
            topics: BTreeMap::new(),
            targets: BTreeMap::new(),
            epochs: BTreeMap::new(),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        self.effects.clock().now().0
    }

    /// Wait for up to so many milliseconds.
    pub(crate) async fn pause(&mut self, ms_max: u64) {
        let time = Duration::from_micros(self.rng.u64(0..=ms_max * 1_000));
        self.effects.clock().sleep_until(self.effects.clock().now() + time).await;
    }

    /// Send a request to the broker at `address`, connecting first if need be.
    pub(crate) async fn send<'a, R>(
        &mut self,
        address: SocketAddr,
        version: i16,
        request: &R,
        answered: bool,
    ) -> Option<()>
    where
        R: Request<'a> + Encode,
    {
        if !self.connections.contains_key(&address) {
            let connection = Connection::open(&self.effects, address).await?;
            self.connections.insert(address, connection);
        }
        let connection = self.connections.get_mut(&address).expect("just made sure of");
        let sent = connection.send(version, request, answered).await;
        if sent.is_none() {
            self.connections.remove(&address);
        }
        sent
    }

    /// The reply to the first request to `address` that has none. The broker may take `patience` of its own.
    pub(crate) async fn receive<R>(
        &mut self,
        address: SocketAddr,
        version: i16,
        patience: Duration,
    ) -> Option<R>
    where
        R: Response + for<'b> Decode<'b>,
    {
        let response = self.connections.get_mut(&address)?.receive(&self.stage, version, patience).await;
        if response.is_none() {
            self.connections.remove(&address);
        }
        response
    }

    /// Send a request and wait for its reply.
    pub(crate) async fn call<'a, R>(
        &mut self,
        address: SocketAddr,
        version: i16,
        request: &R,
    ) -> Option<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        self.send(address, version, request, true).await?;
        self.receive(address, version, Duration::ZERO).await
    }

    /// Send a request until the `code` of its answer is none that passes.
    pub(crate) async fn insist<'a, R>(
        &mut self,
        target: Target<'static>,
        version: i16,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, i16>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        let mut began = Some(self.effects.clock().now());
        loop {
            let known = self.targets.remove(&target);
            if let Some(address) = if known.is_some() { known } else { self.find(target).await }
                && let Some(response) = self.call(address, version, request).await
            {
                let code = code(&response);
                if !is_retriable(code) && code != ErrorCode::ConcurrentTransactions.code() {
                    self.targets.insert(target, address);
                    return if code == 0 { Ok(response) } else { Err(code) };
                }
                self.stage.oracle.tell(|| {
                    format!("{}: {} for {target:?}: {}", self.name, R::API_KEY.name(), name_of(code))
                });
            }
            if began.take_if(|began| self.effects.clock().now().since(*began) >= SILENCE_MAX).is_some() {
                self.stage.stuck.replace(Some(format!(
                    "{} of {} for {target:?}",
                    R::API_KEY.name(),
                    self.name
                )));
            }
            self.pause(100).await;
        }
    }

    /// Ask where a broker is.
    pub(crate) async fn find(&mut self, target: Target<'_>) -> Option<SocketAddr> {
        let (keys, key_type) = match target {
            Target::Leader(topic, partition) => {
                self.refresh(topic).await?;
                return self.topics.get(topic)?.leaders.get(&partition).copied();
            }
            Target::Group(key) => ([key], 0),
            Target::Transaction(key) => ([key], 1),
        };
        let (request, broker) = (
            FindCoordinatorRequest { coordinator_keys: keys[..].into(), key_type, key: "" },
            self.any_broker(),
        );
        let response = self.call(broker, 4, &request).await?;
        let found = response.coordinators.first().filter(|found| found.error_code == 0)?;
        format!("{}:{}", found.host, found.port).parse().ok()
    }

    /// End all connections.
    pub(crate) fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Any broker.
    pub(crate) fn any_broker(&mut self) -> SocketAddr {
        self.stage.brokers[self.rng.usize(0..self.stage.brokers.len())]
    }

    /// A topic as far as it is known; asks if it is not, and now and then all the same, as Kafka's clients do.
    pub(crate) async fn topic(&mut self, name: &str) -> Option<Topic> {
        if !self.topics.contains_key(name) || self.rng.u8(..) < REFRESHES {
            self.refresh(name).await?;
        }
        self.topics.get(name).cloned()
    }

    /// Forget what is known of a topic, so that it is asked for again.
    pub(crate) fn forget_topic(&mut self, name: &str) {
        self.topics.remove(name);
    }

    /// Ask for a topic's metadata. `None` if there is no answer; the topic may not be there all the same.
    pub(crate) async fn refresh(&mut self, name: &str) -> Option<()> {
        self.topics.remove(name);
        let topics = [MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() }];
        let request = MetadataRequest {
            topics: Some(topics[..].into()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let broker = self.any_broker();
        let asked = self.stage.asking_topics();
        let response: MetadataResponse = self.call(broker, 12, &request).await?;
        let addresses: BTreeMap<i32, SocketAddr> = response
            .brokers
            .iter()
            .filter_map(|broker| {
                Some((broker.node_id, format!("{}:{}", broker.host, broker.port).parse().ok()?))
            })
            .collect();
        let told = response.topics.into_iter().find(|topic| topic.name.as_deref() == Some(name))?;
        let there = told.error_code == ErrorCode::None.code();
        if !there && told.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            return Some(());
        }
        self.stage.oracle.told_topic(&asked, name, there.then_some((told.topic_id, told.partitions.len())));
        // A broker that lags may tell of one that is gone. Kafka's producers do not count anew for that, as these would.
        if there && !(self.stage.brokers.len() > 1 && self.stage.oracle.is_deleted(told.topic_id)) {
            let (id, partitions) = (told.topic_id, told.partitions.len());
            let mut topic = Topic { id, partitions, leaders: BTreeMap::new() };
            for it in &told.partitions {
                // A broker that lags may tell of a leader that is none any more.
                let newest = self.epochs.entry(topic.key(it.partition_index)).or_insert(it.leader_epoch);
                *newest = it.leader_epoch.max(*newest);
                if let Some(leader) = addresses.get(&it.leader_id).filter(|_| it.leader_epoch == *newest) {
                    topic.leaders.insert(it.partition_index, *leader);
                }
            }
            self.topics.insert(name.to_owned(), topic);
        }
        Some(())
    }
}

/// Whether an error passes: the client looks for the leader again, and tries again.
pub(crate) fn is_retriable(code: i16) -> bool {
    ErrorCode::try_from(code).is_ok_and(ErrorCode::is_retriable)
}

/// How many of 256 looks at a topic ask the broker although it is known.
const REFRESHES: u8 = 10;

/// Kafka's name of an error.
pub(crate) fn name_of(code: i16) -> &'static str {
    ErrorCode::try_from(code).map_or("an unknown error", ErrorCode::name)
}
