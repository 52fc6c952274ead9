//! What happens in a run: drawn from its seed as a list of items, each of which can be left out.

use std::collections::BTreeMap;
use std::fmt;

use model::Compression;
use runtime::sim::OpKind;

use super::clients::{
    AdminStep, ConsumerPlan, FetchStyle, LEDGER, MemberPlan, ModernPlan, ProducerPlan, RestarterPlan,
    TRANSACTIONAL_IDS, TransactorPlan,
};
use super::faults::Trouble;
use super::nodes::{DATA_DIR, MEMORY_KEY};
use super::oracle::Promise;
use super::queues::{Drill, Limits, Role, bridges};
use super::several::{Aim, Several};
use super::{group_scenes, scenes};

/// A topic that is never deleted, and whose records are never lost.
pub(crate) const LASTING: &str = "orders";
/// A topic that is deleted and made again.
pub(crate) const RECREATED: &str = "sessions";
/// A topic whose old segments are removed.
pub(crate) const EXPIRING: &str = "clicks";
/// A topic whose durability changes, so that a power cut may take records.
pub(crate) const VOLATILE: &str = "metrics";
/// A topic that is compacted. Every key is written once, so that all records have to stay.
pub(crate) const COMPACTED: &str = "profiles";
/// All topics, with their partitions at first.
pub(crate) const TOPICS: [(&str, i32); 5] =
    [(LASTING, 3), (RECREATED, 2), (EXPIRING, 2), (VOLATILE, 1), (COMPACTED, 2)];

/// The groups that members join, all to read [`LASTING`].
pub(crate) const GROUPS: [&str; 2] = ["billing", "search"];

/// Half of the producers pack nothing.
const CODECS: [Compression; 8] = [
    Compression::None,
    Compression::None,
    Compression::None,
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// Which clients a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Producers, consumers, groups, transactions and an administrator.
    Kafka,
    /// AMQP publishers and consumers.
    Queues,
    /// MQTT clients, schedule topics, share groups with headers, and messages that cross between protocols.
    Bridges,
}

/// A run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// What it was drawn from.
    pub seed: u64,
    /// What the simulated world draws from: when what happens, in detail.
    pub world_seed: u64,
    /// How many brokers there are.
    pub brokers: usize,
    /// Its clients.
    pub workload: Workload,
    /// How many replicas each topic has, -1 for as many as the broker likes.
    pub(crate) replicas: BTreeMap<&'static str, i16>,
    pub(crate) settings: BTreeMap<String, String>,
    /// `None` leaves the queue stores their default limits.
    pub(crate) store_limits: Option<Limits>,
    /// The longest that the disk takes for an operation, unless something is wrong with it.
    pub(crate) disk_us_max: u64,
    /// How much longer one operation in fifty takes.
    pub(crate) disk_hiccup_ms: u64,
    /// The longest that a packet is on its way.
    pub(crate) net_us_max: u64,
    /// For how long there are faults.
    pub trouble_ms: u64,
    /// It sets up on fast disks and a fast network, and waits no longer than its faults need.
    pub(crate) is_short: bool,
    /// By their numbers.
    pub(crate) items: BTreeMap<usize, Item>,
}

/// A part of a run that does without the others.
#[derive(Debug, Clone)]
pub(crate) enum Item {
    Producer(ProducerPlan),
    Consumer(ConsumerPlan),
    Member(MemberPlan),
    ModernMember(ModernPlan),
    ShareMember(ModernPlan),
    Restarter(RestarterPlan),
    Transactor(TransactorPlan),
    Amqp(Role),
    Source(bridges::Source),
    Sink(bridges::Sink),
    Drill(Drill),
    Admin {
        at_ms: u64,
        step: AdminStep,
    },
    Trouble {
        at_ms: u64,
        aim: Aim,
        what: Trouble,
    },
    /// How a broker ends when clients are done, before everything is read once more.
    Ending {
        aim: Aim,
        what: Trouble,
    },
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} broker(s), {} ms of trouble", self.brokers, self.trouble_ms)?;
        if self.brokers > 1 {
            writeln!(f, "     replicas: {:?}", self.replicas)?;
        }
        let (disk, hiccup, net) = (self.disk_us_max, self.disk_hiccup_ms, self.net_us_max);
        writeln!(f, "     disk up to {disk} µs, now and then {hiccup} ms more, network up to {net} µs")?;
        for (key, value) in &self.settings {
            writeln!(f, "     {key}={value}")?;
        }
        if let Some(limits) = &self.store_limits {
            writeln!(f, "     {limits:?}")?;
        }
        self.items.iter().try_for_each(|(number, item)| writeln!(f, "{number:>4} {item:?}"))
    }
}

