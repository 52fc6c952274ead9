//! Proves that `partitions::append` and `partitions::read` work from every shard of every broker: through kills, power cuts and
//! broken links, a committed batch is in the log once, at its offset and in order, and readers see what the log ends up with.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::partitions::{AppendFailure, Appender, ReadFrom, append, read};
use broker::shard::services::ShardServices;
use broker::{Mutant, plant};
use model::{ErrorCode, Offset, PartitionId, RecordBatchBuilder};
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use replication::lane::PartitionKey;
use runtime::sim::{SimEffects, SimWorld};
use runtime::{Clock, Effects, Monotonic};

use crate::harness::{Broker, Client, in_world};

/// `ANY_NODE_SEEDS=0..1000` runs others.
const SEEDS: Range<u64> = 0..2;
const NAMES: [&str; 3] = ["one", "two", "three"];
const SHARDS: usize = 2;
const FAULTS: usize = 10;

type Shard = Rc<ShardServices<SimEffects>>;

/// What writers and readers have seen. Values are `writer.number`.
#[derive(Default)]
struct History {
    writers: usize,
    committed: Vec<(i64, String)>,
    refused: Vec<String>,
    read: Vec<(i64, String)>,
    /// Each writer and reader ends after its next call.
    is_over: bool,
}

struct Cluster {
    world: SimWorld,
    running: BTreeMap<&'static str, Broker>,
    key: PartitionKey,
}

impl Cluster {
    async fn start(world: &SimWorld, settings: &[(&str, &str)]) -> Self {
        Self::start_with(world, &[], settings).await
    }

    async fn start_with(world: &SimWorld, of_brokers: &[(&str, &str)], settings: &[(&str, &str)]) -> Self {
        let first = Broker::start(world.node(NAMES[0]), SHARDS, of_brokers).await;
        let (address, shard) = (first.address, Rc::clone(&first.shard));
        let mut running = BTreeMap::from([(NAMES[0], first)]);
        for name in &NAMES[1..] {
            running.insert(name, Broker::join_with(world.node(name), SHARDS, of_brokers, address).await);
        }
        world.clock().sleep(Duration::from_secs(3)).await;
        let configs: Vec<_> =
            settings.iter().map(|(name, value)| CreatableTopicConfig { name, value: Some(value) }).collect();
        let topics = [CreatableTopic {
            name: "t",
            num_partitions: 1,
            replication_factor: 3,
            configs: (&configs[..]).into(),
            ..CreatableTopic::default()
        }];
        let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
        let mut client = Client::connect(&world.node("client"), address).await;
        assert_eq!(client.call(7, &request).await.unwrap().topics[0].error_code, 0);
        let key = PartitionKey { topic: shard.image().topic("t").unwrap().id, partition: PartitionId(0) };
        Self { world: world.clone(), running, key }
    }

    /// Start a writer and a reader on each shard of a broker.
    async fn load(&self, name: &str, history: &Arc<Mutex<History>>) {
        let (key, history) = (self.key, Arc::clone(history));
        let start = move |shard: Shard| async move {
            shard.effects.spawn(write_on(Rc::clone(&shard), key, Arc::clone(&history)));
            shard.effects.spawn(read_on(Rc::clone(&shard), key, history));
        };
        self.running[name].shard.call_all(start).await;
    }

    async fn restart_all(&mut self, history: &Arc<Mutex<History>>) {
        self.world.heal();
        for name in NAMES {
            if !self.running.contains_key(name) {
                self.running.insert(name, Broker::start(self.world.node(name), SHARDS, &[]).await);
                self.load(name, history).await;
            }
        }
    }

    fn fault(&mut self, random: &mut fastrand::Rng) {
        let (name, other) = (NAMES[random.usize(..3)], NAMES[random.usize(..3)]);
        match random.usize(..4) {
            0 => {
                self.running.remove(name);
                self.world.kill(name);
            }
            1 => {
                self.running.remove(name);
                self.world.crash(name);
            }
            // One direction only: requests arrive, and their responses do not.
            2 => self.world.partition(name, other),
            _ => NAMES.iter().for_each(|other| self.world.partition(name, other)),
        }
    }
}

