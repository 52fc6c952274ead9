//! Combinations of clients, limits and faults that chance would rarely produce. They come before the other faults of a run.

use broker::Mutant::{
    BindsWithoutWaiting, ConfirmsAfterFirstStore, RoutesAgainOnRetry, RoutesWithoutLease, SweepsUncommitted,
};
use fastrand::Rng;
use queue_engine::Mutant::{
    AckWaitsForCredit, DeliversBeforeCommit, DropsByStaleTable, ForgetsRefusal, MarksInSlices, NoDedup,
    PagesNotMarked, ReopensClosedPipe, SeesUnansweredTransfers, SplitsStep, TimersNotMarked,
    TimersOnWallClock, TransfersBeforeCommit,
};
use queue_engine::loss_mutant::Mutant::{KeepsLostPipes, ReusesProducerId, ReusesTransferNumbers};
use topology::mutant::Mutant::SettlesAtFirstBroker;

use super::chores::Chore;
use super::consumer::Consumer;
use super::faults::Moment;
use super::layout::{BOUNDED, BRIEF, LATER, RANKED, ROUTES, WORK};
use super::plan::{Load, pick};
use super::publisher::Publisher;
use super::{Drill, Limits, QUEUE_TOPIC, Role, StoreFault, TOPOLOGY_TOPIC};
use crate::cluster::Mutant::{self, Broker, Engine, Loss, Topology};
use crate::cluster::disk_scenes::DiskScene;
use crate::cluster::faults::Trouble;
use crate::cluster::full_disk;
use crate::cluster::plan::{Item, Plan, Workload};
use crate::cluster::several::Aim;

pub(super) const STORES: &str = "millrace.queue.stores";

/// Sets up a scene.
pub(super) type Scene = fn(&mut Plan, &mut Rng);

/// Each with the planted bugs that it is most likely to show. Consecutive seeds take turns, so that a short range has every scene.
const SCENES: [(Scene, &[Mutant]); 12] = [
    (
        |plan, _| plan.add(Item::Drill(Drill::BindWhileCutOff { exclusive: true })),
        &[Broker(BindsWithoutWaiting), Broker(RoutesWithoutLease), Topology(SettlesAtFirstBroker)],
    ),
    (|plan, _| plan.add(Item::Drill(Drill::ConsumeWhileBlocked)), &[Engine(AckWaitsForCredit)]),
    (old_table, &[Engine(DropsByStaleTable)]),
    (slow_mark, &[Engine(MarksInSlices), Engine(TimersNotMarked), Engine(PagesNotMarked)]),
    (
        lost_answers,
        &[Engine(ForgetsRefusal), Engine(SplitsStep), Engine(NoDedup), Broker(RoutesAgainOnRetry)],
    ),
    (half_published, &[Broker(ConfirmsAfterFirstStore), Engine(DeliversBeforeCommit)]),
    (
        |plan, _| plan.add(Item::Drill(Drill::BindWhileCutOff { exclusive: false })),
        &[Engine(ReopensClosedPipe)],
    ),
    (clock_step, &[Engine(TimersOnWallClock)]),
    (uncommitted_mark, &[Broker(SweepsUncommitted)]),
    (waiting_transfers, &[Engine(SeesUnansweredTransfers), Engine(TransfersBeforeCommit)]),
    (unclean_election, &[Loss(ReusesTransferNumbers), Loss(KeepsLostPipes), Loss(ReusesProducerId)]),
    (chores, &[]),
];

fn scene_of(seed: u64) -> (Scene, &'static [Mutant]) {
    SCENES[usize::try_from(seed % SCENES.len() as u64).expect("few scenes")]
}

pub(super) fn add_one(plan: &mut Plan, rng: &mut Rng) {
    scene_of(plan.seed).0(plan, rng);
}

impl Mutant {
    /// Whether this seed of the workload has the scene for the bug.
    #[must_use]
    pub fn has_scene_in(self, workload: Workload, seed: u64) -> bool {
        if let Some(scene) = DiskScene::needed_by(self) {
            DiskScene::of_seed(seed, 3) == Some(scene)
        } else if full_disk::is_needed_by(self) {
            full_disk::is_drawn(seed)
        } else if workload == Workload::Bridges {
            super::bridges::has_scene_for(self, seed)
        } else {
            scene_of(seed).1.contains(&self)
        }
    }
}

fn old_table(plan: &mut Plan, _: &mut Rng) {
    plan.set(STORES, 3);
    plan.add(Item::Drill(Drill::LeadWithOldTable));
}

fn slow_mark(plan: &mut Plan, rng: &mut Rng) {
    plan.store_limits = Some(Limits {
        page_entries: 3,
        heap_entries: 64,
        cache_bytes: 0,
        rest_ms: 100,
        ..Limits::draw(rng, plan.net_us_max)
    });
    plan.add(Item::Drill(Drill::RetryWhileMarking));
}

