//! What seldom comes together by chance: clients, settings, deeds and faults that a run is given in the right order, so that
//! each way to lose something is tried every few seeds.

use model::Compression;
use runtime::sim::OpKind;

use super::clients::{AdminStep, MemberPlan, ProducerPlan};
use super::faults::Trouble;
use super::oracle::Promise;
use super::plan::{COMPACTED, Draft, EXPIRING, GROUPS, Item, LASTING, RECREATED};

/// A way to add one to a run, about so many milliseconds from its start.
type Scene = fn(&mut Draft, &mut fastrand::Rng, u64);

const SCENES: [Scene; 9] =
    [recreation, compaction, records, commits, deletion, repetition, damage, shortage, write_error];

/// Add one of them to a run.
pub(super) fn add_one(draft: &mut Draft, rng: &mut fastrand::Rng) {
    // Not before there is something to lose.
    let at_ms = rng.u64(draft.trouble_ms / 4..draft.trouble_ms);
    SCENES[rng.usize(0..SCENES.len())](draft, rng, at_ms);
}

/// A topic makes way for another of its name while the journal still has its records, and the power goes.
fn recreation(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    set(draft, "millrace.journal.bytes.per.shard", "1048576");
    // The journal takes nothing of a segment that has just begun.
    set(draft, "log.roll.ms", "604800000");
    for _ in 0..3 {
        add_producer(draft, busy(RECREATED, &[0, 1]));
    }
    draft.steps.extend([(at_ms, AdminStep::Delete(RECREATED)), (at_ms, AdminStep::Create(RECREATED, 2))]);
    // The new one is written to by then.
    cut_behind(draft, at_ms, Promise::Topic, rng.u64(20..400));
}

/// The power goes while a compacted segment takes the place of others.
fn compaction(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    set(draft, "log.cleaner.backoff.ms", "100");
    add_producer(draft, busy(COMPACTED, &[0, 1]));
    draft.steps.push((0, AdminStep::Set(COMPACTED, "segment.ms", "100")));
    for at_ms in [at_ms, at_ms + 700, at_ms + 1_400] {
        let nth = rng.u64(1..10);
        draft.troubles.push((at_ms, Trouble::PowerCutAt { kind: OpKind::Meta, path: ".swap", nth }));
    }
}

/// The power goes behind an acknowledgement, while more is on its way to the same log.
fn records(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    set(draft, "millrace.journal.bytes.per.shard", if rng.bool() { "0" } else { "262144" });
    for _ in 0..2 {
        add_producer(draft, busy(LASTING, &[0]));
    }
    cut_behind(draft, at_ms, Promise::Records, rng.u64(0..10));
}

/// The power goes behind a commit.
fn commits(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    add_producer(draft, busy(LASTING, &[0, 1, 2]));
    draft.clients.push(Item::Member(MemberPlan {
        group: GROUPS[rng.usize(0..2)],
        topic: LASTING,
        partitions: 3,
        turns: 30,
        dies: false,
        session_ms: 6_000,
        dawdles: false,
        pause_ms: 100,
    }));
    cut_behind(draft, at_ms, Promise::Commit, rng.u64(0..10));
}

/// The power goes behind a deletion of records.
fn deletion(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    set(draft, "millrace.checkpoint.ms", "3000");
    let topic = [LASTING, EXPIRING][rng.usize(0..2)];
    add_producer(draft, busy(topic, &[0]));
    draft.steps.push((at_ms, AdminStep::DeleteRecords(topic, 0, rng.i64(50..=100))));
    cut_behind(draft, at_ms, Promise::Change, rng.u64(0..10));
}

/// A producer does not hear what became of its batches, and sends them again to a broker that was started anew.
fn repetition(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    set(draft, "millrace.checkpoint.ms", "100");
    let client = add_producer(draft, busy(LASTING, &[0]));
    draft.troubles.push((at_ms, Trouble::HalfOpen { client, to_broker: false, for_ms: 3_000 }));
    draft.troubles.push((at_ms + rng.u64(100..2_000), end(rng)));
}

/// What was acknowledged last has changed on disk.
fn damage(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    add_producer(draft, busy(LASTING, &[0, 1, 2]));
    draft.troubles.push((at_ms, Trouble::Rot { choice: rng.usize(0..10_000) }));
}

/// Producers fill the memory faster than the disk takes it.
fn shortage(draft: &mut Draft, _: &mut fastrand::Rng, at_ms: u64) {
    set(draft, super::nodes::MEMORY_KEY, "16777216");
    for _ in 0..2 {
        let plan = busy(LASTING, &[0, 1]);
        add_producer(draft, ProducerPlan { bytes_max: 900_000, large: 200, pause_ms: 1_000, ..plan });
    }
    draft.troubles.push((at_ms, Trouble::SlowDisk { path: ".log", by_ms: 100, for_ms: 500 }));
}

/// A write to a log fails, and the broker ends soon.
fn write_error(draft: &mut Draft, rng: &mut fastrand::Rng, at_ms: u64) {
    add_producer(draft, busy(LASTING, &[0]));
    let error = Trouble::DiskError { kind: OpKind::Write, path: ".log", skip: rng.u64(0..20), count: 1 };
    draft.troubles.extend([(at_ms, error), (at_ms + rng.u64(0..400), end(rng))]);
}

pub(super) fn set(draft: &mut Draft, key: &str, value: &str) {
    draft.settings.insert(key.to_owned(), value.to_owned());
}

/// Yield its number.
pub(super) fn add_producer(draft: &mut Draft, plan: ProducerPlan) -> usize {
    draft.clients.push(Item::Producer(plan));
    draft.clients.len() - 1
}

/// A producer that always has something small under way.
pub(super) fn busy(topic: &'static str, partitions: &[i32]) -> ProducerPlan {
    ProducerPlan {
        topic,
        partitions: partitions.to_vec(),
        acks: -1,
        idempotent: true,
        window: 5,
        codec: Compression::None,
        bytes_max: 500,
        large: 0,
        pause_ms: 20,
    }
}

fn cut_behind(draft: &mut Draft, at_ms: u64, promise: Promise, after_ms: u64) {
    draft.troubles.push((at_ms, Trouble::PowerCutBehind { promise, after_ms, down_ms: 100 }));
}

fn end(rng: &mut fastrand::Rng) -> Trouble {
    let down_ms = rng.u64(1..500);
    [Trouble::PowerCut { down_ms }, Trouble::Kill { down_ms }, Trouble::Stop][rng.usize(0..3)].clone()
}
