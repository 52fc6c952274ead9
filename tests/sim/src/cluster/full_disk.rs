//! **Invariant**: while one broker's disk stays full, the others take writes and metadata changes, and replication leaves that disk's
//! reserve alone. The broker can restart meanwhile, and catches up by itself when it has space.
//!
//! Source: docs/operations/full-disk.md. It comes last in a run and has its own random numbers, so the earlier parts of a seed do not change.

use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use model::{NodeId, Offset, RecordBatchBuilder};
use net::protocol::ErrorCode;
use net::protocol::create_topics::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use net::protocol::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use runtime::sim::{Fault, FaultKind, OpKind};
use runtime::{Clock, Disk, DiskSpace, Effects};

use super::clients::Client;
use super::conductor::OFFICE;
use super::mutants::Mutant;
use super::nodes::Node;
use super::oracle::Broken;
use super::plan::{Plan, Workload};
use super::progress::AtWork;
use super::stage::Stage;
use super::{queues, replicas};

/// `millrace.disk.reserve.bytes` in all runs.
pub(super) const RESERVE_BYTES: u64 = 8 << 20;

/// One in this many runs on three or more brokers ends with a full disk.
const RUNS_PER_FULL_DISK: u8 = 4;

/// The full broker leads the first topic and follows in the second. Their names are unknown to the oracle.
const TOPICS: [&str; 2] = ["fills-leader", "fills-follower"];
const ROUNDS: usize = 6;
const BATCH_BYTES: usize = 128 << 10;

/// What the metadata log, checkpoints and batches in flight may take from the reserve.
const RESERVE_USED_MAX: u64 = 1 << 20;

/// How long one request may take, with its retries, and how long the broker may take to catch up.
const TIME_MAX: Duration = Duration::from_secs(30);

/// How long a broker takes to notice the free space of its disk.
const SPACE_CHECK: Duration = Duration::from_secs(2);

fn rng_of(seed: u64) -> Option<fastrand::Rng> {
    let mut rng = fastrand::Rng::with_seed(seed.rotate_left(40) ^ 0x6675_6c6c);
    (rng.u8(0..RUNS_PER_FULL_DISK) == 0).then_some(rng)
}

/// Whether this seed ends with a full disk on three or more brokers.
pub(super) fn is_drawn(seed: u64) -> bool {
    rng_of(seed).is_some()
}

/// Whether a planted bug has no effect without this scene.
pub(super) const fn is_needed_by(mutant: Mutant) -> bool {
    use broker::Mutant::{BlocksForOneFullDisk, ReplicatesIntoReserve, StaysWithoutMetadata};
    matches!(mutant, Mutant::Broker(BlocksForOneFullDisk | ReplicatesIntoReserve | StaysWithoutMetadata))
}

pub(super) async fn run(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>]) -> Result<(), Broken> {
    let Some(mut rng) = rng_of(plan.seed).filter(|_| brokers.len() >= 3) else { return Ok(()) };
    let mut order = brokers.to_vec();
    rng.shuffle(&mut order);
    if rng.bool() {
        order.sort_by_key(|broker| !broker.controls());
    }
    // Replication fills the disk, or another program takes half of the reserve, or all of it.
    let free_bytes = [RESERVE_BYTES + (256 << 10), RESERVE_BYTES / 2, 0][rng.usize(0..3)];
    let scene = Scene {
        client: Client::new(stage, OFFICE, plan.seed),
        brokers: order,
        free_bytes,
        restart_at: rng.usize(0..2 * ROUNDS),
        copies_on_write: free_bytes == 0 && rng.bool(),
        has_queues: plan.workload == Workload::Queues,
    };
    let (at_work, oracle_of) = (AtWork::default(), Rc::clone(stage));
    stage.world.node(OFFICE).spawn(at_work.clone().during("the clients of a full disk".into(), async move {
        if let Err(what) = scene.run().await {
            oracle_of.oracle.broke("full disk", what);
        }
    }));
    at_work.ended(stage, brokers).await?;
    replicas::check(stage, brokers).await
}

struct Scene {
    client: Client,
    /// The first one has the full disk.
    brokers: Vec<Rc<Node>>,
    free_bytes: u64,
    /// The round in which that broker restarts, if there is such a round.
    restart_at: usize,
    /// The file system needs space even to overwrite, so every write fails. No broker can start on it.
    copies_on_write: bool,
    has_queues: bool,
}

