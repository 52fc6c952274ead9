//! A voter that cannot write its metadata log does not keep the rest of the quorum from working.

use std::time::Duration;

use broker::node::simulated::{problems, watch_health};
use model::NodeId;
use net::protocol::create_topics::{CreatableTopic, CreateTopicsRequest};
use net::protocol::metadata::MetadataRequest;
use runtime::Clock;
use runtime::sim::{Fault, FaultKind, OpKind, SimWorld};

use super::full_disks::resize;
use super::stalled_disks::{controller, slow};
use crate::elections::{client_of, cluster_with, write};
use crate::harness::{Broker, in_world};
use crate::kafka_settings::{name, start_all, static_voters};
use crate::quorum::{NAMES, cluster, pause};
use crate::records::create_topic;

const HANG: Duration = Duration::from_secs(40);

/// `millrace.disk.timeout.ms`, an election and `broker.session.timeout.ms`, with a margin.
const TAKEOVER_MS: u64 = 9_000;

/// A cluster with dedicated controllers.
const NODES: [(i32, &str); 4] = [(1, "broker"), (11, "controller"), (12, "controller"), (13, "controller")];

#[derive(Debug, Clone, Copy)]
enum Trouble {
    Hung,
    Full,
}

impl Trouble {
    async fn begin(self, world: &SimWorld, node: &str) {
        let disk = world.disk(node);
        match self {
            Self::Hung => disk.stall(HANG),
            Self::Full => {
                resize(world, node, 0).await;
                disk.inject(Fault::new(OpKind::Write, FaultKind::NoSpace));
            }
        }
    }

    /// Wait until the disk has worked again for a while.
    async fn end(self, world: &SimWorld, node: &str) {
        let disk = world.disk(node);
        match self {
            Self::Hung => world.clock().sleep(HANG).await,
            Self::Full => {
                disk.set_capacity(None);
                disk.clear_faults();
            }
        }
        pause(world, TAKEOVER_MS).await;
    }
}

/// The brokers that are not fenced, according to one of them.
fn active(broker: &Broker) -> Vec<i32> {
    broker.shard.image().brokers().filter(|it| it.is_active()).map(|it| it.id.0).collect()
}

/// Give the controller something to write, without waiting for the response.
async fn request_change(world: &SimWorld, broker: &Broker) {
    let topics = [CreatableTopic {
        name: "first",
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    }];
    let request = CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 3_000, validate_only: false };
    client_of(world, broker).await.send(7, &request).await.unwrap();
}

/// The voter has no session, because its registration needs the controller's disk.
#[test]
fn a_voter_that_has_restarted_counts_toward_the_takeover() {
    for trouble in [Trouble::Hung, Trouble::Full] {
        in_world(2330, async |world| {
            let mut brokers = cluster(&world).await;
            brokers.pop().unwrap().stop().await;
            pause(&world, 3_000).await;
            assert_eq!(controller(&brokers[1]), Some(NodeId(1)));
            trouble.begin(&world, NAMES[0]).await;
            let restarted = Broker::start(world.node(NAMES[2]), 2, &[]).await;
            pause(&world, TAKEOVER_MS).await;
            assert_eq!(active(&restarted), [2, 3], "{trouble:?}");
            create_topic(&mut client_of(&world, &restarted).await, "meanwhile", 1).await;
        });
    }
}

/// Without the third voter, a transfer would leave the cluster with no controller, and the brokers without leases.
#[test]
fn the_controller_stays_while_the_others_are_no_majority() {
    in_world(2331, async |world| {
        let mut brokers = cluster_with(&world, &[2]).await;
        brokers.pop().unwrap().stop().await;
        Trouble::Hung.begin(&world, NAMES[0]).await;
        request_change(&world, &brokers[0]).await;
        pause(&world, TAKEOVER_MS).await;
        assert_eq!(controller(&brokers[1]), Some(NodeId(1)));
        assert_eq!(write(&world, &brokers[1], -1).await, (0, 1));
    });
}

/// One of the three is the active controller, and one passes the metadata on to the broker.
#[test]
fn any_dedicated_controller_can_lose_its_disk_for_a_while() {
    for trouble in [Trouble::Hung, Trouble::Full] {
        for (place, id) in [(1, 11), (2, 12), (3, 13)] {
            in_world(2332, async |world| {
                let nodes = start_all(&world, &NODES, &static_voters(&world, &[11, 12, 13])).await;
                trouble.begin(&world, &name(id)).await;
                request_change(&world, &nodes[0]).await;
                pause(&world, TAKEOVER_MS).await;
                assert_ne!(controller(&nodes[0]), Some(NodeId(id)), "{trouble:?}");
                create_topic(&mut client_of(&world, &nodes[0]).await, "meanwhile", 1).await;
                assert_eq!(active(&nodes[0]), [1]);
                trouble.end(&world, &name(id)).await;
                assert!(nodes[place].shard.image().topic("meanwhile").is_some(), "{trouble:?} on {id}");
            });
        }
    }
}

/// Whether the cluster has no controller, or `node` itself reports that the quorum has stalled.
async fn reports_quorum(via: &Broker, node: &str) -> bool {
    let is_own = |code, text: &str| code == "quorum_stalled" && text.contains(&format!("{node}: "));
    problems(&via.shard).await.iter().any(|(code, text)| code == "no_controller" || is_own(code, text))
}

