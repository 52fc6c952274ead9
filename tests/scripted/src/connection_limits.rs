//! Proves that connection limits and rates apply to clients, and cannot keep brokers out.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::net::SocketAddr;
use std::time::Duration;

use broker::peers::dial;
use model::{NodeId, PartitionId, Uuid};
use net::protocol::api_versions::ApiVersionsRequest;
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use replication::link::{Identity, Purpose};
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::quorum::{NAMES, pause};

async fn is_served(client: &mut Client) -> bool {
    client.call(0, &ApiVersionsRequest::default()).await.is_some()
}

/// Connect `attempts` times, one after the other, and return the connections that are served.
async fn served(node: &SimEffects, address: SocketAddr, attempts: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..attempts {
        let mut client = Client::connect(node, address).await;
        if is_served(&mut client).await {
            clients.push(client);
        }
    }
    clients
}

/// Keep opening connections that send nothing, 500 a second, and hold each until the broker closes it.
fn flood(node: &SimEffects, address: SocketAddr) {
    let effects = node.clone();
    node.spawn(async move {
        loop {
            let node = effects.clone();
            effects.spawn(async move {
                if let Some(mut client) = Client::try_connect(&node, address).await {
                    client.frame().await;
                }
            });
            effects.clock().sleep(Duration::from_millis(2)).await;
        }
    });
}

/// Whether another broker of the cluster is greeted within the timeout of a dial.
async fn greets_a_broker(node: &SimEffects, broker: &Broker) -> bool {
    let other = Identity { node_id: NodeId(9), directory: Uuid([9; 16]), ..(*broker.shard.identity).clone() };
    let host = broker.address.ip().to_string();
    dial(node, &other, Purpose::Quorum, (&host, broker.address.port()), None).await.is_ok()
}