fn after(shard: &Shard, ms: u64) -> Monotonic {
    shard.effects.clock().now() + Duration::from_millis(ms)
}

fn batch(shard: &Shard, value: &str) -> RecordBatchBuilder {
    RecordBatchBuilder::new(Offset::ZERO).record(
        shard.effects.clock().unix_ms(),
        None,
        Some(value.as_bytes()),
    )
}

async fn values_from(
    shard: &Shard,
    key: PartitionKey,
    from: i64,
    ms: u64,
) -> Result<Vec<(i64, String)>, ErrorCode> {
    let wanted = ReadFrom { key, offset: Offset(from), max_bytes: 1 << 20, committed_only: false };
    let found = read(shard, wanted, after(shard, ms)).await?;
    let offsets = model::batches(&found.batches).map(|batch| batch.unwrap().base_offset().0);
    Ok(offsets.zip(crate::replicated::values(&found.batches)).collect())
}

async fn write_on(shard: Shard, key: PartitionKey, history: Arc<Mutex<History>>) {
    let writer = {
        let mut history = history.lock().unwrap();
        history.writers += 1;
        history.writers
    };
    let mut appender = Appender::new(key);
    for number in 0.. {
        // Some deadlines pass while the batch is on its way.
        let ms = if shard.effects.random().is_multiple_of(5) { 1 } else { 20_000 };
        let value = format!("{writer}.{number}");
        let outcome = append(&shard, &mut appender, batch(&shard, &value), after(&shard, ms)).await;
        {
            let mut history = history.lock().unwrap();
            match outcome {
                Ok(offset) => history.committed.push((offset.0, value)),
                Err(AppendFailure { may_be_stored: false, .. }) => history.refused.push(value),
                Err(_) => {}
            }
            if history.is_over {
                return;
            }
        }
        shard.effects.clock().sleep(Duration::from_millis(shard.effects.random() % 1_000)).await;
    }
}

async fn read_on(shard: Shard, key: PartitionKey, history: Arc<Mutex<History>>) {
    let mut next = 0;
    while !history.lock().unwrap().is_over {
        match values_from(&shard, key, next, 5_000).await {
            Ok(values) => {
                next = values.last().map_or(next, |(offset, _)| offset + 1);
                history.lock().unwrap().read.extend(values);
            }
            Err(code) => assert!(code.is_retriable(), "a read from {next} failed with {code}"),
        }
        shard.effects.clock().sleep(Duration::from_millis(500)).await;
    }
}

/// Run one seed; returns the first broken rule.
fn run(seed: u64) -> Result<(), String> {
    in_world(0xa0_0000 + seed, async |world| {
        let (mut cluster, mut random) = (Cluster::start(&world, &[]).await, fastrand::Rng::with_seed(seed));
        let history = Arc::new(Mutex::new(History::default()));
        for name in NAMES {
            cluster.load(name, &history).await;
        }
        for _ in 0..FAULTS {
            world.clock().sleep(Duration::from_millis(random.u64(500..2_000))).await;
            cluster.fault(&mut random);
            world.clock().sleep(Duration::from_millis(random.u64(..4_000))).await;
            cluster.restart_all(&history).await;
        }
        world.clock().sleep(Duration::from_secs(10)).await;
        let before_last = history.lock().unwrap().committed.len();
        history.lock().unwrap().is_over = true;
        world.clock().sleep(Duration::from_secs(2)).await;
        let (shard, mut log) = (&cluster.running[NAMES[0]].shard, Vec::new());
        loop {
            // The deadline allows a retry: the connection to the leader may date from before its crash.
            let more = values_from(shard, cluster.key, log.len().try_into().unwrap(), 5_000).await.unwrap();
            if more.is_empty() {
                let history = history.lock().unwrap();
                assert!(history.committed.len() > before_last, "appends go on after the faults");
                return judge(&history, &log);
            }
            log.extend(more);
        }
    })
}