/// If the active controller is one of the two, it keeps its role.
#[test]
fn two_hung_voters_are_reported_by_the_third() {
    for healthy in 0..3 {
        in_world(2336, async |world| {
            let brokers = cluster(&world).await;
            brokers.iter().for_each(|it| watch_health(&it.shard));
            (0..3).filter(|it| *it != healthy).for_each(|it| world.disk(NAMES[it]).stall(HANG));
            request_change(&world, &brokers[healthy]).await;
            pause(&world, 15_000).await;
            assert_eq!(controller(&brokers[healthy]), (healthy > 0).then_some(NodeId(1)));
            assert!(reports_quorum(&brokers[healthy], &format!("broker {}", healthy + 1)).await, "{healthy}");
            Trouble::Hung.end(&world, NAMES[0]).await;
            assert_eq!(problems(&brokers[healthy].shard).await, []);
        });
    }
}

#[test]
fn two_hung_dedicated_controllers_are_reported() {
    for healthy in 11..=13 {
        in_world(2337, async |world| {
            let nodes = start_all(&world, &NODES, &static_voters(&world, &[11, 12, 13])).await;
            nodes.iter().for_each(|it| watch_health(&it.shard));
            (11..=13).filter(|id| *id != healthy).for_each(|id| world.disk(&name(id)).stall(HANG));
            request_change(&world, &nodes[0]).await;
            pause(&world, 15_000).await;
            assert!(reports_quorum(&nodes[0], &format!("controller {healthy}")).await, "{healthy}");
            let found = problems(&nodes[0].shard).await;
            assert!(
                found.iter().any(|it| it.0 == "disk_stalled" && it.1.starts_with("controllers")),
                "{found:?}"
            );
        });
    }
}

/// The quorum cannot commit the fencing, so the broker's metadata still shows it as active.
#[test]
fn a_broker_that_lost_its_lease_to_a_stalled_quorum_reports_it() {
    in_world(2338, async |world| {
        let nodes = start_all(&world, &NODES, &static_voters(&world, &[11, 12, 13])).await;
        watch_health(&nodes[0].shard);
        assert_eq!(controller(&nodes[0]), Some(NodeId(11)));
        for id in [11, 12] {
            world.disk(&name(id)).stall(HANG);
        }
        world.partition(&name(1), &name(11));
        pause(&world, 20_000).await;
        let found = problems(&nodes[0].shard).await;
        let cause = "broker 1: the active controller has not renewed its lease";
        assert!(found.iter().any(|it| it.0 == "quorum_stalled" && it.1.contains(cause)), "{found:?}");
    });
}

/// The winner of an election has stored its ballot, but cannot write the first entry of its term.
#[test]
fn an_elected_voter_that_cannot_begin_its_term_hands_over() {
    let was_elected = [1, 2].map(|hung: usize| {
        in_world(2333, async |world| {
            let mut brokers = cluster(&world).await;
            world.disk(NAMES[hung]).inject(slow(HANG).except("__cluster_metadata-0"));
            world.disk(NAMES[hung]).inject(slow(HANG).on(".log"));
            let hung = brokers[hung].shard.identity.node_id;
            brokers.remove(0).stop().await;
            let restarted = Broker::start(world.node(NAMES[0]), 2, &[]).await;
            let was_elected = controller(&brokers[0]) == Some(hung);
            pause(&world, TAKEOVER_MS).await;
            assert_eq!(active(&restarted), [1, 5 - hung.0]);
            was_elected
        })
    });
    assert!(was_elected.contains(&true));
}

/// Its only pending write is its ballot, and its metadata is from before the restart of its peers.
#[test]
fn an_idle_voter_that_cannot_store_a_new_term_is_fenced() {
    in_world(2334, async |world| {
        let mut brokers = cluster(&world).await;
        brokers.pop().unwrap().stop().await;
        brokers.pop().unwrap().stop().await;
        pause(&world, 3_000).await;
        assert_eq!(active(&brokers[0]), [1]);
        Trouble::Hung.begin(&world, NAMES[0]).await;
        for name in &NAMES[1..] {
            brokers.push(Broker::start(world.node(name), 2, &[]).await);
        }
        pause(&world, TAKEOVER_MS).await;
        assert_eq!(active(&brokers[1]), [2, 3]);
    });
}

#[test]
fn a_stalled_broker_forwards_changes_and_sends_its_clients_away() {
    in_world(2335, async |world| {
        let brokers = cluster_with(&world, &[3, 2, 1]).await;
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        Trouble::Hung.begin(&world, NAMES[2]).await;
        request_change(&world, &brokers[0]).await;
        pause(&world, TAKEOVER_MS).await;
        let mut client = client_of(&world, &brokers[2]).await;
        create_topic(&mut client, "meanwhile", 1).await;
        let listed = client.call(12, &request).await.unwrap().brokers;
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.node_id)), [1, 2]);
        assert!(client.call(12, &request).await.is_none(), "the connection stays open");
        Trouble::Hung.end(&world, NAMES[2]).await;
        let mut client = client_of(&world, &brokers[2]).await;
        for _ in 0..2 {
            assert_eq!(client.call(12, &request).await.unwrap().brokers.len(), 3);
        }
    });
}
