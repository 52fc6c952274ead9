//! A simulated cluster whose brokers can be restarted, and a client that tries them in turn.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use broker::config::BrokerConfig;
use broker::node::simulated_operator;
use broker::shard::services::ShardServices;
use fastrand::Rng;
use net::protocol::{Decode, Encode, Request, Response};
use runtime::sim::{SimEffects, SimWorld};
use runtime::sync::oneshot;
use runtime::{Clock, Effects};
use sim_tests::instances;
use topology::Change;

use crate::harness::Client;
use crate::quorum::pause;

const LOGIN: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="node" password="p" user_node="p";"#;

pub(crate) struct Site {
    pub(crate) world: SimWorld,
    pub(crate) names: Vec<String>,
    pub(crate) addresses: Vec<SocketAddr>,
    settings: BTreeMap<String, String>,
    starts: Cell<usize>,
    first_shards: Rc<RefCell<BTreeMap<usize, Weak<ShardServices<SimEffects>>>>>,
}

impl Site {
    pub(crate) fn start(world: &SimWorld, name: &str, size: usize, settings: &[(&str, &str)]) -> Self {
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
            first_shards: Rc::default(),
        };
        (0..size).for_each(|node| site.start_node(node));
        site
    }

    /// It has one shard or two, in turn.
    pub(crate) fn start_node(&self, node: usize) {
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
        let first_shards = Rc::clone(&self.first_shards);
        effects.spawn(async move {
            let (shard, _) =
                instances::start(shards, config, ip, usize::MAX, join, Rc::new(|error| panic!("{error:#}")))
                    .await
                    .unwrap();
            first_shards.borrow_mut().insert(node, Rc::downgrade(&shard.services));
            std::future::pending::<()>().await;
        });
    }

    /// Cut the power of a broker, and start it again.
    pub(crate) async fn restart(&self, node: usize, down_ms: u64) {
        self.world.crash(&self.names[node]);
        pause(&self.world, down_ms).await;
        self.start_node(node);
    }

    /// The first shard of a broker that has started.
    pub(crate) fn shard(&self, node: usize) -> Option<Rc<ShardServices<SimEffects>>> {
        self.first_shards.borrow().get(&node)?.upgrade()
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")
    }

    /// One request on a connection of its own. `None` if there is no response.
    pub(crate) async fn call<'a, R>(&self, node: usize, version: i16, request: &R) -> Option<R::Response>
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

    /// Change the queue topology, as the management API would.
    pub(crate) async fn change(&self, change: Change) {
        let attempt = async |node| {
            let shard = self.shard(node)?;
            let (change, (sender, outcome)) = (change.clone(), oneshot::channel());
            shard.effects.clone().spawn(async move {
                _ = sender.send(simulated_operator::change_topology(&shard, change).await)
            });
            outcome.await.ok()?.then_some(())
        };
        self.until("a change of the topology", attempt).await;
    }

    /// Try the brokers in turn until `attempt` succeeds.
    pub(crate) async fn until<T>(&self, what: &str, mut attempt: impl AsyncFnMut(usize) -> Option<T>) -> T {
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

/// After a pause, cause one fault in or between two clusters, and end it within `ms_max`.
pub(crate) async fn disturb(sites: [&Site; 2], rng: &RefCell<Rng>, ms_max: usize) {
    let (world, below) = (&sites[0].world, |bound: usize| rng.borrow_mut().usize(..bound));
    let any_node = || {
        let site = sites[below(2)];
        (site, below(site.names.len()))
    };
    pause(world, below(2_500) as u64).await;
    let ((site, node), (other_site, other)) = (any_node(), any_node());
    let (name, other, ms) = (&site.names[node], &other_site.names[other], below(ms_max) as u64);
    match below(6) {
        0 => site.restart(node, ms).await,
        1 => {
            world.kill(name);
            pause(world, ms).await;
            site.start_node(node);
        }
        2 => {
            world.suspend(name);
            pause(world, ms).await;
            world.resume(name);
        }
        3 => world.reset_connections(name, other),
        _ => {
            other_site.names.iter().filter(|it| *it != name).for_each(|it| world.partition(it, name));
            pause(world, ms).await;
            world.heal();
        }
    }
}
