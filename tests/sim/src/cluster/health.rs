//! **Invariant**: if a client's valid request cannot succeed for 30 s, `millrace cluster` reports a problem through every broker that
//! responds. A calm, healed cluster reports none.
//!
//! Source: docs/reference/problems.md. Random faults are shorter than 30 s, so some runs end with a long outage. That comes last and has
//! its own random numbers, and health is not read before, so the earlier parts of a seed do not change.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker::node::simulated;
use futures_util::future::join_all;
use model::{NodeId, Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use runtime::sync::oneshot;
use runtime::{Clock, Disk, Effects, Monotonic};

use super::clients::Client;
use super::conductor::OFFICE;
use super::full_disk::RESERVE_BYTES;
use super::nodes::Node;
use super::oracle::Broken;
use super::plan::{Plan, Workload};
use super::progress::AtWork;
use super::queues;
use super::stage::{Stage, within};

/// How long a request may fail while health reports nothing.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// An outage lasts a little longer, because a request may have succeeded just after it began.
const OUTAGE: Duration = Duration::from_secs(34);
/// A broker that has not reported by then counts as one that does not respond.
const REPORT_TIME_MAX: Duration = Duration::from_secs(5);
/// How long problems may outlast the clients of a healed cluster.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(30);
/// On a single broker. A cluster has half as many outages, because each costs far more.
const RUNS_PER_OUTAGE: u8 = 16;

#[derive(Debug, Clone, Copy)]
enum Outage {
    StalledDisk,
    AllDisksStalled,
    AllDisksFull,
    BrokerDown,
    MajorityDown,
    /// A broker and the others do not reach each other.
    CutOff,
    /// The others do not hear a broker, which hears them.
    Mute,
    /// Two brokers do not reach each other.
    Apart,
}

/// The first two are possible with a single broker.
const OUTAGES: [Outage; 8] = [
    Outage::AllDisksStalled,
    Outage::AllDisksFull,
    Outage::StalledDisk,
    Outage::BrokerDown,
    Outage::MajorityDown,
    Outage::CutOff,
    Outage::Mute,
    Outage::Apart,
];

/// A request that a client repeats.
#[derive(Debug, Clone)]
enum Probe {
    /// Write to a topic with these replicas.
    Produce(String, Vec<i32>),
    /// Declare a queue and publish to it, through this broker.
    Publish(NodeId),
}

/// Check the end of a run, when the clients have finished.
pub(super) async fn run(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    let mut rng = fastrand::Rng::with_seed(plan.seed.rotate_left(24) ^ 0x6865_616c);
    require_healthy(stage, brokers).await?;
    let runs_per_outage = if brokers.len() == 1 { RUNS_PER_OUTAGE } else { 2 * RUNS_PER_OUTAGE };
    if rng.u8(0..runs_per_outage) > 0 {
        return Ok(());
    }
    let outage = OUTAGES[rng.usize(0..if brokers.len() == 1 { 2 } else { OUTAGES.len() })];
    let mut order = brokers.to_vec();
    rng.shuffle(&mut order);
    let ids = Vec::from_iter(order.iter().map(|broker| broker.id.0));
    let mut probes = vec![Probe::Produce("probe-single".into(), vec![ids[0]])];
    probes.extend(
        (ids.len() > 1).then(|| Probe::Produce("probe-copied".into(), ids[..ids.len().min(3)].to_vec())),
    );
    probes.extend(
        (plan.workload != Workload::Kafka).then(|| Probe::Publish(order[rng.usize(0..ids.len())].id)),
    );

    let (clock, at_work, is_over) = (stage.world.clock(), AtWork::default(), Rc::new(Cell::new(false)));
    let successes = Vec::from_iter(probes.iter().map(|_| Rc::new(Cell::new(None))));
    let starting = AtWork::default();
    for (probe, success) in probes.iter().zip(&successes) {
        let (client, office) = (Client::new(stage, OFFICE, rng.u64(..)), stage.world.node(OFFICE));
        let repeating = probe.clone().repeat(client, Rc::clone(success), Rc::clone(&is_over));
        office.spawn(at_work.clone().during(format!("{probe:?}"), repeating));
        let (success, clock) = (Rc::clone(success), clock.clone());
        office.spawn(starting.clone().during(format!("the first {probe:?}"), async move {
            while success.get().is_none() {
                clock.sleep(Duration::from_millis(50)).await;
            }
        }));
    }
    starting.ended(stage, brokers).await?;

    stage.oracle.tell(|| format!("{outage:?} for {OUTAGE:?}, of brokers {ids:?} in this order"));
    outage.begin(stage, &order).await;
    clock.sleep(OUTAGE - Duration::from_secs(1)).await;
    let is_stuck = |success: &Cell<Option<Monotonic>>| {
        success.get().is_some_and(|at| clock.now().since(at) >= SILENCE_MAX)
    };
    if let Some((probe, _)) = probes.iter().zip(&successes).find(|(_, success)| is_stuck(success)) {
        require_problem(stage, brokers, &format!("{probe:?} during {outage:?}")).await?;
    }
    stage.world.heal();
    for broker in brokers {
        stage.world.disk(&broker.name).set_capacity(None);
        broker.is_held_down.set(false);
    }
    stage.heal();
    is_over.set(true);
    at_work.ended(stage, brokers).await?;
    require_healthy(stage, brokers).await
}

impl Outage {
    async fn begin(self, stage: &Stage, order: &[Rc<Node>]) {
        let (world, first) = (&stage.world, &order[0].name);
        let affected = match self {
            Self::AllDisksStalled | Self::AllDisksFull => order,
            Self::MajorityDown => &order[..order.len() - 1],
            Self::StalledDisk | Self::BrokerDown => &order[..1],
            Self::CutOff | Self::Mute => &order[1..],
            Self::Apart => &order[1..2],
        };
        for broker in affected {
            match self {
                Self::StalledDisk | Self::AllDisksStalled => world.disk(&broker.name).stall(OUTAGE),
                Self::AllDisksFull => {
                    let space = world.node(&broker.name).disk().space(Path::new("/")).await;
                    let space = space.expect("the disk has no faults");
                    world
                        .disk(&broker.name)
                        .set_capacity(Some(space.total - space.available + RESERVE_BYTES / 2));
                }
                Self::BrokerDown | Self::MajorityDown => {
                    broker.is_held_down.set(true);
                    broker.kill();
                }
                Self::Mute => world.partition(first, &broker.name),
                Self::CutOff | Self::Apart => {
                    world.partition(first, &broker.name);
                    world.partition(&broker.name, first);
                }
            }
        }
        stage.disturb();
    }
}

impl Probe {
    /// Try every second, and note the time of each success. The last attempt is one that succeeds after the outage.
    async fn repeat(self, mut client: Client, success: Rc<Cell<Option<Monotonic>>>, is_over: Rc<Cell<bool>>) {
        let clock = client.stage.world.clock();
        if let Self::Produce(topic, replicas) = &self {
            while create(&mut client, topic, replicas).await.is_none() {
                client.pause(200).await;
            }
        }
        // The broker that took the last batch, or the next one to try.
        let mut via = 0;
        loop {
            let is_last = is_over.get();
            let outcome = match &self {
                Self::Produce(topic, _) => produce(&mut client, via, topic).await,
                Self::Publish(broker) => queues::publish_one(&client, *broker).await,
            };
            match outcome {
                Some(()) if is_last => return,
                Some(()) => success.set(Some(clock.now())),
                None => via = (via + 1) % client.stage.brokers.len(),
            }
            client.pause(1_000).await;
        }
    }
}

async fn create(client: &mut Client, name: &str, replicas: &[i32]) -> Option<()> {
    let assignments = [CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.into() }];
    let topics = [CreatableTopic {
        name,
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments[..].into(),
        ..CreatableTopic::default()
    }];
    let request = CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 3_000, validate_only: false };
    let broker = client.any_broker();
    let code = client.call(broker, 7, &request).await?.topics.first()?.error_code;
    (code == 0 || code == ErrorCode::TopicAlreadyExists.code()).then_some(())
}

