//! The loss of a rack among 3,000 brokers with 300,000 partitions, on virtual time.
//!
//! What decides is the broker's own code: placement, sessions, the changes of roles with their batches, the tree of relays. Logs are stubs,
//! the quorum is a delay, all brokers share the controller's image, and the network is a latency and a bandwidth for each broker. So a
//! run shows what grows with the cluster, and nothing of what `scripts/sim` shows with whole brokers.

#![forbid(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker::config::BrokerConfig;
use broker::metadata::decide::{ChangeRoles, Command, Facts, OwnDirectories, RoleChange, TopicCreation};
use broker::metadata::{BrokerImage, MetadataImage, MetadataRecord, NewTopic, Snapshot, TopicAssignment};
use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, Uuid};
use replication::quorum::{MEMBERS_MAX, relay_of};
use replication::{BrokerRole, Heartbeat, Millis, Sessions};

const BROKERS: i32 = 3_000;
const RACKS: i32 = 60;
const TOPICS: usize = 3_000;
const PARTITIONS_EACH: i32 = 100;
/// The rack with a member of the quorum that relays, and not the controller.
const LOST_RACK: i32 = 5;
const LOST_AT_MS: u64 = 3_000;
/// As the broker has them.
const SESSION_MS: u64 = 2_000;
const HEARTBEAT_MS: u64 = 250;
const LOOK_MS: u64 = 100;
const RELAY_PATIENCE_MS: u64 = 1_000;
/// What is assumed: a commit in the quorum, a hop, 10 Gbit/s from each broker, and to decide or apply the change of a partition. The last is
/// printed as measured, too.
const COMMIT_MS: u64 = 3;
const HOP_MS: u64 = 1;
const BYTES_PER_MS: u64 = 1_250_000;
const RECORD_US: u64 = 30;

fn main() {
    let topics = std::env::args().nth(1).map_or(TOPICS, |it| it.parse().expect("usage: scale [TOPICS]"));
    let mut rng = fastrand::Rng::with_seed(1);
    let here = OwnDirectories { node: NodeId(-1), working: Vec::new() };
    let facts = Facts { next_offset: Offset(1), here, config: Arc::new(BrokerConfig::default()) };
    let mut image = populated(topics, &facts, &mut rng);
    let partitions = image.partition_count();
    let snapshot = Snapshot { image: image.clone(), ..Snapshot::default() }.encode(LeaderEpoch(1), 0);
    let (record_bytes, peers) = (snapshot.expect("names are short").len() / partitions, peers_max(&image));
    println!(
        "{BROKERS} brokers, {partitions} partitions: at most {peers} peers, {record_bytes} bytes of snapshot and about {} of memory for a partition",
        image.bytes() / partitions
    );
    assert!(peers <= 64 && record_bytes <= 160);

    let (batches, spent) = lose_rack(&mut image, &facts, &mut rng);
    for broker in image.brokers() {
        assert_eq!(broker.is_fenced, is_lost(broker.id), "{broker:?}");
    }
    for partition in image.topics().flat_map(|topic| &topic.partitions) {
        assert!(
            partition.isr.contains(&partition.leader)
                && partition.isr.len() >= 2
                && !partition.isr.iter().any(|node| is_lost(*node)),
            "{partition:?}"
        );
    }
    let records: u64 = batches.iter().map(|(_, records)| records).sum();
    let healed_ms = known_everywhere(&batches, record_bytes as u64) - LOST_AT_MS;
    println!(
        "a rack of {} is lost: {records} records in {} batches, known to all after {healed_ms} ms; nobody else is fenced",
        BROKERS / RACKS,
        batches.len()
    );
    println!(
        "the controller took {spent:.0?} of this machine for it, {} µs a record ({RECORD_US} assumed)",
        spent.as_micros() / u128::from(records)
    );
    assert!(healed_ms < 3_000);
}

const fn is_lost(node: NodeId) -> bool {
    node.0 % RACKS == LOST_RACK
}

fn populated(topics: usize, facts: &Facts, rng: &mut fastrand::Rng) -> MetadataImage {
    let mut id = || Uuid::random(|| rng.u64(..));
    let brokers = (0..BROKERS).map(|node| BrokerImage {
        id: NodeId(node),
        directories: vec![id()],
        rack: Some((node % RACKS).to_string()),
        ..BrokerImage::default()
    });
    let image = MetadataImage::default()
        .with(&Vec::from_iter(brokers.map(|broker| MetadataRecord::Broker(Arc::new(broker)))));
    let mut creation = TopicCreation::new(&image, facts);
    for number in 0..topics {
        let assignment = TopicAssignment::Count { partitions: PARTITIONS_EACH, replication_factor: 3 };
        creation
            .create(NewTopic { name: format!("t{number}"), assignment, configs: Vec::new() }, id())
            .expect("there are brokers");
    }
    image.with(&creation.into_records())
}

