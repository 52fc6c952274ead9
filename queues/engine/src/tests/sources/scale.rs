//! Log size and memory with many records. `QUEUE_MESSAGES` sets how many.

use queue_types::*;

use super::rig::Rig;
use super::shares::{feed, opening, settle_all, take, taken};
use crate::Config;
use crate::tests::fixtures::from_env;
use crate::tests::single::config;

fn count() -> u64 {
    from_env("QUEUE_MESSAGES", 20_000).next_multiple_of(1000)
}

/// With few records, the fixed cost of the default heap and pages would dominate.
fn rig() -> Rig {
    let scale = usize::try_from(count() / 10_000).unwrap().isqrt().max(2);
    let small = Config { heap_entries: 512 * scale, page_entries: 64 * scale, ..config() };
    Rig::new(if count() < 2_000_000 { small } else { config() })
}

fn assert_three_bytes_each(it: &Rig, what: &str) {
    println!("{} delayed {what}: at most {} bytes of memory", count(), it.peak_memory);
    assert!(it.peak_memory < 150_000 + 3 * count());
}

#[test]
fn a_stuck_record_stops_nothing_and_a_record_costs_under_a_byte_of_log() {
    let mut it = rig();
    it.share(ShareCommand::Open(opening()));
    it.step(&[feed(0, 1), take(2, 1)]);
    for first in (1..count()).step_by(500) {
        assert_eq!(
            it.step(&[settle_all(Verdict::Accept), feed(first, 500), take(1, 500)]),
            taken(first..first + 500, 1)
        );
    }
    assert_eq!((it.status().start, it.status().unfinished), (0, 501));
    println!("{} records: {} bytes of log, {} of memory", count(), it.node.log_bytes(), it.peak_memory);
    assert!((it.node.log_bytes() as u64) < count() && it.peak_memory < 8000);
}

#[test]
fn shared_records_with_random_delays_take_about_three_bytes_each() {
    let mut it = rig();
    it.share(ShareCommand::Open(opening()));
    for from in (0..count()).step_by(1000) {
        let run = |first| {
            let (delay_ms, priority) = (it.rng.u64(1..4000), it.rng.u8(..4));
            ShareRun { first, count: 1, delay_ms, priority, ttl_ms: Some(9000), ..ShareRun::default() }
        };
        let runs = (from..from + 1000).map(run).collect();
        it.step(&[ShareOp::Feed(ShareFeed { from, to: from + 1000, runs })]);
    }
    assert_eq!(it.status().delayed, count());
    it.fail_over();
    for _ in 0..4 {
        it.wait(1000);
        while it.work[0].can_take {
            it.step(&[take(1, 200), settle_all(Verdict::Accept)]);
        }
    }
    assert_eq!(it.status().start, count());
    assert_three_bytes_each(&it, "shared records");
}

#[test]
fn copies_with_random_delays_take_about_three_bytes_each() {
    let mut it = rig();
    for from in (0..count()).step_by(1000) {
        let delays: Vec<_> = (0..1000).map(|_| it.rng.u64(1..count())).collect();
        assert_eq!(it.feed_copies(from, &delays, FeedTarget::Topic("target".into())).waiting, from + 1000);
    }
    it.fail_over();
    (0..20).for_each(|_| it.wait(100));
    assert!(it.appended.len().abs_diff(2000) < 200);
    assert_three_bytes_each(&it, "copies");
}