async fn produce(client: &mut Client, via: usize, topic: &str) -> Option<()> {
    let batch = RecordBatchBuilder::new(Offset(0))
        .record(client.effects.clock().unix_ms(), None, Some(b"probe"))
        .build();
    let data = [PartitionProduceData { index: 0, records: Some(&batch) }];
    let topics = [TopicProduceData { name: topic, partition_data: data[..].into(), ..Default::default() }];
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topic_data: topics[..].into() };
    let response = client.call(client.stage.brokers[via], 9, &request).await?;
    (response.responses.first()?.partition_responses.first()?.error_code == 0).then_some(())
}

/// The problems that a broker reports, unless it does not respond. Lost messages are reported for an hour, so they are left out.
async fn report(stage: &Stage, broker: &Node) -> Option<Vec<String>> {
    let (shard, (sender, answer)) = (Rc::clone(&broker.running()?.services), oneshot::channel());
    simulated::watch_health(&shard);
    shard.effects.clone().spawn(async move { drop(sender.send(simulated::problems(&shard).await)) });
    let problems = within(&stage.world.node(OFFICE), REPORT_TIME_MAX, answer).await?.ok()?;
    Some(problems.into_iter().filter(|(code, _)| code != "messages_lost").map(|(_, text)| text).collect())
}

/// Fail if a broker reports no problem although `request` has not succeeded for [`SILENCE_MAX`].
pub(super) async fn require_problem(
    stage: &Stage,
    brokers: &[Rc<Node>],
    request: &str,
) -> Result<(), Broken> {
    let reports = join_all(brokers.iter().map(|broker| report(stage, broker))).await;
    stage.oracle.tell(|| format!("{request} is stuck; health reports {reports:?}"));
    match brokers.iter().zip(reports).find(|(_, problems)| problems.as_ref().is_some_and(Vec::is_empty)) {
        Some((broker, _)) => {
            let what = format!(
                "{request} has not succeeded for {SILENCE_MAX:?}, but {} reports no problem",
                broker.name
            );
            Err(Broken { invariant: "health", what })
        }
        None => Ok(()),
    }
}

async fn require_healthy(stage: &Stage, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    let clock = stage.world.clock();
    let deadline = clock.now() + RECOVERY_TIME_MAX;
    // What is missing is reported from the second round on.
    brokers
        .iter()
        .filter_map(|broker| broker.running())
        .for_each(|shard| simulated::watch_health(&shard.services));
    loop {
        clock.sleep(Duration::from_millis(1_100)).await;
        let reports = join_all(brokers.iter().map(|broker| report(stage, broker))).await;
        if reports.iter().all(|problems| problems.as_ref().is_some_and(Vec::is_empty)) {
            return Ok(());
        }
        if clock.now() >= deadline {
            return Err(Broken {
                invariant: "health",
                what: format!("a healed cluster reports {reports:?}"),
            });
        }
    }
}