/// With how many others a broker shares partitions at most.
fn peers_max(image: &MetadataImage) -> usize {
    let peers =
        |node| image.partitions_on(node).flat_map(|(.., it)| &it.replicas).collect::<BTreeSet<_>>().len() - 1;
    image.brokers().map(|broker| peers(broker.id)).max().unwrap_or(0)
}

/// Have the controller hear all that live, whenever it does not decide. Yield when each batch is committed, with its count of records, and
/// the real time that deciding and applying took.
fn lose_rack(
    image: &mut MetadataImage,
    facts: &Facts,
    rng: &mut fastrand::Rng,
) -> (Vec<(u64, u64)>, Duration) {
    let epoch = BrokerEpoch::default();
    let mut sessions = Sessions::new(SESSION_MS, image.brokers().map(|it| (it.id, epoch)), Millis(0));
    let mut beats: BTreeSet<_> = image.brokers().map(|it| (rng.u64(..HEARTBEAT_MS), it.id)).collect();
    let (mut now, mut look_at, mut due, mut batches, mut spent) =
        (0, 0, Vec::new(), Vec::new(), Duration::ZERO);
    while now < LOST_AT_MS + 3 * SESSION_MS {
        while let Some(&(sent, node)) = beats.first().filter(|(sent, _)| *sent <= now) {
            beats.pop_first();
            if sent < LOST_AT_MS || !is_lost(node) {
                let heartbeat = Heartbeat { node, epoch, applied: Offset(0), wants_shutdown: false };
                sessions.hear(&heartbeat, Millis(now)).expect("all are registered");
                beats.insert((now + 2 * HOP_MS + HEARTBEAT_MS, node));
            }
        }
        if due.is_empty() && now >= look_at {
            let silent = sessions
                .expired(Millis(now))
                .into_iter()
                .filter(|node| image.broker(*node).is_some_and(|it| !it.is_fenced));
            (due, look_at) = (
                silent.map(|id| RoleChange { id, epoch, role: BrokerRole::Fenced }).collect(),
                now + LOOK_MS,
            );
        }
        now += 1;
        if !due.is_empty() {
            let began = Instant::now();
            let decision = ChangeRoles(due.clone()).decide(image, facts).expect("roles are never refused");
            *image = image.with(&decision.records);
            spent += began.elapsed();
            let records = decision.records.len() as u64;
            now += records * RECORD_US / 1_000 + COMMIT_MS;
            batches.push((now, records));
            due.retain(|_| !decision.outcome);
        }
    }
    (batches, spent)
}

/// When the last broker that lives has applied the last batch.
fn known_everywhere(batches: &[(u64, u64)], record_bytes: u64) -> u64 {
    let all: Vec<_> = (0..BROKERS).map(NodeId).collect();
    let (members, observers) = all.split_at(MEMBERS_MAX);
    // Whom each asks, and from when on. Who is below an observer that was cut off looks for another relay, too.
    let mut relays: BTreeMap<NodeId, (NodeId, u64)> =
        members[1..].iter().map(|member| (*member, (members[0], 0))).collect();
    for observer in observers {
        let mut from = LOST_AT_MS;
        let relay = (0..).find_map(|attempts| {
            let relay = relay_of(*observer, members, observers, attempts)?;
            let is_silent = is_lost(relay) || relays.get(&relay).is_some_and(|(_, from)| *from > LOST_AT_MS);
            from += if is_silent { RELAY_PATIENCE_MS } else { 0 };
            (!is_silent).then_some(relay)
        });
        relays.insert(*observer, (relay.expect("a member lives"), from));
    }
    let (mut applied, mut sends_from_us) = (BTreeMap::new(), BTreeMap::<NodeId, u64>::new());
    for (committed, records) in batches {
        applied.insert(members[0], *committed);
        for (node, (relay, from)) in relays.iter().filter(|(node, _)| !is_lost(**node)) {
            let sent = sends_from_us.entry(*relay).or_default();
            *sent = (*sent).max(applied[relay] * 1_000) + records * record_bytes * 1_000 / BYTES_PER_MS;
            let arrived = (*sent / 1_000).max(*from).max(applied.get(node).copied().unwrap_or(0)) + HOP_MS;
            applied.insert(*node, arrived + COMMIT_MS + records * RECORD_US / 1_000);
        }
    }
    applied.into_values().max().unwrap_or(0)
}
