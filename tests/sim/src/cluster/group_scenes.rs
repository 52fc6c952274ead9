//! Consumer groups (KIP-848), share groups, and consumers that restart while a broker is cut off. Drawn apart from the rest of a run.

use super::clients::{LOCK_MS, ModernPlan, ProducerPlan, RestarterPlan, SESSION_MS};
use super::faults::Trouble;
use super::nodes::UNTIL_RESTART;
use super::oracle::DELIVERY_LIMIT;
use super::plan::{Draft, Item, LASTING};
use super::scenes::{add_producer, busy, set};

/// Add each of the three to one run in four. A run without faults stays without them.
pub(super) fn add(draft: &mut Draft, seed: u64, brokers: usize) {
    let mut rng = fastrand::Rng::with_seed(seed.rotate_left(24) ^ 0x848);
    let [has_consumers, has_shares, has_restarts] = [(); 3].map(|()| rng.u8(0..4) == 0);
    if has_consumers {
        add_members(draft, &mut rng, "consumer", Item::ModernMember);
    }
    if has_shares {
        add_members(draft, &mut rng, "share", Item::ShareMember);
        set(draft, "group.share.min.record.lock.duration.ms", "1000");
        set(draft, "group.share.record.lock.duration.ms", &LOCK_MS.to_string());
        set(draft, "group.share.delivery.count.limit", &DELIVERY_LIMIT.to_string());
        set(draft, "millrace.queue.stores", "2");
        // The state is in the coordinator's windows, moves from there to the stores as brokers restart, or is in the stores.
        match seed % 3 {
            0 => set(draft, SHARE_STORES, "false"),
            1 => set(draft, &format!("{UNTIL_RESTART}{SHARE_STORES}"), "false"),
            _ => {}
        }
        if seed.is_multiple_of(3) && brokers == 1 && !draft.troubles.is_empty() {
            add_late_kills(draft);
        }
    }
    if has_restarts {
        add_restarts(draft, &mut rng, brokers);
    }
    if has_consumers || has_shares || has_restarts {
        add_producer(draft, ProducerPlan { window: 1, pause_ms: 200, ..busy(LASTING, &[0, 1, 2]) });
    }
}

/// Most faults come before the members hold records. These show what a window has stored about acquired ones.
fn add_late_kills(draft: &mut Draft) {
    for _ in 0..3 {
        draft.trouble_ms += 2_000;
        draft.troubles.push((draft.trouble_ms - 100, Trouble::Kill { down_ms: 1 }));
    }
}

fn add_members(draft: &mut Draft, rng: &mut fastrand::Rng, kind: &str, item: fn(ModernPlan) -> Item) {
    for (key, ms) in [
        ("min.session.timeout.ms", SESSION_MS),
        ("session.timeout.ms", SESSION_MS),
        ("min.heartbeat.interval.ms", 500),
        ("heartbeat.interval.ms", 500),
        ("assignment.interval.ms", [0, 1_000][rng.usize(0..2)]),
    ] {
        set(draft, &format!("group.{kind}.{key}"), &ms.to_string());
    }
    for _ in 0..rng.u8(2..4) {
        let (turns, pause_ms) = (rng.u32(3..30), [100, 500][rng.usize(0..2)]);
        draft.clients.push(item(ModernPlan { turns, dies: rng.bool(), dawdles: rng.bool(), pause_ms }));
    }
    if !draft.troubles.is_empty() {
        let lost = Trouble::HalfOpen { client: draft.clients.len() - 1, to_broker: false, for_ms: 3_000 };
        draft.troubles.push((rng.u64(0..draft.trouble_ms), lost));
    }
}

/// A broker loses the others for long enough to be replaced, while clients still reach it.
fn add_restarts(draft: &mut Draft, rng: &mut fastrand::Rng, brokers: usize) {
    for (partition, group) in (0..).zip(["audit-0", "audit-1", "audit-2"]) {
        draft.clients.push(Item::Restarter(RestarterPlan { group, partition, starts_at_end: rng.bool() }));
    }
    if brokers == 1 || draft.troubles.is_empty() {
        return;
    }
    let mut at_ms = rng.u64(0..draft.trouble_ms);
    // Half of the time it happens before everything else: only a healthy majority gets ahead of the broker.
    if rng.bool() {
        at_ms = 500;
        let delay_ms = at_ms + CUT_OFF_MS;
        draft.trouble_ms += delay_ms;
        draft.troubles.iter_mut().for_each(|(at_ms, _)| *at_ms += delay_ms);
        draft.steps.iter_mut().filter(|(at_ms, _)| *at_ms > 0).for_each(|(at_ms, _)| *at_ms += delay_ms);
        // A producer for each partition, so that none waits for another's leader.
        for partition in 0..3 {
            add_producer(draft, ProducerPlan { window: 1, pause_ms: 200, ..busy(LASTING, &[partition]) });
        }
    }
    let cut_off = Trouble::Apart { others: (0..brokers).collect(), hears: false, for_ms: CUT_OFF_MS };
    draft.troubles.push((at_ms, cut_off));
}

const SHARE_STORES: &str = "millrace.share.stores.enable";
/// Long enough for a failover, and for consumers to get ahead of the former leader.
const CUT_OFF_MS: u64 = 6_000;