impl Plan {
    /// The run of a seed with so many brokers.
    #[must_use]
    pub fn of_seed(seed: u64, brokers: usize) -> Self {
        let mut several = Several::new(seed, brokers);
        let mut rng = fastrand::Rng::with_seed(seed);
        let trouble_ms = rng.u64(500..8_000);
        let mut draft = Draft { trouble_ms, settings: settings(&mut rng), ..Draft::default() };
        draft.clients.extend((0..rng.usize(2..9)).map(|_| client(&mut rng)));
        let chosen: Vec<ConsumerPlan> =
            draft.clients.iter().filter_map(consumer_of).filter(|_| rng.bool()).collect();
        draft.clients.extend(chosen.into_iter().flat_map(tails).map(Item::Consumer));
        draft.steps.extend((0..rng.usize(0..14)).map(|_| (rng.u64(0..trouble_ms), admin_step(&mut rng))));
        add_transactions(&mut draft, seed);
        // In one run of five nothing goes wrong.
        if rng.u8(0..5) > 0 {
            (0..rng.usize(1..4)).for_each(|_| scenes::add_one(&mut draft, &mut rng));
            add_troubles(&mut draft, &mut rng);
            several.add_troubles(&mut draft);
        }
        several.add_switches(&mut draft);
        add_moves(&mut draft, seed);
        add_pins(&mut draft, seed);
        group_scenes::add(&mut draft, seed, brokers);
        let trouble_ms = draft.trouble_ms;
        let settings = std::mem::take(&mut draft.settings);
        let mut items = draft.into_items(&mut several);
        if rng.bool() {
            let down_ms = rng.u64(1..1_000);
            let endings = [Trouble::PowerCut { down_ms }, Trouble::Kill { down_ms }, Trouble::Stop];
            let what = endings[rng.usize(0..3)].clone();
            items.push(Item::Ending { aim: several.aim(&what), what });
        }
        Self {
            seed,
            world_seed: seed,
            brokers,
            workload: Workload::Kafka,
            replicas: several.replicas(),
            settings: settings.into_iter().chain(snapshot_settings(seed)).chain(several.settings()).collect(),
            store_limits: None,
            is_short: false,
            disk_us_max: [400, 400, 4_000, 20_000][rng.usize(0..4)],
            disk_hiccup_ms: [0, 0, 50, 300][rng.usize(0..4)],
            net_us_max: [300, 300, 5_000, 100_000][rng.usize(0..4)],
            trouble_ms,
            items: items.into_iter().enumerate().collect(),
        }
    }

    /// The same run with these items only.
    #[must_use]
    pub fn with_only(mut self, kept: &[usize]) -> Self {
        self.items.retain(|number, _| kept.contains(number));
        self
    }

    /// Whether all disks do what they are told to, if slowly.
    pub(crate) fn has_good_disks(&self) -> bool {
        !self.items.values().any(|item| matches!(item, Item::Trouble { what, .. } if what.harms_disk()))
    }

    /// Whether there are any faults.
    pub(crate) fn has_troubles(&self) -> bool {
        self.items.values().any(|item| matches!(item, Item::Trouble { .. }))
    }

    /// Whether no fault of the plan harms or wipes a disk.
    pub(crate) fn keeps_copies(&self) -> bool {
        let is_wipe = |item: &Item| matches!(item, Item::Trouble { what: Trouble::Wipe, .. });
        self.has_good_disks() && !self.items.values().any(is_wipe)
    }

    /// Whether a log is damaged.
    pub(crate) fn has_rot(&self) -> bool {
        let is_rot = |item: &Item| matches!(item, Item::Trouble { what: Trouble::Rot { .. }, .. });
        self.items.values().any(is_rot)
    }

