//! Proves that snapshots of the metadata stand for the log before them, that a damaged one costs nothing while there is another,
//! and that no power cut in the midst of one loses a change.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use runtime::sim::{OpKind, SimEffects, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::metadata::{delete, set_retention, topics, without_brokers};
use crate::records::create_topic;

/// A snapshot after every change, and no more of them than there have to be.
const ALWAYS: [(&str, &str); 2] =
    [("metadata.log.max.record.bytes.between.snapshots", "1"), ("metadata.max.retention.bytes", "0")];

const DIR: &str = "/data/__cluster_metadata-0";

/// The oldest first.
fn snapshots(world: &SimWorld) -> Vec<PathBuf> {
    let files = world.disk("broker").files().into_iter();
    files
        .filter(|file| file.starts_with(DIR) && file.extension().is_some_and(|it| it == "checkpoint"))
        .collect()
}

/// Make changes of all kinds, the first of them large enough for an entry of the index behind it.
async fn change(world: &SimWorld, client: &mut Client) {
    create_topic(client, "large", 200).await;
    for name in ["gone", "a.b", "kept"] {
        create_topic(client, name, 2).await;
    }
    set_retention(client, "kept", "12345678").await;
    delete(client, "gone").await;
    // A stop does not wait for the snapshot behind the last one.
    let clock = world.node("client").clock().clone();
    clock.sleep_until(clock.now() + Duration::from_secs(1)).await;
}

#[test]
fn a_start_needs_nothing_of_the_log_before_the_oldest_snapshot() {
    in_world(90, async |world| {
        let broker = Broker::start(world.node("broker"), 2, &ALWAYS).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        change(&world, &mut client).await;
        let before = broker.shard.image();
        assert_eq!(before.topic_count(), 3);
        broker.stop().await;
        world.kill("broker");
        assert_eq!(snapshots(&world).len(), 2);
        let log = format!("{DIR}/00000000000000000000.log");
        assert!(world.disk("broker").corrupt(log, 100), "it has a first batch");
        let broker = Broker::start(world.node("broker"), 2, &ALWAYS).await;
        assert_eq!(without_brokers(&broker.shard.image()), without_brokers(&before));
        broker.stop().await;
    });
}

#[test]
fn a_damaged_snapshot_is_passed_over_while_there_is_another() {
    in_world(91, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &ALWAYS).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        change(&world, &mut client).await;
        let before = broker.shard.image();
        broker.stop().await;
        world.kill("broker");
        let [older, newest] = &snapshots(&world)[..] else { panic!("{:?}", snapshots(&world)) };
        assert!(world.disk("broker").corrupt(newest, 200));
        let broker = Broker::start(world.node("broker"), 1, &ALWAYS).await;
        assert_eq!(without_brokers(&broker.shard.image()), without_brokers(&before));
        world.kill("broker");
        assert!(world.disk("broker").corrupt(older, 200));
        let refused = Broker::start_or_why(world.node("broker"), 1, &ALWAYS, usize::MAX).await;
        let why = format!("{:#}", refused.err().expect("it is refused"));
        assert!(
            why.contains(&format!("{} is damaged. Restore {DIR} from a backup", newest.display())),
            "{why}"
        );
    });
}

/// Create and delete topics; note which ones clients were told to be there.
async fn work(world: &SimWorld, node: &SimEffects, told: &RefCell<Vec<(String, usize)>>) {
    let broker = Broker::start(node.clone(), 1, &ALWAYS).await;
    let client_node = world.node("client");
    let mut client = Client::connect(&client_node, broker.address).await;
    for number in 0..4 {
        let name = format!("t{number}");
        create_topic(&mut client, &name, 1).await;
        told.borrow_mut().push((name, 1));
        // A snapshot that is under way takes no more changes up.
        let clock = client_node.clock();
        clock.sleep_until(clock.now() + Duration::from_millis(50)).await;
    }
    broker.stop().await;
}

#[test]
fn a_power_cut_in_the_midst_of_a_snapshot_loses_no_change() {
    for (kind, path) in [(OpKind::Any, ".checkpoint"), (OpKind::Any, "log-start-offset"), (OpKind::Write, "")]
    {
        for at in 1.. {
            let world = SimWorld::new(at);
            let told = RefCell::default();
            let node = world.node("broker");
            world.disk("broker").crash_on(path, kind, at);
            let whole = world.run_on(&node, work(&world, &node, &told)).is_some();
            if world.is_up("broker") {
                world.kill("broker");
            }
            let node = world.node("broker");
            world.block_on(async {
                let broker = Broker::start(node, 1, &ALWAYS).await;
                let mut client = Client::connect(&world.node("client"), broker.address).await;
                let found = topics(&mut client).await;
                assert!(found.starts_with(&told.borrow()), "cut at {at} of {path}: {found:?}, told {told:?}");
                broker.stop().await;
            });
            world.end();
            if whole {
                assert!(at > 5, "{at} operations of {path}");
                break;
            }
        }
    }
}