fn judge(history: &History, log: &[(i64, String)]) -> Result<(), String> {
    assert!(history.committed.len() > 50 && history.read.len() > 50, "hardly anything happened");
    let by_offset: BTreeMap<_, _> = log.iter().cloned().collect();
    for (offset, value) in history.committed.iter().chain(&history.read) {
        if by_offset.get(offset) != Some(value) {
            return Err(format!(
                "{value} was committed at {offset}, where the log has {:?}",
                by_offset.get(offset)
            ));
        }
    }
    let mut last = BTreeMap::new();
    for (offset, value) in log {
        let (writer, number) = value.split_once('.').unwrap();
        let number: u64 = number.parse().unwrap();
        if last.insert(writer, number).is_some_and(|last| last >= number) {
            return Err(format!("{value} at {offset} is a duplicate or out of order"));
        }
    }
    match log.iter().find(|(_, value)| history.refused.contains(value)) {
        Some((offset, value)) => Err(format!("{value} was refused, and is at {offset}")),
        None => Ok(()),
    }
}

#[test]
fn every_batch_is_stored_once_and_in_order() {
    let seeds = std::env::var("ANY_NODE_SEEDS").ok().map_or(SEEDS, |seeds| {
        let (from, to) = seeds.split_once("..").unwrap();
        from.parse().unwrap()..to.parse().unwrap()
    });
    for seed in seeds {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_caught() {
    for (mutant, symptom) in
        [(Mutant::RestampsRetry, "duplicate"), (Mutant::ReusesAbandonedStamp, "was committed at")]
    {
        plant(Some(mutant));
        let broken = (0..20).find_map(|seed| run(seed).err());
        plant(None);
        assert!(broken.as_ref().is_some_and(|rule| rule.contains(symptom)), "{mutant:?}: {broken:?}");
    }
}

#[test]
fn every_shard_gets_the_topics_rules_and_waits_for_records() {
    in_world(1, async |world| {
        let cluster = Cluster::start(&world, &[("max.message.bytes", "1000")]).await;
        let (key, mut end) = (cluster.key, 0);
        for (broker, index) in
            cluster.running.values().flat_map(|broker| (0..SHARDS).map(move |at| (broker, at)))
        {
            let check = move |shard: Shard| async move {
                let (mut appender, deadline) = (Appender::new(key), after(&shard, 10_000));
                let refused =
                    append(&shard, &mut appender, batch(&shard, &"x".repeat(2_000)), deadline).await;
                let refused = refused.unwrap_err();
                assert_eq!((refused.code, refused.may_be_stored), (ErrorCode::MessageTooLarge, false));
                assert_eq!(values_from(&shard, key, end + 1, 10_000).await, Err(ErrorCode::OffsetOutOfRange));
                assert_eq!(values_from(&shard, key, end, 100).await, Ok(Vec::new()));
                let late = async {
                    shard.effects.clock().sleep(Duration::from_secs(2)).await;
                    append(&shard, &mut appender, batch(&shard, "late"), deadline).await
                };
                let both = Box::pin(futures_util::future::join(values_from(&shard, key, end, 10_000), late));
                assert_eq!(both.await, (Ok(vec![(end, "late".to_owned())]), Ok(Offset(end))));
                assert!(after(&shard, 7_000) < deadline, "the append wakes the read");
            };
            broker.shard.call(index, check).await;
            end += 1;
        }
    });
}

#[test]
fn the_limit_on_requests_of_clients_does_not_apply_between_brokers() {
    in_world(2, async |world| {
        let cluster = Cluster::start_with(&world, &[("socket.request.max.bytes", "200000")], &[]).await;
        for (offset, broker) in (0..).zip(cluster.running.values()) {
            let (shard, value) = (&broker.shard, "x".repeat(200_000));
            let (mut appender, deadline) = (Appender::new(cluster.key), after(shard, 10_000));
            assert_eq!(
                append(shard, &mut appender, batch(shard, &value), deadline).await,
                Ok(Offset(offset))
            );
        }
    });
}
