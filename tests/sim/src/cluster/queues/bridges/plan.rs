//! Draws the clients and faults of a run. Each run has one scene, since its cost grows with its partitions and commits.

use fastrand::Rng;
use mqtt::mutant::Mutant as connection;
use queue_engine::Mutant as store;

use super::BridgeDrill::{self, DelayPastElection, DelayPastTakeover, LoseCommand, PassLock};
use super::layout::{BOUND, DELIVERY_LIMIT, FED, LOCK_MS};
use super::mqtt_link::MQTT_PORT;
use super::share_locks::Handover;
use super::{DEAD_LETTERS, DUE, EVENTS, JOBS, SCHEDULE, Sink, Source};
use crate::cluster::Mutant::{self, Broker, Engine, Mqtt};
use crate::cluster::faults::Trouble;
use crate::cluster::oracle::Promise;
use crate::cluster::plan::{Item, Plan, Workload};
use crate::cluster::queues::faults::Moment;
use crate::cluster::queues::links::{LinkFault, Trigger};
use crate::cluster::queues::plan::{adapt, pick};
use crate::cluster::queues::scenes::{STORES, Scene, begin_with};
use crate::cluster::queues::{Drill, QUEUE_TOPIC, StoreFault, TOPOLOGY_TOPIC};
use crate::cluster::several::Aim;

/// Each with the planted bugs that it is most likely to show. Consecutive seeds take turns.
const SCENES: [(Scene, &[Mutant]); 12] = [
    (sessions, &[Engine(store::ForgetsPacketIds), Engine(store::ForgetsPubrec)]),
    (
        visitors,
        &[
            Engine(store::CleanStartResumes),
            Engine(store::IgnoresWillDelay),
            Engine(store::NoWillForLostGateway),
            Engine(store::WillsNotMarked),
            Engine(store::RetainedNotMarked),
        ],
    ),
    (
        schedule,
        &[
            Engine(store::TimersOnWallClock),
            Engine(store::DeliversCancelled),
            Engine(store::AppendsBeforeCommit),
        ],
    ),
    (share_group, &[Engine(store::SharePagesNotMarked)]),
    (crossings, &[]),
    (takeovers, &[]),
    (
        lost_publish,
        &[
            Engine(store::PubrecBeforeCommit),
            Mqtt(connection::PubackBeforeCommit),
            Mqtt(connection::PubrecBeforeCommit),
        ],
    ),
    (lost_pubrec, &[Engine(store::PubrelBeforeCommit), Mqtt(connection::PubrelBeforeCommit)]),
    (old_feeder, &[Engine(store::FeedsWithoutFrom)]),
    (
        passed_lock,
        &[Engine(store::LosesShareEvent), Engine(store::SettlesForeignLock), Engine(store::CountsLostLocks)],
    ),
    (old_share_leader, &[Engine(store::ObeysOldShareLeader)]),
    (old_connection, &[Engine(store::AcceptsOldSessionEpoch)]),
];

/// The planted bugs that need lost records, each with a topic of the scene that shows it.
const AFTER_LOSS: [(&str, Mutant); 1] = [(SCHEDULE, Broker(broker::Mutant::FeedsPastLoss))];

/// A broker whose clock is behind the producer's delays records by that much more, and the run has to wait for them.
const LONGEST_STEP_BACK_MS: i64 = -2_000;

/// Three runs in four leave these at their defaults, which cost less.
const FREQUENT_MAINTENANCE: [&str; 3] = ["log.roll.ms", "log.cleaner.backoff.ms", "millrace.checkpoint.ms"];

const SHARE_SETTINGS_MS: [(&str, u64); 7] = [
    ("min.record.lock.duration", LOCK_MS),
    ("record.lock.duration", LOCK_MS),
    ("min.session.timeout", 4_000),
    ("session.timeout", 4_000),
    ("min.heartbeat.interval", 500),
    ("heartbeat.interval", 500),
    ("assignment.interval", 0),
];

fn scene_of(seed: u64) -> (Scene, &'static [Mutant]) {
    SCENES[usize::try_from(seed % SCENES.len() as u64).expect("few scenes")]
}

/// The topics of which one loses records after this seed's scene. That is in every fourth turn of four scenes.
fn losing_topics(seed: u64) -> &'static [&'static str] {
    let scenes = SCENES.len() as u64;
    match (seed / scenes % 4, seed % scenes) {
        (3, 0) => &[QUEUE_TOPIC, QUEUE_TOPIC, TOPOLOGY_TOPIC],
        (3, 2) => &[QUEUE_TOPIC, QUEUE_TOPIC, SCHEDULE, SCHEDULE, DUE],
        (3, 3) => &[QUEUE_TOPIC, JOBS, JOBS, DEAD_LETTERS],
        (3, 4) => &[QUEUE_TOPIC, EVENTS],
        _ => &[],
    }
}

