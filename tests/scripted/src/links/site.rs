//! A simulated cluster whose brokers can be restarted, and a client that tries them in turn.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use broker::config::BrokerConfig;
use broker::node::simulated;
use net::protocol::{Decode, Encode, Request, Response};
use runtime::sim::SimWorld;
use runtime::{Clock, Effects};

use crate::harness::Client;
use crate::quorum::pause;

const LOGIN: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="p" user_node="p";"#;

pub(super) struct Site {
    pub(super) world: SimWorld,
    pub(super) names: Vec<String>,
    pub(super) addresses: Vec<SocketAddr>,
    settings: BTreeMap<String, String>,
    starts: Cell<usize>,
}

impl Site {
    pub(super) fn start(world: &SimWorld, name: &str, size: usize, settings: &[(&str, &str)]) -> Self {
        let names: Vec<_> = (1..=size).map(|id| format!("{name}-{id}")).collect();
        let (factor, majority) = (size.to_string(), (size / 2 + 1).to_string());
        let usual = [
            ("log.dirs", "/data"),
            ("default.replication.factor", &factor),
            ("min.insync.replicas", &majority),
            ("offsets.topic.num.partitions", "2"),
            ("transaction.state.log.num.partitions", "1"),
            ("millrace.journal.bytes.per.shard", "1048576"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("allow.everyone.if.no.acl.found", "true"),
            // Nodes must be super users, and clients must not: a fence would not stop them.
            ("super.users", "User:node"),
            ("listeners", "NODES://:9093,PLAINTEXT://:9092"),
            ("listener.security.protocol.map", "NODES:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT"),
            ("inter.broker.listener.name", "NODES"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("listener.name.nodes.plain.sasl.jaas.config", LOGIN),
        ];
        let site = Self {
            world: world.clone(),
            addresses: names.iter().map(|name| SocketAddr::new(world.node(name).net().ip(), 9092)).collect(),
            names,
            settings: usual
                .iter()
                .chain(settings)
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
            starts: Cell::new(0),
        };
        (0..size).for_each(|node| site.start_node(node));
        site
    }

    /// It has one shard or two, in turn.
    pub(super) fn start_node(&self, node: usize) {
        let (effects, mut settings) = (self.world.node(&self.names[node]), self.settings.clone());
        settings.insert("node.id".to_owned(), (node + 1).to_string());
        let join = self
            .addresses
            .iter()
            .filter(|_| self.names.len() > 1)
            .map(|it| (it.ip().to_string(), 9093))
            .collect();
        self.starts.update(|count| count + 1);
        let shards = std::iter::once(effects.clone())
            .chain((0..self.starts.get() % 2).map(|_| effects.shard()))
            .collect();
        let (config, ip) = (BrokerConfig::from_static(settings).unwrap(), effects.net().ip());
        effects.spawn(async move {
            let _running =
                simulated::start(shards, config, ip, usize::MAX, join, |error| panic!("{error:#}"))
                    .await
                    .unwrap();
            std::future::pending::<()>().await;
        });
    }

    /// Cut the power of a broker, and start it again.
    pub(super) async fn restart(&self, node: usize, down_ms: u64) {
        self.world.crash(&self.names[node]);
        pause(&self.world, down_ms).await;
        self.start_node(node);
    }

    pub(super) fn bootstrap(&self) -> String {
        self.addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
    }

    /// One request on a connection of its own. `None` if there is no response.
    pub(super) async fn call<'a, R>(&self, node: usize, version: i16, request: &R) -> Option<R::Response>
    where
        R: Request<'a> + Encode,
        R::Response: Response + for<'b> Decode<'b>,
    {
        let (effects, clock) = (self.world.node("client"), self.world.clock());
        let connecting = pin!(Client::try_connect(&effects, self.addresses[node]));
        let mut client = clock.finish_by(clock.now() + Duration::from_millis(300), connecting).await??;
        let response =
            clock.finish_by(clock.now() + Duration::from_secs(12), pin!(client.call(version, request))).await;
        client.end();
        response?
    }

    /// Try the brokers in turn until `attempt` succeeds.
    pub(super) async fn until<T>(&self, what: &str, mut attempt: impl AsyncFnMut(usize) -> Option<T>) -> T {
        let deadline = self.world.clock().now() + Duration::from_mins(3);
        loop {
            for node in 0..self.names.len() {
                if let Some(done) = attempt(node).await {
                    return done;
                }
            }
            assert!(self.world.clock().now() < deadline, "{} does not get to: {what}", self.names[0]);
            pause(&self.world, 150).await;
        }
    }
}