impl Scene {
    async fn run(mut self) -> Result<(), String> {
        let (stage, full) = (Rc::clone(&self.client.stage), Rc::clone(&self.brokers[0]));
        let (clock, disk) = (stage.world.clock(), stage.world.disk(&full.name));
        let [first, second, third] = [0, 1, 2].map(|at| self.brokers[at].id.0);
        self.create(TOPICS[0], &[first, second, third]).await?;
        self.create(TOPICS[1], &[second, third, first]).await?;
        stage.oracle.tell(|| format!("{} has {} free bytes", full.name, self.free_bytes));
        stage.disturb();
        let space = self.space().await;
        disk.set_capacity(Some(space.total - space.available + self.free_bytes));
        if self.copies_on_write {
            disk.inject(Fault::new(OpKind::Write, FaultKind::NoSpace));
        }
        clock.sleep(SPACE_CHECK).await;
        for round in 0..ROUNDS {
            if round == self.restart_at && !self.copies_on_write {
                if self.client.rng.bool() {
                    full.kill()
                } else {
                    full.stop()
                }
                stage.disturb();
            }
            self.take_turn(round).await?;
        }
        self.until("the broker with the full disk does not start", async |_| full.running().map(drop))
            .await?;
        let free = self.space().await.available;
        if free + RESERVE_USED_MAX < self.free_bytes.min(RESERVE_BYTES / 2) {
            return Err(format!("{} has only {free} of {} free bytes left", full.name, self.free_bytes));
        }
        disk.set_capacity(None);
        disk.clear_faults();
        let is_whole = || {
            let image = stage.rule.borrow().image();
            image.partitions_on(full.id).all(|(.., it)| it.isr.len() == it.replicas.len()).then_some(())
        };
        self.until("the broker does not catch up when it has space", async |_| is_whole()).await?;
        stage.heal();
        Ok(())
    }

    async fn take_turn(&mut self, round: usize) -> Result<(), String> {
        let [_, second, third] = [0, 1, 2].map(|at| self.brokers[at].id);
        if round % 3 == 1 {
            self.create(&format!("while-full-{round}"), &[second.0, third.0]).await?;
        }
        for topic in TOPICS {
            let what = format!("{topic} takes no records");
            self.until(&what, async |client| produce(client, second, topic).await).await?;
        }
        if self.has_queues {
            self.until("a queue takes no messages", async |client| queues::publish_one(client, third).await)
                .await?;
        }
        Ok(())
    }

    async fn create(&mut self, name: &str, replicas: &[i32]) -> Result<(), String> {
        let assignments = [CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.into() }];
        let topics = [CreatableTopic {
            name,
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments[..].into(),
            ..CreatableTopic::default()
        }];
        let request =
            CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 3_000, validate_only: false };
        let address = address_of(&self.client, self.brokers[1].id);
        self.until("no topic can be created", async |client| {
            let code = client.call(address, 7, &request).await?.topics.first()?.error_code;
            (code == 0 || code == ErrorCode::TopicAlreadyExists.code()).then_some(())
        })
        .await
    }

    /// Repeat `attempt` until it succeeds.
    async fn until(
        &mut self,
        what: &str,
        attempt: impl AsyncFn(&mut Client) -> Option<()>,
    ) -> Result<(), String> {
        let clock = self.client.stage.world.clock();
        let attempts = pin!(async {
            while attempt(&mut self.client).await.is_none() {
                self.client.pause(200).await;
            }
        });
        clock
            .finish_by(clock.now() + TIME_MAX, attempts)
            .await
            .ok_or_else(|| format!("{what} for {TIME_MAX:?}"))
    }

    async fn space(&self) -> DiskSpace {
        let effects = self.client.stage.world.node(&self.brokers[0].name);
        effects.disk().space(Path::new("/")).await.expect("the disk has no faults")
    }
}

fn address_of(client: &Client, broker: NodeId) -> std::net::SocketAddr {
    client.stage.brokers[usize::try_from(broker.0 - 1).expect("broker ids start at 1")]
}

/// Write one batch with `acks=all` to the leader, or to broker `via` while there is none.
async fn produce(client: &mut Client, via: NodeId, topic: &str) -> Option<()> {
    let leader = client.stage.rule.borrow().image().topic(topic)?.partitions[0].leader;
    let address = address_of(client, if leader.0 > 0 { leader } else { via });
    let now_ms = client.effects.clock().unix_ms();
    let batch = RecordBatchBuilder::new(Offset(0)).record(now_ms, None, Some(&vec![7; BATCH_BYTES])).build();
    let data = [PartitionProduceData { index: 0, records: Some(&batch) }];
    let topics = [TopicProduceData { name: topic, partition_data: data[..].into(), ..Default::default() }];
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 3_000, topic_data: topics[..].into() };
    let response = client.call(address, 9, &request).await?;
    (response.responses.first()?.partition_responses.first()?.error_code == 0).then_some(())
}
