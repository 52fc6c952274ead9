//! A broker that has just been unfenced serves its AMQP clients, even if the leader of their queue learns of the unfencing late.
#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

use std::time::Duration;

use broker::{Mutant, plant};
use futures_util::future::join;
use model::{BrokerEpoch, NodeId};
use runtime::Clock;

use crate::harness::{Client, in_world};
use crate::links::site::Site;
use crate::quorum::pause;
use crate::reassignment::reassign;

const SETTINGS: [(&str, &str); 5] = [
    ("millrace.amqp.listen", "0.0.0.0:5672"),
    ("millrace.amqp.default.password", "guest"),
    ("super.users", "User:node;User:guest"),
    ("millrace.queue.stores", "1"),
    ("millrace.queue.segment.bytes", "1048576"),
];
/// Longer than the interval at which a store checks for fenced brokers, and shorter than a lease.
const LAG_MS: u64 = 600;
const CONTROLLER: usize = 0;
const RETURNING: usize = 1;
const LAGGING: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Absence {
    Restart,
    Pause,
}

fn id(node: usize) -> NodeId {
    NodeId(i32::try_from(node).unwrap() + 1)
}

/// The epoch of broker `node` and whether it is fenced, in the metadata of broker `viewer`.
fn registration(site: &Site, viewer: usize, node: usize) -> Option<(BrokerEpoch, bool)> {
    site.shard(viewer)?.image().broker(id(node)).map(|it| (it.epoch, it.is_fenced))
}

async fn until(site: &Site, what: &str, holds: impl Fn() -> bool) {
    let clock = site.world.clock();
    let deadline = clock.now() + Duration::from_secs(20);
    while !holds() {
        assert!(clock.now() < deadline, "timed out waiting for {what}");
        clock.sleep(Duration::from_micros(200)).await;
    }
}

/// A broker returns while the queue's leader does not hear the controller. Returns whether a publish through that broker succeeds.
fn publishes_after(absence: Absence) -> bool {
    in_world(4901, async |world| {
        let site = Site::start(&world, "site", 3, &SETTINGS);
        site.declare_queue(None).await;
        pause(&world, 3_000).await;
        let client = &mut Client::connect(&world.node("client"), site.addresses[CONTROLLER]).await;
        for follower in [RETURNING, CONTROLLER] {
            assert_eq!(reassign(client, "__queues", Some(&[id(LAGGING).0, id(follower).0])).await, Some(0));
            pause(&world, 3_000).await;
        }
        let shard = site.shard(CONTROLLER).unwrap();
        assert_eq!(shard.controller.as_ref().unwrap().leader().unwrap().node_id, id(CONTROLLER));
        assert_eq!(shard.image().topic("__queues").unwrap().partitions[0].leader, id(LAGGING));
        let (old_epoch, _) = registration(&site, LAGGING, RETURNING).unwrap();

        match absence {
            Absence::Restart => world.kill(&site.names[RETURNING]),
            Absence::Pause => world.suspend(&site.names[RETURNING]),
        }
        pause(&world, 5_000).await;
        assert_eq!(registration(&site, LAGGING, RETURNING), Some((old_epoch, true)));
        match absence {
            Absence::Restart => {
                site.start_node(RETURNING);
                let is_registered = || registration(&site, LAGGING, RETURNING).unwrap().0 != old_epoch;
                until(&site, "the registration", is_registered).await;
            }
            Absence::Pause => world.resume(&site.names[RETURNING]),
        }
        world.partition(&site.names[CONTROLLER], &site.names[LAGGING]);
        let is_unfenced = || {
            registration(&site, CONTROLLER, RETURNING)
                .is_some_and(|it| !it.1 && registration(&site, RETURNING, RETURNING) == Some(it))
        };
        until(&site, "the unfencing", is_unfenced).await;

        let heal = async {
            pause(&world, LAG_MS).await;
            world.heal();
        };
        let publish = async {
            // The broker that was paused has to see its fencing first.
            pause(&world, 20).await;
            site.enqueue_at(RETURNING, 0..1).await
        };
        join(heal, publish).await.1.is_some()
    })
}

#[test]
fn a_client_of_a_broker_that_has_just_returned_stays_connected() {
    for absence in [Absence::Restart, Absence::Pause] {
        assert!(publishes_after(absence), "the client was disconnected after a {absence:?}");
        plant(Some(Mutant::FencesByOlderImage));
        let has_published = publishes_after(absence);
        plant(None);
        assert!(!has_published, "the planted bug goes unnoticed after a {absence:?}");
    }
}
