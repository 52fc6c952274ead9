//! Shovels and MQTT bridges between two simulated clusters under load, with faults in and between them.
//! The invariants are those of docs/internals/relays.md. `RELAY_SEEDS=FIRST..END` selects other seeds, and `RELAY_LOG=1` shows the logs.
#![allow(clippy::unwrap_used, reason = "a test that cannot continue fails")]

mod clients;

use std::cell::RefCell;
use std::collections::BTreeSet;

use fastrand::Rng;
use futures_util::future::{join, join3};
use relay::mutant::{Mutant, plant};
use serde_json::{Value as Json, json};
use topology::Change;

use self::clients::{AMQP_PORT, MQTT_PORT};
use crate::harness::in_world;
use crate::links::seeds::{check_noticed, check_seeds};
use crate::links::site::{Site, disturb};
use crate::quorum::pause;

/// Messages are numbered, and published in bursts. The next burst follows when one is confirmed.
const BURST: u32 = 8;
const MESSAGES: u32 = 20 * BURST;

struct Run {
    sites: [Site; 2],
    rng: RefCell<Rng>,
}

fn run(seed: u64) {
    in_world(seed, async |world| {
        let mut rng = Rng::with_seed(seed);
        let settings = [
            ("durability", rng.choice(["quorum-fsync", "majority-fsync"]).unwrap()),
            ("millrace.amqp.listen", &format!("0.0.0.0:{AMQP_PORT}")),
            ("millrace.mqtt.listen", &format!("0.0.0.0:{MQTT_PORT}")),
            ("millrace.amqp.default.password", "guest"),
            ("super.users", "User:node;User:guest"),
            ("millrace.queue.stores", "2"),
            ("millrace.queue.segment.bytes", "1048576"),
        ];
        let sites =
            ["one", "two"].map(|name| Site::start(&world, name, rng.choice([1, 3]).unwrap(), &settings));
        let run = Run { sites, rng: RefCell::new(rng) };
        match seed % 6 {
            0 | 1 => Box::pin(run.shovel(false)).await,
            2 => Box::pin(run.shovel(true)).await,
            3 => Box::pin(run.bridge()).await,
            4 => Box::pin(run.ring()).await,
            _ => Box::pin(run.retained()).await,
        }
    });
}

fn uris(site: &Site, scheme: &str) -> Json {
    site.addresses.iter().map(|it| format!("{scheme}://guest:guest@{}?heartbeat=4", it.ip())).collect()
}

fn check_arrivals(numbers: &[u32], is_ordered: bool) {
    let mut seen = BTreeSet::new();
    let first: Vec<_> = numbers.iter().filter(|it| seen.insert(**it)).collect();
    assert!(seen.into_iter().eq(0..MESSAGES), "a message was lost: {numbers:?}");
    assert!(!is_ordered || first.is_sorted(), "first deliveries are out of order: {numbers:?}");
}