pub(in crate::cluster::queues) fn has_scene_for(mutant: Mutant, seed: u64) -> bool {
    let is_for_loss = |(topic, it): &(&str, Mutant)| *it == mutant && losing_topics(seed).contains(topic);
    scene_of(seed).1.contains(&mutant) || AFTER_LOSS.iter().any(is_for_loss)
}

/// The planted bugs that the bridge workload is to show on three brokers.
#[must_use]
pub fn bridge_mutants() -> Vec<Mutant> {
    SCENES.iter().flat_map(|(_, mutants)| *mutants).copied().chain(AFTER_LOSS.map(|(_, it)| it)).collect()
}

impl Plan {
    /// The faults of the queue workload, with the clients of the bridge workload.
    #[must_use]
    pub fn with_bridges(mut self) -> Self {
        let rng = &mut Rng::with_seed(self.seed.rotate_left(8) ^ 0x6d71_7474);
        self.workload = Workload::Bridges;
        self.items.retain(|_, item| match item {
            Item::Trouble { what: Trouble::ClockJump { by_ms }, .. } => {
                *by_ms = LONGEST_STEP_BACK_MS.max(*by_ms);
                true
            }
            Item::Trouble { what, .. } => {
                adapt(what, false);
                !matches!(what, Trouble::Rot { .. })
            }
            _ => matches!(item, Item::Ending { .. }),
        });
        self.draw_stores(rng, false);
        if rng.u8(0..4) > 0 {
            self.shorten();
            self.settings.retain(|key, _| !FREQUENT_MAINTENANCE.contains(&key.as_str()));
        }
        self.set("millrace.mqtt.listen", format!("0.0.0.0:{MQTT_PORT}"));
        self.set(STORES, pick(rng, [1, 2, 2, 3]));
        self.set("offsets.topic.num.partitions", 1);
        self.set("transaction.state.log.num.partitions", 1);
        add_opening(&mut self, rng);
        scene_of(self.seed).0(&mut self, rng);
        add_link_faults(&mut self, rng);
        add_unclean_election(&mut self, rng);
        self
    }

    fn add_drill(&mut self, drill: BridgeDrill) {
        self.add(Item::Drill(Drill::Bridge(drill)));
    }

    /// Clients get the lowest numbers, at which network faults are aimed.
    fn add_clients(&mut self, sources: &[Source], sinks: &[Sink]) {
        for item in sources.iter().copied().map(Item::Source).chain(sinks.iter().copied().map(Item::Sink)) {
            let free = (0..=self.items.len()).find(|number| !self.items.contains_key(number));
            self.items.insert(free.expect("there are more numbers than items"), item);
        }
    }
}

/// Half of the runs begin with a combination of faults that chance would rarely produce.
fn add_opening(plan: &mut Plan, rng: &mut Rng) {
    let (at_ms, aim) = (rng.u64(200..600), Aim::One(rng.usize(0..plan.brokers)));
    let fail =
        Trouble::Store(StoreFault::FailAppend(pick(rng, [Moment::Message, Moment::Transfer, Moment::Any])));
    match rng.u8(0..8) {
        0 => begin_with(
            plan,
            1_000,
            [(
                at_ms,
                Aim::All,
                Trouble::ClockJump { by_ms: pick(rng, [60_000, 60_000, LONGEST_STEP_BACK_MS]) },
            )],
        ),
        // The gateways die while a store is down.
        1 => {
            begin_with(plan, 800, [(at_ms - 200, aim, fail), (at_ms, Aim::All, Trouble::Kill { down_ms: 1 })])
        }
        // A leader is replaced, and then goes on where it stood.
        2 => begin_with(plan, 1_500, [(at_ms, aim, Trouble::Stall { for_ms: 3_000 })]),
        3 => begin_with(plan, 600, [(at_ms - 200, aim, fail), (at_ms, aim, Trouble::Stop)]),
        _ => {}
    }
}

fn add_unclean_election(plan: &mut Plan, rng: &mut Rng) {
    let Some(&topic) = rng.choice(losing_topics(plan.seed)) else { return };
    // A transaction whose marker is lost stays open until an operator aborts it.
    for item in plan.items.values_mut() {
        if let Item::Source(Source::Kafka { topic: written, transactional }) = item {
            *transactional &= *written != topic;
        }
    }
    plan.add(Item::Drill(Drill::LoseRecords(topic)));
}

fn add_link_faults(plan: &mut Plan, rng: &mut Rng) {
    for _ in 0..pick(rng, [0, 0, 1, 3]) {
        let trigger = pick(rng, [Trigger::AnyCommand, Trigger::AnyEvent]);
        let what =
            Trouble::Store(StoreFault::Link(trigger, LinkFault::Cut { for_ms: pick(rng, [0, 300, 1_500]) }));
        plan.add(Item::Trouble { at_ms: rng.u64(0..=plan.trouble_ms), aim: Aim::One(0), what });
    }
}

