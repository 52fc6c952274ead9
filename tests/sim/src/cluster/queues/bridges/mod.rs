//! The bridge workload: MQTT, schedule topics, share groups with headers, and messages that cross between protocols.
//!
//! A run has a few *sources* of messages and a few *sinks*. `traffic.rs` knows which sinks a message must reach, when and how often.
//! The faults, and the checks of stores and their logs, are those of the queue workload.

mod amqp_clients;
mod drills;
mod layout;
mod mqtt_link;
mod mqtt_sessions;
mod mqtt_visitor;
mod plan;
mod producer;
mod readers;
mod share_locks;
mod traffic;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use runtime::{Clock, Effects};

pub(crate) use self::drills::BridgeDrill;
pub(in crate::cluster) use self::layout::set_up;
use self::layout::{DEAD_LETTERS, DUE, EVENTS, JOBS, SCHEDULE};
pub use self::plan::bridge_mutants;
pub(super) use self::plan::has_scene_for;
pub(crate) use self::traffic::Traffic;
use super::logs;
use crate::cluster::clients::Client;
use crate::cluster::nodes::Node;
use crate::cluster::oracle::Broken;
use crate::cluster::plan::{Item, Plan};
use crate::cluster::progress::AtWork;
use crate::cluster::stage::Stage;

/// The longest rest of a client. Every fault wakes it.
const REST_MS: u64 = 3_000;
/// The most messages that a source sends at once.
const BURST_MAX: u16 = 5;
/// How long the sinks may take for the last messages.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(90);

/// A client that sends messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A persistent MQTT session.
    Mqtt { qos: u8 },
    /// Short MQTT sessions, which read the retained messages and leave wills.
    Visitor,
    /// A publisher to `amq.topic`.
    Amqp,
    /// An idempotent producer.
    Kafka { topic: &'static str, transactional: bool },
}

/// A place where messages arrive, with its client. A run may have several clients for `Shared`, `Queue` and `ShareGroup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sink {
    /// A persistent MQTT session.
    Session { qos: u8 },
    /// A shared MQTT subscription.
    Shared,
    /// An AMQP queue.
    Queue(&'static str),
    /// A topic that is read by offset.
    Topic(&'static str),
    /// The share group of [`JOBS`].
    ShareGroup,
}

impl Source {
    /// Send at least once, and then until the faults are over.
    pub(crate) async fn run(self, client: Client) {
        match self {
            Self::Mqtt { qos } => mqtt_sessions::publish(client, qos).await,
            Self::Visitor => repeat(client, mqtt_visitor::visit).await,
            Self::Amqp => repeat(client, amqp_clients::publish).await,
            Self::Kafka { topic, transactional } => {
                repeat(client, async |client| producer::produce(client, topic, transactional).await).await;
            }
        }
    }
}

impl Sink {
    /// Receive until [`finish`] has seen all messages.
    pub(crate) async fn run(self, client: Client) {
        let over = Rc::clone(&client.stage.traffic.borrow().over);
        let receiving = async {
            match self {
                Self::Session { .. } | Self::Shared => mqtt_sessions::receive(client, self).await,
                Self::Queue(queue) => {
                    repeat(client, async |client| amqp_clients::consume(client, queue).await).await
                }
                Self::Topic(topic) => readers::read_topic(client, topic).await,
                Self::ShareGroup => readers::share(client).await,
            }
        };
        select(pin!(receiving), pin!(over.notified())).await;
    }
}

/// Run `work` until it succeeds after the last fault.
async fn repeat(mut client: Client, mut work: impl AsyncFnMut(&mut Client) -> Option<()>) {
    while work(&mut client).await.is_none() || !client.stage.is_healed() {
        client.pause(200).await;
    }
}

/// Send a last burst from each source, which follows any duplicates that the last restart has caused. Then wait for all messages.
pub(in crate::cluster) async fn finish(
    stage: &Rc<Stage>,
    plan: &Plan,
    brokers: &[Rc<Node>],
) -> Result<(), Broken> {
    let (clock, at_work) = (stage.world.clock(), AtWork::default());
    for (number, item) in &plan.items {
        let Item::Source(source) = item else { continue };
        let client = Client::new(stage, &format!("last-{number}"), plan.seed + *number as u64);
        client
            .effects
            .clone()
            .spawn(at_work.clone().during(format!("last-{number} as {source:?}"), source.run(client)));
    }
    at_work.ended(stage, brokers).await?;
    let deadline = clock.now() + DRAIN_TIME_MAX;
    loop {
        let checked =
            stage.traffic.borrow().check_complete().and_then(|()| stage.stores.borrow().check_empty());
        if checked.is_ok() || clock.now() > deadline {
            break checked?;
        }
        clock.sleep(Duration::from_millis(50)).await;
    }
    join_all(brokers.iter().map(|broker| logs::check_records(stage, broker))).await;
    logs::check_space(stage, plan).await?;
    stage.traffic.borrow().over.notify_all();
    clock.sleep(Duration::from_millis(stage.request_ms)).await;
    Ok(())
}