    /// The numbers of its items.
    #[must_use]
    pub fn item_numbers(&self) -> Vec<usize> {
        self.items.keys().copied().collect()
    }
}

/// What a run is put together from.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) trouble_ms: u64,
    pub(super) settings: BTreeMap<String, String>,
    /// They have the first numbers.
    pub(super) clients: Vec<Item>,
    /// What the administrator does, and from when on.
    pub(super) steps: Vec<(u64, AdminStep)>,
    /// What goes wrong, and when.
    pub(super) troubles: Vec<(u64, Trouble)>,
}

impl Draft {
    fn into_items(mut self, several: &mut Several) -> Vec<Item> {
        self.steps.sort_by_key(|(at_ms, _)| *at_ms);
        let steps = self.steps.into_iter().map(|(at_ms, step)| Item::Admin { at_ms, step });
        let troubles = self.troubles.into_iter().map(|(at_ms, what)| Item::Trouble {
            at_ms,
            aim: several.aim(&what),
            what,
        });
        self.clients.into_iter().chain(steps).chain(troubles).collect()
    }
}

fn settings(rng: &mut fastrand::Rng) -> BTreeMap<String, String> {
    let mut pick =
        |key: &str, values: &[&str]| (key.to_owned(), values[rng.usize(0..values.len())].to_owned());
    BTreeMap::from([
        pick(MEMORY_KEY, &["16777216", "33554432", "67108864"]),
        pick("millrace.journal.bytes.per.shard", &["0", "65536", "262144", "1048576"]),
        pick("millrace.checkpoint.ms", &["100", "500", "3000"]),
        pick("millrace.fetch.sealed", &["direct", "sendfile"]),
        pick("millrace.produce.validation", &["records", "header"]),
        pick("millrace.disk.reserve.bytes", &[&super::full_disk::RESERVE_BYTES.to_string()]),
        pick("socket.request.max.bytes", &["4194304"]),
        pick("log.segment.delete.delay.ms", &["0", "100"]),
        pick("log.retention.check.interval.ms", &["50", "500"]),
        pick("log.roll.ms", &["50", "300", "2000", "604800000"]),
        pick("log.cleaner.backoff.ms", &["100", "15000"]),
        pick("group.min.session.timeout.ms", &["1000"]),
        pick("group.initial.rebalance.delay.ms", &["0", "200"]),
        pick("offsets.topic.num.partitions", &["1", "3"]),
        pick("auto.create.topics.enable", &["false"]),
    ])
}

/// Drawn apart, so that the other parts of a seed's run stay as they were.
fn snapshot_settings(seed: u64) -> BTreeMap<String, String> {
    let mut rng = fastrand::Rng::with_seed(!seed);
    let mut pick =
        |key: &str, values: &[&str]| (key.to_owned(), values[rng.usize(0..values.len())].to_owned());
    BTreeMap::from([
        pick("metadata.log.max.record.bytes.between.snapshots", &["1", "1", "1000", "20971520"]),
        pick("metadata.log.max.snapshot.interval.ms", &["0", "1", "1000", "3600000"]),
        pick("metadata.max.retention.bytes", &["0", "1000000"]),
        pick("millrace.start.eager.partitions.max", &["0", "1000"]),
        pick("millrace.stop.checkpoints.max", &["0", "1000"]),
        // With the last value, the shards change to journals of their own.
        pick("millrace.disk.operations.per.second", &["-1", "-1", "8000", "1000000"]),
    ])
}

/// Drawn apart, too.
fn add_transactions(draft: &mut Draft, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed.rotate_left(16));
    draft.settings.insert("transaction.state.log.num.partitions".into(), rng.u8(1..4).to_string());
    draft.clients.extend((0..rng.u8(1..5)).map(|_| {
        Item::Transactor(TransactorPlan {
            id: TRANSACTIONAL_IDS[rng.usize(0..3)],
            bumps: rng.bool(),
            timeout_ms: [300, 2_000, 10_000][rng.usize(0..3)],
            pause_ms: [20, 200][rng.usize(0..2)],
        })
    }));
    if rng.bool() {
        draft.steps.push((0, AdminStep::Set(LEDGER, "cleanup.policy", "compact")));
    }
}