impl Run {
    fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().u64(..bound)
    }

    async fn disturb(&self) {
        for _ in 0..7 {
            disturb(
                self.sites.each_ref(),
                &self.rng,
                [3_000, 3_000, 14_000][usize::try_from(self.below(3)).unwrap()],
            )
            .await;
        }
    }

    async fn load(&self, publish: impl AsyncFn(std::ops::Range<u32>)) {
        for first in (0..MESSAGES).step_by(BURST as usize) {
            publish(first..first + BURST).await;
            pause(&self.sites[0].world, self.below(1_500)).await;
        }
    }

    /// Either cluster runs it. A target that `refuses` is full for much of the time, which changes the order.
    async fn shovel(&self, refuses: bool) {
        let ([source, target], pulls) = (&self.sites, self.below(2) == 0);
        let (host, remote) = if pulls { (target, source) } else { (source, target) };
        let mut definition = json!({"src-uri": "amqp://", "dest-uri": "amqp://", "src-queue": "q", "dest-queue": "q", "src-prefetch-count": 1 + self.below(12)});
        definition[if pulls { "src-uri" } else { "dest-uri" }] = uris(remote, "amqp");
        source.declare_queue(None).await;
        target.declare_queue(refuses.then_some(5)).await;
        host.change(Change::put_parameter("/".into(), "shovel", "s", definition.to_string())).await;
        let traffic = join(self.disturb(), self.load(async |numbers| source.enqueue(numbers).await));
        let arrivals = if refuses {
            join(traffic, target.dequeue(MESSAGES)).await.1
        } else {
            traffic.await;
            target.dequeue(MESSAGES).await
        };
        check_arrivals(&arrivals, !refuses);
    }

    /// Both directions have the same filter.
    async fn bridge(&self) {
        let [local, remote] = &self.sites;
        let protocol = if self.below(2) == 0 { "5" } else { "3.1.1-bridge" };
        let definition = json!({"remote": uris(remote, "mqtt"), "in": "#", "out": "#", "protocol": protocol});
        local.receive("in", 0).await;
        remote.receive("out", 0).await;
        local.change(Change::put_parameter("/".into(), "mqtt-bridge", "b", definition.to_string())).await;
        pause(&local.world, 3_000).await;
        let outward = self.load(async |numbers| local.publish("out", numbers).await);
        join3(self.disturb(), outward, self.load(async |numbers| remote.publish("in", numbers).await)).await;
        check_arrivals(&local.receive("in", MESSAGES).await, true);
        check_arrivals(&remote.receive("out", MESSAGES).await, true);
    }

    /// Each cluster changes its own retained topics: during the faults, and then at QoS 0 during an outage.
    async fn retained(&self) {
        let ([local, remote], world) = (&self.sites, &self.sites[0].world);
        let protocol = if self.below(2) == 0 { "5" } else { "3.1.1-bridge" };
        let definition = json!({"remote": uris(remote, "mqtt"), "in": "#", "out": "#", "protocol": protocol});
        local.change(Change::put_parameter("/".into(), "mqtt-bridge", "b", definition.to_string())).await;
        let changes = self.load(async |numbers| {
            join(local.retain("out", numbers.end, 1), remote.retain("in", numbers.end, 1)).await;
        });
        join(self.disturb(), changes).await;
        pause(world, 30_000).await;
        local.receive("same", 0).await;
        remote.retain("same", 1, 1).await;
        pause(world, 3_000).await;
        for name in &local.names {
            remote.names.iter().for_each(|other| world.partition(name, other));
        }
        pause(world, 10_000).await;
        join(local.retain("late-out", 2, 0), remote.retain("late-in", 3, 0)).await;
        world.heal();
        pause(world, 30_000).await;
        for site in &self.sites {
            let expected =
                [("in", MESSAGES), ("late-in", 3), ("late-out", 2), ("out", MESSAGES), ("same", 1)];
            assert_eq!(
                site.retained().await,
                expected.map(|it| (it.0.to_owned(), it.1)).into(),
                "the retained values"
            );
        }
        remote.retain("same", 2, 1).await;
        assert_eq!(local.receive("same", 2).await, [1, 2], "an unchanged value was repeated");
    }

    /// Each cluster sends everything to the other, so only the hop list ends the loop.
    async fn ring(&self) {
        let [one, two] = &self.sites;
        two.receive("t", 0).await;
        for (local, remote) in [(one, two), (two, one)] {
            let definition = json!({"remote": uris(remote, "mqtt"), "out": "#"});
            local.change(Change::put_parameter("/".into(), "mqtt-bridge", "b", definition.to_string())).await;
        }
        pause(&one.world, 3_000).await;
        one.publish("t", 0..1).await;
        pause(&one.world, 300).await;
        one.publish("t", 1..2).await;
        assert_eq!(two.receive("t", 2).await, [0, 1], "a message loops");
        join(self.disturb(), self.load(async |numbers| one.publish("t", numbers).await)).await;
        check_arrivals(&two.receive("t", MESSAGES).await, true);
    }
}

#[test]
fn the_invariants_hold() {
    check_seeds("RELAY", "0..18", run);
}

/// A shovel moves to another broker while a partition holds back a delivery: between the clusters, and then within the source.
#[test]
fn a_successor_passes_no_delivery_that_is_held_back() {
    run(9_702_661);
    run(8_102_671);
}

#[test]
fn planted_bugs_break_them() {
    for (mutant, scenario, expected) in [
        (Mutant::AcknowledgesEarly, 0, "was lost"),
        (Mutant::OvertakesPredecessor, 1, "out of order"),
        (Mutant::IgnoresRefusal, 2, "was lost"),
        (Mutant::StartsClean, 3, "was lost"),
        (Mutant::IgnoresHops, 4, "loops"),
        (Mutant::CopiesOnce, 5, "retained values"),
        (Mutant::CopiesEqualValues, 5, "repeated"),
    ] {
        plant(Some(mutant));
        check_noticed(&mutant, expected, |number| run(6 * number + scenario));
    }
}