/// In half of the runs, all brokers lose power as soon as a client has a PUBACK, PUBREC or PUBREL.
fn sessions(plan: &mut Plan, rng: &mut Rng) {
    if rng.bool() {
        let promise = pick(rng, [Promise::Records, Promise::Commit]);
        begin_with(plan, 500, [(0, Aim::All, Trouble::PowerCutBehind { promise, after_ms: 0, down_ms: 1 })]);
    }
    plan.add_clients(&[Source::Mqtt { qos: 2 }, Source::Mqtt { qos: 1 }], &[Sink::Session { qos: 2 }]);
    plan.add_clients(&[], if rng.bool() { &[Sink::Shared; 2] } else { &[Sink::Session { qos: 1 }] });
}

fn visitors(plan: &mut Plan, rng: &mut Rng) {
    plan.add_clients(&[Source::Visitor, Source::Mqtt { qos: rng.u8(1..=2) }], &[Sink::Session { qos: 2 }]);
}

/// A gateway is cut off, too briefly to be fenced. Its clients move while it still has their commands.
fn takeovers(plan: &mut Plan, rng: &mut Rng) {
    plan.add_clients(&[Source::Mqtt { qos: 2 }; 2], &[Sink::Session { qos: 2 }]);
    let apart = Trouble::Apart { others: (0..plan.brokers).collect(), hears: rng.bool(), for_ms: 1_500 };
    let aim = Aim::One(rng.usize(0..plan.brokers));
    begin_with(plan, 1_500, [(300, aim, apart)]);
}

fn schedule(plan: &mut Plan, rng: &mut Rng) {
    let sources = [true, false].map(|transactional| Source::Kafka { topic: SCHEDULE, transactional });
    plan.add_clients(&sources[rng.usize(0..2)..], &[Sink::Topic(DUE)]);
    if rng.u8(0..3) == 0 {
        begin_with(plan, 0, [(0, Aim::One(0), Trouble::Store(StoreFault::FailAppend(Moment::TopicAppend)))]);
    }
}

fn share_group(plan: &mut Plan, rng: &mut Rng) {
    SHARE_SETTINGS_MS.into_iter().for_each(|(key, ms)| plan.set(&format!("group.share.{key}.ms"), ms));
    plan.set("group.share.delivery.count.limit", DELIVERY_LIMIT);
    let source = Source::Kafka { topic: JOBS, transactional: rng.u8(0..3) == 0 };
    plan.add_clients(&[source], &[Sink::ShareGroup, Sink::Topic(DEAD_LETTERS)]);
    plan.add_clients(&[], pick(rng, [&[][..], &[Sink::ShareGroup; 2], &[Sink::Queue(FED)]]));
}

fn crossings(plan: &mut Plan, rng: &mut Rng) {
    let kafka = Source::Kafka { topic: EVENTS, transactional: rng.u8(0..3) == 0 };
    let sources = [kafka, Source::Amqp, Source::Mqtt { qos: rng.u8(1..=2) }];
    let subscriber = pick(rng, [Sink::Queue(BOUND), Sink::Session { qos: 2 }]);
    plan.add_clients(&sources, &[Sink::Topic(EVENTS), subscriber]);
}

fn lost_publish(plan: &mut Plan, rng: &mut Rng) {
    let (qos, trigger) = pick(rng, [(1, Trigger::Publish), (2, Trigger::Receive)]);
    plan.add_clients(&[Source::Mqtt { qos }], &[Sink::Session { qos }]);
    plan.add_drill(LoseCommand(trigger));
}

fn lost_pubrec(plan: &mut Plan, _: &mut Rng) {
    plan.add_clients(&[Source::Mqtt { qos: 2 }], &[Sink::Session { qos: 2 }]);
    plan.add_drill(LoseCommand(Trigger::Advance));
}

fn old_feeder(plan: &mut Plan, rng: &mut Rng) {
    let (scene, topic): (Scene, _) = if rng.bool() { (schedule, SCHEDULE) } else { (crossings, EVENTS) };
    scene(plan, rng);
    plan.add_drill(DelayPastElection(Trigger::Feed, topic));
}

fn passed_lock(plan: &mut Plan, rng: &mut Rng) {
    share_group(plan, rng);
    plan.add_drill(PassLock(pick(rng, [Handover::LostEvent, Handover::Election])));
}

fn old_share_leader(plan: &mut Plan, rng: &mut Rng) {
    share_group(plan, rng);
    plan.add_drill(pick(rng, [PassLock(Handover::LateOpen), DelayPastElection(Trigger::ShareSettle, JOBS)]));
}

fn old_connection(plan: &mut Plan, rng: &mut Rng) {
    plan.add_clients(&[Source::Mqtt { qos: 2 }], &[Sink::Session { qos: 2 }]);
    plan.add_drill(DelayPastTakeover(Trigger::Receive));
    plan.add_drill(DelayPastTakeover(pick(rng, [Trigger::Receive, Trigger::Advance])));
}