/// In some runs without bad disks brokers have two log directories, between which replicas move.
fn add_moves(draft: &mut Draft, seed: u64) {
    let (mut rng, dirs) = (fastrand::Rng::with_seed(seed.rotate_left(48)), [DATA_DIR, "/second"]);
    if rng.bool() || draft.troubles.iter().any(|(_, it)| it.harms_disk() || *it == Trouble::Wipe) {
        return;
    }
    draft.settings.insert("log.dirs".into(), dirs.join(","));
    for _ in 0..rng.u8(4..20) {
        let topic =
            [LASTING, RECREATED, EXPIRING, COMPACTED, LEDGER, "__consumer_offsets", "__transaction_state"]
                [rng.usize(0..7)];
        draft.steps.push((rng.u64(0..draft.trouble_ms), AdminStep::Move(topic, dirs[rng.usize(0..2)])));
    }
}

/// In some runs partitions move between the shards of their brokers.
fn add_pins(draft: &mut Draft, seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed.rotate_left(20) ^ 0x70_696e);
    for _ in 0..if rng.u8(0..3) == 0 { rng.u8(4..20) } else { 0 } {
        let topic = [LASTING, RECREATED, EXPIRING, COMPACTED, LEDGER][rng.usize(0..5)];
        let shards = [(); 3].map(|()| rng.u8(0..3));
        draft.steps.push((rng.u64(0..draft.trouble_ms), AdminStep::Pin(topic, shards)));
    }
}

fn consumer_of(item: &Item) -> Option<ConsumerPlan> {
    if let Item::Consumer(plan) = item { Some(plan.clone()) } else { None }
}

/// Two that wait for the same records beside a consumer.
fn tails(of: ConsumerPlan) -> [ConsumerPlan; 2] {
    let style = FetchStyle { max_wait_ms: 5_000, min_bytes: 1, ..of.style };
    let tail = ConsumerPlan { style, seeks: false, pause_ms: 20, ..of };
    [tail.clone(), tail]
}

/// One of them has more clients than each of the others.
fn topic(rng: &mut fastrand::Rng) -> (&'static str, Vec<i32>) {
    let (topic, partitions) = TOPICS[rng.usize(0..=TOPICS.len()) % TOPICS.len()];
    let chosen: Vec<i32> = (0..partitions).filter(|_| rng.u8(..) < 170).collect();
    (topic, if chosen.is_empty() { vec![0] } else { chosen })
}

fn client(rng: &mut fastrand::Rng) -> Item {
    let (topic, partitions) = topic(rng);
    let pause_ms = [20, 100, 400, 1_500][rng.usize(0..4)];
    match rng.u8(0..10) {
        0..5 => {
            let is_once = topic == COMPACTED;
            let acks = if is_once { -1 } else { [-1, -1, -1, 1, 0][rng.usize(0..5)] };
            Item::Producer(ProducerPlan {
                topic,
                partitions,
                acks,
                idempotent: is_once || (acks == -1 && rng.u8(..) < 180),
                window: rng.usize(1..=5),
                codec: CODECS[rng.usize(0..CODECS.len())],
                bytes_max: [500, 20_000, 300_000][rng.usize(0..3)],
                large: 40,
                pause_ms,
            })
        }
        5..7 => {
            let version = if topic == RECREATED { 17 } else { [5, 11, 12, 17][rng.usize(0..4)] };
            let style = FetchStyle {
                version,
                max_wait_ms: [0, 100, 2_000, 5_000][rng.usize(0..4)],
                min_bytes: [0, 1, 10_000][rng.usize(0..3)],
                max_bytes: [1_000, 100_000, 10 << 20][rng.usize(0..3)],
                read_committed: rng.bool(),
            };
            let with_sessions = version >= 7 && rng.bool();
            Item::Consumer(ConsumerPlan {
                topic,
                partitions,
                style,
                with_sessions,
                seeks: rng.bool(),
                pause_ms,
            })
        }
        _ => Item::Member(MemberPlan {
            group: GROUPS[rng.usize(0..2)],
            topic: LASTING,
            partitions: 3,
            turns: rng.u32(1..30),
            dies: rng.bool(),
            session_ms: [1_500, 6_000][rng.usize(0..2)],
            dawdles: rng.bool(),
            pause_ms,
        }),
    }
}