/// Change a setting of all brokers, and return the error code.
async fn set(client: &mut Client, name: &str, value: &str) -> i16 {
    let configs = [AlterableConfig { name, config_operation: 0, value: Some(value) }];
    let resources =
        [AlterConfigsResource { resource_type: 4, resource_name: "", configs: configs[..].into() }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    client.call(1, &request).await.unwrap().responses[0].error_code
}

async fn until_isr_has(world: &SimWorld, broker: &Broker, size: usize) {
    let isr = || {
        let image = broker.shard.image();
        image.topic("t").unwrap().partition(PartitionId(0)).unwrap().isr.len()
    };
    for _ in 0..100 {
        if isr() == size {
            return;
        }
        pause(world, 100).await;
    }
    panic!("the ISR has {} replicas instead of {size}", isr());
}

#[test]
fn a_restarted_broker_rejoins_the_isr_while_clients_are_at_a_limit() {
    let limits = [
        (&[("max.connections", "8")][..], usize::MAX, 8),
        (&[("max.connections.per.ip", "2")], usize::MAX, 2),
        (&[], 512, 200),
    ];
    for (settings, descriptors, served_min) in limits {
        in_world(230, async |world| {
            let start = async |name, join| {
                Broker::start_with(world.node(name), 2, settings, descriptors, join).await.unwrap()
            };
            let first = start(NAMES[0], Vec::new()).await;
            let join = vec![(first.address.ip().to_string(), first.address.port())];
            let (second, third) = (start(NAMES[1], join.clone()).await, start(NAMES[2], join).await);
            pause(&world, 3_000).await;
            let node = world.node("client");
            let topics = [CreatableTopic {
                name: "t",
                num_partitions: 1,
                replication_factor: 3,
                ..Default::default()
            }];
            let request = CreateTopicsRequest { topics: topics[..].into(), ..CreateTopicsRequest::default() };
            let created = Client::connect(&node, first.address).await.call(7, &request).await;
            assert_eq!(created.unwrap().topics[0].error_code, 0);
            drop(third);
            world.kill(NAMES[2]);
            until_isr_has(&world, &first, 2).await;

            let mut clients = Vec::new();
            for broker in [&first, &second] {
                let attempts = served_min * 3 / 2 + 40;
                let admitted = served(&node, broker.address, attempts).await;
                assert!((served_min..=served_min * 9 / 8).contains(&admitted.len()), "{}", admitted.len());
                clients.extend(admitted);
                flood(&node, broker.address);
            }
            pause(&world, 500).await;
            let _third = start(NAMES[2], Vec::new()).await;
            until_isr_has(&world, &first, 3).await;
            for client in &mut clients {
                assert!(is_served(client).await, "no client was closed for the broker");
            }
        });
    }
}

#[test]
fn a_separate_inter_broker_listener_is_exempt() {
    in_world(231, async |world| {
        let settings = [
            ("listeners", "CLIENTS://:9092,BROKERS://:9093"),
            ("listener.security.protocol.map", "CLIENTS:PLAINTEXT,BROKERS:PLAINTEXT"),
            ("inter.broker.listener.name", "BROKERS"),
            ("max.connections", "2"),
            ("max.connections.per.ip", "3"),
            ("max.connection.creation.rate", "1"),
        ];
        let (node, broker) = (world.node("client"), Broker::start(world.node("broker"), 1, &settings).await);
        let at = |port| SocketAddr::new(broker.address.ip(), port);
        let began = node.clock().now();
        let exempt = served(&node, at(9093), 50).await;
        assert_eq!(exempt.len(), 50);
        let clients = served(&node, at(9092), 4).await;
        assert_eq!(clients.len(), 2, "the other listener's connections do not count");
        assert_eq!(served(&node, at(9093), 5).await.len(), 5);
        assert!(node.clock().now().since(began) < Duration::from_secs(1), "nor do they use up the rate");
        broker.stop().await;
    });
}

#[test]
fn a_broker_does_not_wait_behind_clients_for_the_connection_rate() {
    in_world(232, async |world| {
        let settings = [("quota.window.num", "1"), ("max.connection.creation.rate", "1")];
        let (node, broker) = (world.node("client"), Broker::start(world.node("broker"), 1, &settings).await);
        let mut early = Vec::new();
        for _ in 0..4 {
            early.push(Client::connect(&node, broker.address).await);
        }
        flood(&node, broker.address);
        pause(&world, 6_000).await;
        assert!(greets_a_broker(&node, &broker).await);
        for client in &mut early {
            assert!(is_served(client).await, "a client that was silent while it waited is served");
        }
        assert!(broker.node.connections.count() <= 12, "the rate still applies to clients");
        broker.stop().await;
    });
}

#[test]
fn addresses_are_limited_across_shards_and_overrides_apply() {
    in_world(233, async |world| {
        let [plain, numbered, named, banned] =
            ["plain", "numbered", "named", "banned"].map(|name| world.node(name));
        world.set_host("gateway", &[named.net().ip()], Duration::from_millis(20));
        let overrides = format!("{}:5,gateway:4,unknown:9,{}:0", numbered.net().ip(), banned.net().ip());
        let settings = [("max.connections.per.ip", "3"), ("max.connections.per.ip.overrides", &overrides)];
        let broker = Broker::start(world.node("broker"), 4, &settings).await;
        pause(&world, 100).await;
        let mut open = Vec::new();
        for (node, limit) in [(&banned, 0), (&numbered, 5), (&named, 4), (&plain, 3)] {
            let clients = served(node, broker.address, 8).await;
            assert_eq!(clients.len(), limit);
            assert!(greets_a_broker(node, &broker).await, "a broker at the same address is exempt");
            open.extend(clients);
        }
        open.pop().unwrap().end();
        pause(&world, 100).await;
        open.extend(served(&plain, broker.address, 3).await);
        assert_eq!(open.len(), 12, "a closed connection frees its place");

        assert_ne!(set(&mut open[0], "max.connections.per.ip.overrides", "gateway").await, 0);
        assert_eq!(set(&mut open[0], "max.connections.per.ip", "5").await, 0);
        assert_eq!(served(&plain, broker.address, 8).await.len(), 2);
        broker.stop().await;
    });
}
