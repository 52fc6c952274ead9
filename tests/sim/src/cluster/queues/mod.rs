//! The queue workload: AMQP clients on any broker, under the faults of the Kafka workload and some of its own.
//!
//! `ledger.rs` has the invariants that clients can see, `stores.rs` those of a store's leader, and `logs.rs` those of its replicas.

mod binder;
pub(super) mod bridges;
mod channel;
mod chores;
mod clocks;
mod consumer;
mod drills;
mod faults;
mod layout;
mod ledger;
mod links;
mod logs;
mod plan;
mod publisher;
mod scenes;
mod socket;
mod stores;
mod unclean;

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use runtime::{Clock, Effects};

pub(crate) use self::drills::{Drill, publish_one};
pub(crate) use self::faults::{Limits, StoreFault};
use self::layout::QUEUES;
pub(super) use self::layout::declare_all;
pub(crate) use self::ledger::Ledger;
pub(super) use self::logs::check_log_starts;
pub(crate) use self::stores::Stores;
use super::clients::Client;
use super::conductor::OFFICE;
use super::nodes::Node;
use super::oracle::Broken;
use super::plan::{Item, Plan};
use super::progress::AtWork;
use super::stage::{Stage, within};

const AMQP_PORT: u16 = 5672;
const SEGMENT_BYTES: usize = 1 << 20;
const QUEUE_TOPIC: &str = "__queues";
const TOPOLOGY_TOPIC: &str = "__topology";

/// What one AMQP client does until the faults are over.
#[derive(Debug, Clone)]
pub(crate) enum Role {
    Publisher(publisher::Publisher),
    Consumer(consumer::Consumer),
    Binder { pause_ms: u64 },
    Chore(chores::Chore),
}

impl Role {
    pub(super) async fn run(self, mut client: Client) {
        while !client.stage.is_healed() {
            match &self {
                Self::Publisher(publisher) => publisher.session(&mut client).await,
                Self::Consumer(consumer) => consumer.session(&mut client).await,
                Self::Binder { pause_ms } => binder::session(&mut client, *pause_ms).await,
                Self::Chore(chore) => return chore.run(client).await,
            };
            client.pause(200).await;
        }
    }
}

/// Pause for up to `ms_max`, but only until just before or after the next fault. So even slow clients have requests in flight when it hits.
async fn rest(client: &mut Client, ms_max: u64) {
    let (stage, time) = (Rc::clone(&client.stage), Duration::from_micros(client.rng.u64(0..=ms_max * 1_000)));
    if !stage.is_healed() && within(&client.effects, time, stage.fault_is_near.notified()).await.is_some() {
        client.pause(2 * stage.request_ms).await;
    }
}

/// Run the selected drills of the plan, one after the other.
pub(super) async fn run_drills(
    stage: &Rc<Stage>,
    plan: &Plan,
    brokers: &[Rc<Node>],
    is_selected: fn(Drill) -> bool,
) -> Result<(), Broken> {
    let (office, at_work) = (stage.world.node(OFFICE), AtWork::default());
    for item in plan.items.values() {
        if let Item::Drill(drill) = *item
            && is_selected(drill)
        {
            let running = drill.run(Client::new(stage, OFFICE, plan.seed), brokers.to_vec());
            office.spawn(at_work.clone().during(format!("{drill:?}"), running));
            at_work.ended(stage, brokers).await?;
        }
    }
    Ok(())
}

/// Run the drills that need the clients. The faults start when this returns, and resting clients are woken before each.
pub(super) async fn begin(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    run_drills(stage, plan, brokers, |drill| !drill.runs_alone()).await?;
    let office = stage.world.node(OFFICE);
    for item in plan.items.values() {
        let Item::Trouble { at_ms, .. } = item else { continue };
        let (stage, time) = (Rc::clone(stage), Duration::from_millis(at_ms.saturating_sub(stage.request_ms)));
        office.spawn(async move {
            stage.world.clock().sleep(time).await;
            stage.fault_is_near.notify_all();
        });
    }
    Ok(())
}

/// Empty all queues, and check that no message is missing and that the logs shrink.
pub(super) async fn finish(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    join_all(brokers.iter().map(|broker| logs::check_records(stage, broker))).await;
    let (office, at_work) = (stage.world.node(OFFICE), AtWork::default());
    for (seed, queue) in (plan.seed..).zip(QUEUES) {
        let reader = consumer::drain(Client::new(stage, OFFICE, seed), queue);
        office.spawn(at_work.clone().during(format!("the last reader of {queue}"), reader));
    }
    at_work.ended(stage, brokers).await?;
    logs::check_space(stage, plan).await
}

fn report(stage: &Stage, checked: Result<(), Broken>) {
    if let Err(broken) = checked {
        stage.oracle.broke(broken.invariant, broken.what);
    }
}