/// A store fails with a refusal that it has not reported, and then between the batches of one poll.
fn lost_answers(plan: &mut Plan, rng: &mut Rng) {
    plan.store_limits = Some(Limits { batch_bytes: 1, ..Limits::draw(rng, plan.net_us_max) });
    add_publisher(plan, BOUNDED, 20);
    add_publisher(plan, WORK, 5);
    let fail = |at_ms, moment| (at_ms, Aim::One(0), Trouble::Store(StoreFault::FailAppend(moment)));
    begin_with(plan, 2_500, [fail(0, Moment::Refusal), fail(1_300, Moment::SeveralBatches)]);
}

/// The gateways die while one of a message's two stores is down.
fn half_published(plan: &mut Plan, _: &mut Rng) {
    plan.set(STORES, 2);
    add_publisher(plan, WORK, 5);
    add_publisher(plan, RANKED, 5);
    let fail = Trouble::Store(StoreFault::FailAppend(Moment::Message));
    begin_with(plan, 1_000, [(0, Aim::One(0), fail), (900, Aim::All, Trouble::Kill { down_ms: 1 })]);
}

/// All wall clocks jump ahead while messages are delayed.
fn clock_step(plan: &mut Plan, _: &mut Rng) {
    add_publisher(plan, LATER, 10);
    plan.add(Item::Amqp(Role::Consumer(Consumer { queue: LATER, prefetch: Some(0), pause_ms: 200 })));
    begin_with(plan, 1_000, [(500, Aim::All, Trouble::ClockJump { by_ms: 60_000 })]);
}

/// Leaders mark while they cannot commit, and then lose power.
fn uncommitted_mark(plan: &mut Plan, rng: &mut Rng) {
    plan.store_limits = Some(Limits { rest_ms: 300, ..Limits::draw(rng, plan.net_us_max) });
    plan.set(STORES, 4);
    plan.set("log.roll.ms", 50);
    plan.set("millrace.checkpoint.ms", 100);
    let apart = Trouble::Apart { others: (0..plan.brokers).collect(), hears: false, for_ms: 1_000 };
    let aim = Aim::One(rng.usize(0..plan.brokers));
    begin_with(plan, 1_200, [(200, aim, apart), (1_150, aim, Trouble::PowerCut { down_ms: 100 })]);
}

/// Dead letters queue up at stores that wait for the sender's routing table.
fn waiting_transfers(plan: &mut Plan, _: &mut Rng) {
    plan.set(STORES, 4);
    add_publisher(plan, BRIEF, 20);
    plan.add(Item::Amqp(Role::Binder { pause_ms: 1_000 }));
    let lose = Trouble::Store(StoreFault::LoseTopology { for_ms: 550 });
    let turns = [100, 600, 1_100].into_iter().zip(0..plan.brokers);
    begin_with(plan, 1_600, turns.map(|(at_ms, broker)| (at_ms, Aim::One(broker), lose.clone())));
}

/// A store or the topology loses records while dead letters move between the stores.
fn unclean_election(plan: &mut Plan, rng: &mut Rng) {
    plan.set(STORES, rng.u8(2..4));
    // Their queues might be lost while they use them.
    plan.items.retain(|_, item| !matches!(item, Item::Amqp(Role::Binder { .. })));
    add_publisher(plan, BRIEF, 10);
    add_publisher(plan, LATER, 5);
    plan.add(Item::Amqp(Role::Consumer(Consumer { queue: LATER, prefetch: Some(0), pause_ms: 1_000 })));
    plan.add(Item::Drill(Drill::LoseRecords(pick(
        rng,
        [QUEUE_TOPIC, QUEUE_TOPIC, QUEUE_TOPIC, TOPOLOGY_TOPIC],
    ))));
}

fn chores(plan: &mut Plan, _: &mut Rng) {
    for chore in [Chore::Purge, Chore::PolicyAndRedrive, Chore::Stream] {
        plan.add(Item::Amqp(Role::Chore(chore)));
    }
}

fn add_publisher(plan: &mut Plan, queue: &str, burst: usize) {
    plan.add(Item::Amqp(Role::Publisher(Publisher {
        route: ROUTES.iter().position(|route| route[0] == queue),
        burst,
        bytes_max: 16,
        run_bytes_max: Load::LIGHT.run_bytes_max,
        transactional: false,
        pause_ms: 2_000,
    })));
}

/// Add faults, and postpone the others by `delay_ms`.
pub(super) fn begin_with(
    plan: &mut Plan,
    delay_ms: u64,
    faults: impl IntoIterator<Item = (u64, Aim, Trouble)>,
) {
    plan.trouble_ms += delay_ms;
    for item in plan.items.values_mut() {
        if let Item::Trouble { at_ms, .. } = item {
            *at_ms += delay_ms;
        }
    }
    faults.into_iter().for_each(|(at_ms, aim, what)| plan.add(Item::Trouble { at_ms, aim, what }));
}
