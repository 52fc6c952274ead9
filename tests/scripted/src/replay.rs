//! Proves that a run of whole brokers follows from its seed alone: every byte on networks and disks, and what each task does
//! when, is the same in every run, whatever the process did before, and on any thread.

use std::time::Duration;

use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::metadata::MetadataRequest;
use runtime::sim::{Fault, FaultKind, Latency, OpKind, SimEffects, SimWorld, Trace};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client};
use crate::records::{fetch, produce};

const BROKERS: [&str; 2] = ["a", "b"];
const TOPICS: [&str; 3] = ["t", "u", "v"];
const SETTINGS: [(&str, &str); 1] = [("offsets.topic.num.partitions", "5")];
const MILLISECOND: Duration = Duration::from_millis(1);

/// Ask for one thing after the other until the connection ends.
async fn ask_on(effects: SimEffects, mut client: Client) {
    while ask(&effects, &mut client).await.is_some() {}
}

async fn ask(effects: &SimEffects, client: &mut Client) -> Option<()> {
    let drawn = effects.random();
    let name = TOPICS[usize::try_from(drawn % 3).expect("small")];
    let partition = i32::try_from(drawn / 3 % 4).expect("small");
    match drawn / 100 % 16 {
        0 => {
            let topic = CreatableTopic {
                name,
                num_partitions: 4,
                replication_factor: 1,
                ..CreatableTopic::default()
            };
            let topics = [topic];
            let request =
                CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 50, validate_only: false };
            client.call(7, &request).await.map(drop)
        }
        1 => {
            let topics = [DeleteTopicState { name: Some(name), ..DeleteTopicState::default() }];
            let request = DeleteTopicsRequest {
                topics: topics[..].into(),
                timeout_ms: 50,
                ..DeleteTopicsRequest::default()
            };
            client.call(6, &request).await.map(drop)
        }
        2 => {
            let keys = ["g", "h"];
            let request = FindCoordinatorRequest {
                coordinator_keys: keys[..].into(),
                ..FindCoordinatorRequest::default()
            };
            client.call(4, &request).await.map(drop)
        }
        3 => client.call(9, &MetadataRequest::default()).await.map(drop),
        4..=6 => fetch(client, name, &[(partition, 0), (3, 0)], 1, MILLISECOND * 20).await.map(drop),
        _ => {
            let (acks, length) =
                (if drawn & 1 == 0 { -1 } else { 1 }, usize::try_from(partition * 500).expect("small"));
            produce(client, name, &[partition, 3], acks, &"v".repeat(length)).await.map(drop)
        }
    }
}

/// One thing that goes wrong.
fn disturb(world: &SimWorld, name: &str, drawn: u64) {
    let slow = FaultKind::Slow(MILLISECOND * 5);
    match drawn % 8 {
        0 => world.reset_connections(name, "client"),
        1 => world.connections("client", name).iter().take(1).for_each(|connection| connection.forget()),
        2 => world.set_net_spikes(0.05, Latency { min: MILLISECOND, max: MILLISECOND * 10 }),
        3 => world.disk(name).inject(Fault::new(OpKind::Write, slow).with_probability(0.1)),
        4 => world.disk(name).stall(MILLISECOND * 10),
        5 => world.set_clock_drift(name, i64::try_from(drawn % 100_000).expect("small") - 50_000),
        6 => world.jump_wall_clock(name, 500),
        _ => world.suspend(name),
    }
}

async fn live(world: &SimWorld) {
    let clients = world.node("client");
    let clock = world.clock();
    for _ in 0..3 {
        let mut brokers = Vec::new();
        for name in BROKERS {
            let shards = 1 + usize::try_from(clients.random() % 3).expect("small");
            let broker = Broker::start(world.node(name), shards, &SETTINGS).await;
            for _ in 0..4 {
                let client = Client::connect(&clients, broker.address).await;
                clients.spawn(ask_on(clients.clone(), client));
            }
            brokers.push(broker);
        }
        for _ in 0..10 {
            clock.sleep_until(clock.now() + MILLISECOND * 5).await;
            let drawn = clients.random();
            let name = BROKERS[usize::try_from(drawn >> 32).expect("small") % 2];
            disturb(world, name, drawn);
            clock.sleep_until(clock.now() + MILLISECOND * 5).await;
            world.resume(name);
        }
        for (name, broker) in BROKERS.into_iter().zip(brokers) {
            match clients.random() % 3 {
                0 => broker.stop().await,
                1 => world.crash(name),
                _ => {}
            }
            world.kill(name);
        }
    }
}

/// Run a seed; of its trace, so many lines are kept.
fn run(seed: u64, lines: Option<usize>) -> Trace {
    let world = SimWorld::new(seed);
    if let Some(lines) = lines {
        world.keep_trace(lines);
    }
    world.block_on(live(&world));
    let trace = world.trace();
    world.end();
    trace
}

fn check(seed: u64, first: &Trace, again: &Trace, how: &str) {
    if first != again {
        let lines = Some(10_000_000);
        let difference = run(seed, lines).first_difference(&run(seed, lines));
        panic!(
            "seed {seed} took another way {how}:\n{}",
            difference.as_deref().unwrap_or("it does not any more")
        );
    }
}

#[test]
fn whole_brokers_replay_from_their_seed() {
    for seed in 0..3 {
        let first = run(seed, None);
        assert!(first.count > 10_000, "next to nothing happened: {first}");
        check(seed, &first, &run(seed, None), "the second time");
        let other = run(seed + 1_000, None);
        assert_ne!(first.hash, other.hash, "another seed gives another run");
        check(seed, &first, &run(seed, None), "behind another world");
        let elsewhere = std::thread::spawn(move || run(seed, None)).join().expect("it runs");
        check(seed, &first, &elsewhere, "on another thread");
    }
}
