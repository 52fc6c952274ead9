//! Proves that brokers with the same list become one cluster, never two, in whatever order they start, and though a disk is lost.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use runtime::sim::{OpKind, SimWorld};
use runtime::{Clock, Effects};

use crate::harness::{Broker, Client, in_world};
use crate::metadata::topics;
use crate::records::create_topic;

const NAMES: [&str; 3] = ["one", "two", "three"];
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
const PORT: u16 = 9092;

/// Brokers that have come up, by name.
type Running = Rc<RefCell<BTreeMap<&'static str, Broker>>>;

async fn pause(world: &SimWorld, ms: u64) {
    world.clock().sleep(Duration::from_millis(ms)).await;
}

fn list(world: &SimWorld) -> Vec<(String, u16)> {
    NAMES.iter().map(|name| (world.node(name).net().ip().to_string(), PORT)).collect()
}

/// Start a broker in the background, with its data there.
fn start(world: &SimWorld, name: &'static str, dir: &'static str, running: &Running) {
    let (effects, join, running) = (world.node(name), list(world), Rc::clone(running));
    world.node("client").spawn(async move {
        let settings = [("log.dirs", dir)];
        let broker = Broker::start_with(effects, 1, &settings, usize::MAX, join).await.unwrap();
        running.borrow_mut().insert(name, broker);
    });
}

/// The one cluster that all of them are in.
fn cluster_of_all(running: &Running) -> String {
    let running = running.borrow();
    let identities = running.values().map(|broker| &broker.shard.identity);
    let clusters: BTreeSet<_> = identities.clone().map(|it| it.cluster_id.clone()).collect();
    let ids: BTreeSet<_> = identities.map(|it| it.node_id).collect();
    assert_eq!((running.len(), clusters.len(), ids.len()), (3, 1, 3), "{clusters:?} {ids:?}");
    clusters.into_iter().next().unwrap()
}

#[test]
fn new_brokers_become_one_cluster_in_any_order() {
    for (seed, order) in (950..).zip(ORDERS) {
        for gap_ms in [0, 1, 3_000] {
            in_world(seed, async |world| {
                let running = Running::default();
                for place in order {
                    assert!(running.borrow().is_empty(), "not all are there: {order:?} {gap_ms}");
                    start(&world, NAMES[place], "/data", &running);
                    pause(&world, gap_ms).await;
                }
                pause(&world, 5_000).await;
                cluster_of_all(&running);
            });
        }
    }
}

/// All are stopped, and one comes back with an empty disk: it looks like a new one, and may be the first of the list.
#[test]
fn a_lost_disk_begins_no_second_cluster() {
    for (seed, order) in (960..).zip(ORDERS) {
        for lost in 0..NAMES.len() {
            in_world(seed, async |world| {
                let running = Running::default();
                NAMES.iter().for_each(|name| start(&world, name, "/data", &running));
                pause(&world, 10_000).await;
                let cluster = cluster_of_all(&running);
                let address = running.borrow()["two"].address;
                let mut client = Client::connect(&world.node("client"), address).await;
                create_topic(&mut client, "kept", 1).await;
                running.take();
                NAMES.iter().for_each(|name| world.kill(name));
                for place in order {
                    let dir = if place == lost { "/new" } else { "/data" };
                    start(&world, NAMES[place], dir, &running);
                    pause(&world, 3_000).await;
                }
                pause(&world, 5_000).await;
                assert_eq!(cluster_of_all(&running), cluster, "{order:?}, without the disk of {lost}");
                for broker in running.take().into_values() {
                    let mut client = Client::connect(&world.node("client"), broker.address).await;
                    assert_eq!(topics(&mut client).await, [("kept".to_owned(), 1)]);
                }
            });
        }
    }
}

/// Its id is one that it was given. When its power is cut the cluster does not know it yet, or knows it already while its directory does
/// not say whose it is.
#[test]
fn a_broker_that_dies_while_it_joins_has_its_id_when_it_comes_back() {
    let settings = [("node.id", "7")];
    for path in ["joining", "meta.properties"] {
        for at in 1.. {
            let world = SimWorld::new(at);
            let first = world.block_on(Broker::start(world.node("one"), 1, &[]));
            let join = vec![(first.address.ip().to_string(), first.address.port())];
            let (node, address) = (world.node("two"), join.clone());
            world.disk("two").crash_on(path, OpKind::Any, at);
            let joining = Broker::start_with(node.clone(), 1, &settings, usize::MAX, address);
            let whole = world.run_on(&node, joining).is_some();
            if world.is_up("two") {
                world.kill("two");
            }
            world.block_on(async {
                let joined = Broker::start_with(world.node("two"), 1, &settings, usize::MAX, join).await;
                let joined = joined.unwrap_or_else(|error| panic!("cut at {at} of {path}: {error:#}"));
                assert_eq!(joined.shard.identity.node_id.0, 7);
            });
            world.end();
            if whole {
                assert!(at > 1, "{path} is written");
                break;
            }
        }
    }
}
