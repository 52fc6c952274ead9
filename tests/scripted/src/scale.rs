//! Measures, on demand, what processor time the simulator takes to run whole brokers; prints, never asserts on it.
//! `cargo test --release -p millrace-test-scripted scale -- --ignored --nocapture --test-threads 1`

use std::time::Duration;

use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client};
use crate::records::{create_topic, produce};

/// What this thread has had of a processor.
fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(stat.split(' ').next().and_then(|time| time.parse().ok()).unwrap_or_default())
}

/// Run a part of a test and tell what it took.
async fn timed<T>(world: &SimWorld, what: &str, part: impl Future<Output = T>) -> T {
    let (before, effects, virtual_before) = (processor_time(), world.trace().count, world.clock().now());
    let result = part.await;
    let (took, effects) = (processor_time() - before, world.trace().count - effects);
    let rate = f64::from(u32::try_from(effects).unwrap_or(u32::MAX)) / took.as_secs_f64();
    let virtual_took = world.clock().now().since(virtual_before);
    println!("{what}: {took:.2?} for {effects} effects, {rate:.0}/s, {virtual_took:.2?} of virtual time");
    result
}

/// Let every client produce so many records, one behind the other, all clients at the same time.
async fn produce_all(node: &SimEffects, clients: Vec<Client>, rounds: i64) -> Vec<Client> {
    let mut waiting = Vec::new();
    for (mut client, number) in clients.into_iter().zip(0..) {
        let (done, ended) = runtime::sync::oneshot::channel();
        node.spawn(async move {
            for _ in 0..rounds {
                let answers =
                    produce(&mut client, "t", &[number % 10], -1, "value").await.expect("an answer");
                assert_eq!(answers[0].0, 0);
            }
            let _gone = done.send(client);
        });
        waiting.push(ended);
    }
    let mut clients = Vec::new();
    for ended in waiting {
        clients.push(ended.await.expect("it ends"));
    }
    clients
}

fn in_world(test: impl AsyncFnOnce(&SimWorld)) {
    let world = SimWorld::new(1);
    let before = processor_time();
    world.block_on(test(&world));
    world.end();
    println!("in all {:.2?}", processor_time() - before);
}

#[test]
#[ignore = "measures"]
fn a_few_busy_connections() {
    in_world(async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let node = world.node("client");
        let mut clients = Vec::new();
        for _ in 0..10 {
            clients.push(Client::connect(&node, broker.address).await);
        }
        create_topic(&mut clients[0], "t", 10).await;
        timed(world, "10 connections, 20,000 produces", produce_all(&node, clients, 2_000)).await;
    });
}

#[test]
#[ignore = "measures"]
fn ten_thousand_connections_to_one_broker() {
    in_world(async |world| {
        let broker = Broker::start(world.node("broker"), 2, &[]).await;
        let node = world.node("client");
        let connect = async {
            let mut clients = Vec::new();
            for _ in 0..10_000 {
                clients.push(Client::connect(&node, broker.address).await);
            }
            clients
        };
        let mut clients = timed(world, "10,000 connections", connect).await;
        create_topic(&mut clients[0], "t", 10).await;
        let clients = timed(world, "a produce on each", produce_all(&node, clients, 1)).await;
        let clock = world.clock();
        let idle = clock.sleep_until(clock.now() + Duration::from_secs(10));
        timed(world, "10 s without traffic", idle).await;
        drop(clients);
        timed(world, "stop", broker.stop()).await;
    });
}

#[test]
#[ignore = "measures"]
fn a_thousand_nodes_with_ten_connections_each() {
    in_world(async |world| {
        let settings = [("millrace.memory.per.shard.bytes", "33554432")];
        let start = async {
            let mut brokers = Vec::new();
            for number in 0..1_000 {
                brokers.push(Broker::start(world.node(&format!("broker-{number}")), 1, &settings).await);
            }
            brokers
        };
        let brokers = timed(world, "1,000 brokers", Box::pin(start)).await;
        let node = world.node("client");
        let connect = async {
            let mut clients = Vec::new();
            for broker in &brokers {
                let mut client = Client::connect(&node, broker.address).await;
                create_topic(&mut client, "t", 10).await;
                clients.push(client);
                for _ in 0..9 {
                    clients.push(Client::connect(&node, broker.address).await);
                }
            }
            clients
        };
        let clients = timed(world, "10 connections and a topic each", connect).await;
        let clients = timed(world, "10 produces on each", produce_all(&node, clients, 10)).await;
        let clock = world.clock();
        let idle = clock.sleep_until(clock.now() + Duration::from_secs(10));
        timed(world, "10 s without traffic", idle).await;
        let resident = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        println!("{}", resident.lines().find(|line| line.starts_with("VmRSS")).unwrap_or_default());
        drop(clients);
    });
}