fn admin_step(rng: &mut fastrand::Rng) -> AdminStep {
    let lasting = [LASTING, EXPIRING][rng.usize(0..2)];
    let rolling = [LASTING, EXPIRING, COMPACTED][rng.usize(0..3)];
    match rng.u8(0..11) {
        0..2 => AdminStep::Delete(RECREATED),
        2..4 => AdminStep::Create(RECREATED, rng.i32(1..4)),
        4 => AdminStep::Grow(lasting, rng.i32(2..6)),
        5 => AdminStep::Set(VOLATILE, "durability", ["kafka", "quorum-fsync", "all-fsync"][rng.usize(0..3)]),
        6 => AdminStep::Set(EXPIRING, "retention.bytes", ["100000", "1000000"][rng.usize(0..2)]),
        7 => AdminStep::Set(EXPIRING, "retention.ms", ["500", "5000"][rng.usize(0..2)]),
        8 => AdminStep::Set(rolling, "segment.ms", ["100", "1000", "100000"][rng.usize(0..3)]),
        _ => AdminStep::DeleteRecords(lasting, rng.i32(0..2), rng.i64(0..=100)),
    }
}

/// One thing often comes right behind another.
fn add_troubles(draft: &mut Draft, rng: &mut fastrand::Rng) {
    let (trouble_ms, clients) = (draft.trouble_ms, draft.clients.len());
    let mut at_ms = rng.u64(0..trouble_ms);
    for _ in 0..rng.usize(0..6) {
        draft.troubles.push((at_ms, trouble(rng, clients)));
        at_ms = if rng.bool() { (at_ms + rng.u64(0..400)).min(trouble_ms) } else { rng.u64(0..trouble_ms) };
    }
}

fn trouble(rng: &mut fastrand::Rng, clients: usize) -> Trouble {
    let kind = [OpKind::Write, OpKind::Sync, OpKind::Meta, OpKind::Any][rng.usize(0..4)];
    let path =
        ["", ".log", "/journal-", "checkpoint", "__cluster_metadata", "__consumer_offsets", ".snapshot"]
            [rng.usize(0..7)];
    let (down_ms, within) = (rng.u64(1..1_000), [10, 50, 400][rng.usize(0..3)]);
    let for_ms = [50, 500, 3_000][rng.usize(0..3)];
    let client = rng.usize(0..clients);
    match rng.u8(0..25) {
        0..2 => Trouble::PowerCut { down_ms },
        2..5 => {
            let (kind, path, within) =
                [(kind, "", within), (kind, path, within), (OpKind::Meta, ".cleaned", 10)][rng.usize(0..3)];
            Trouble::PowerCutAt { kind, path, nth: rng.u64(1..within) }
        }
        5..9 => {
            let promises = [Promise::Records, Promise::Commit, Promise::Change, Promise::Topic];
            let promise = promises[rng.usize(0..4)];
            Trouble::PowerCutBehind { promise, after_ms: rng.u64(0..10), down_ms }
        }
        9..11 => Trouble::Kill { down_ms },
        11..13 => Trouble::Stop,
        13..15 => Trouble::DiskError { kind, path, skip: rng.u64(0..50), count: 1 },
        15 => Trouble::BitFlips { path, count: rng.u64(1..4) },
        16 => Trouble::DiskFull { for_ms },
        17 if down_ms % 3 == 0 => Trouble::RateLimit { operations: [10, 50, 200][rng.usize(0..3)], for_ms },
        17 => Trouble::SlowDisk { path, by_ms: [5, 100, 3_000][rng.usize(0..3)], for_ms },
        18..20 => Trouble::Reset { client },
        20..23 => Trouble::HalfOpen { client, to_broker: rng.bool(), for_ms },
        23 => Trouble::Rot { choice: rng.usize(0..10_000) },
        // All of them together stay below the hour by which a record may be ahead of its broker.
        _ => Trouble::ClockJump { by_ms: rng.i64(-400_000..400_000) },
    }
}
