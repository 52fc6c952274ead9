use std::ops::Range;

use bytes::Bytes;
use model::{Offset, RecordBatchBuilder};
use queue_types::{
    QueueHeaders, ShareOp, ShareRecords, ShareReply, ShareStatus, ShareTake, ShareWork, Verdict, WallClock,
    WallTime,
};

use super::ledger::Ledger;
use super::runs::{RUNS_MAX, feed_of, import, remaining_ms, split_batches, truncate};
use super::selection::{Selection, contradicts, expired, redelivers};
use crate::coordination::shares::StoreMark;

/// A batch with timestamp 1,000, whose records have these values of one header.
fn with_header(base: i64, key: &str, values: impl Iterator<Item = usize>) -> Bytes {
    let add = |batch: RecordBatchBuilder, value: usize| {
        batch.record_with_headers(1_000, None, None, &[(key, Some(value.to_string().as_bytes()))])
    };
    values.fold(RecordBatchBuilder::new(Offset(base)), add).build()
}

fn batch(base: i64, count: usize) -> Bytes {
    with_header(base, "other", 0..count)
}

const fn records(offsets: Range<u64>) -> ShareRecords {
    ShareRecords { offsets, deliveries: 1, bytes: 1 }
}

#[test]
fn batches_are_found_wherever_a_read_is_split() {
    let batches = [batch(0, 1), batch(1, 0), batch(2, 9)];
    for size in 1..400 {
        let pieces = Vec::from_iter(batches.concat().chunks(size).map(Bytes::copy_from_slice));
        assert_eq!(split_batches(&pieces), batches, "pieces of {size}");
    }
}

#[test]
fn a_window_keeps_its_delivery_counts_and_is_readable_after_the_last_colon() {
    let mark = StoreMark { epoch: 0xabc, finished: 7 };
    let metadata = format!("3/ff:2:{}", mark.join("22..0a."));
    assert_eq!(StoreMark::in_metadata(&metadata), (Some(mark), metadata.rsplit(':').next().unwrap()));
    assert_eq!(StoreMark::in_metadata("3/ff:2:1."), (None, "1."));
    let feed = import(10, StoreMark::in_metadata(&metadata).1);
    let runs = Vec::from_iter(feed.runs.iter().map(|it| (it.first, it.count, it.deliveries)));
    assert_eq!((feed.to, runs), (17, vec![(10, 2, 2), (14, 1, 0), (15, 1, 10)]));
}

#[test]
fn a_full_feed_continues_in_the_middle_of_a_batch() {
    let batches = [with_header(0, QueueHeaders::PRIORITY, (0..5_000).map(|n| n / 2 % 3)), batch(5_000, 1)];
    let first = feed_of(&batches, 0, &[], Some(&WallTime::new(0)));
    let second = feed_of(&batches, first.to, &[], Some(&WallTime::new(0)));
    assert_eq!((first.runs.len(), second.runs.len(), second.to), (RUNS_MAX, 2_501 - RUNS_MAX, 5_001));
    for (run, n) in first.runs.iter().chain(&second.runs).zip(0..2_500) {
        assert_eq!((run.first, run.count, u64::from(run.priority)), (2 * n, 2, n % 3));
    }
    let plain = feed_of(&batches, 10, &[], None).runs;
    assert_eq!(Vec::from_iter(plain.iter().map(|it| (it.first, it.count))), [(10, 4_990), (5_000, 1)]);
}

#[test]
fn a_clock_step_changes_neither_delay_nor_ttl() {
    let batches = [
        with_header(0, QueueHeaders::DELAY, [9].into_iter()),
        with_header(1, QueueHeaders::TTL, [9].into_iter()),
    ];
    for step_ms in [60_000, -500] {
        let mut clock = WallClock::default();
        assert!(clock.observe(0, 0, 0).or(clock.observe(0, step_ms * 1_000, 0)).is_some());
        let now = clock.at(1_002 + step_ms);
        let runs = feed_of(&batches, 0, &[], Some(&now)).runs;
        assert_eq!((runs[0].delay_ms, runs[1].ttl_ms), (7, Some(7)));
        assert!(expired(&batches, &[records(0..2)], &now).is_empty());
    }
}

#[test]
fn the_ttl_runs_from_the_due_time() {
    let headers = QueueHeaders { delay_ms: Some(100), ttl_ms: Some(50), ..QueueHeaders::default() };
    let found = [1_040, 1_120, 1_150].map(|now| remaining_ms(&headers, 1_000, now));
    assert_eq!(found, [(60, Some(50)), (0, Some(30)), (0, Some(0))]);
    assert_eq!(remaining_ms(&headers, -1, 9_000), (100, Some(50)));
}

#[test]
fn each_taken_offset_is_delivered_or_settled() {
    let read = [
        with_header(2, QueueHeaders::TTL, [9, 5, 9, 5].into_iter()),
        batch(6, 2),
        batch(10, 2),
        batch(12, 2),
    ];
    let (taken, mut selection) = ([records(0..5), records(8..20)], Selection::default());
    assert!(!selection.add(&read, &taken, &[], (read[0].len() + read[2].len(), true)));
    assert_eq!(selection.parts, [[read[0].clone()], [read[2].clone()]]);
    let (acquired, others) =
        selection.divide(&taken, &expired(&selection.batches, &taken, &WallTime::new(1_005)));
    assert_eq!(acquired, [(2..3, 1), (4..5, 1), (10..12, 1)]);
    assert_eq!(
        others,
        [
            (0..2, Verdict::Accept),
            (3..4, Verdict::Expire),
            (8..10, Verdict::Accept),
            (12..20, Verdict::Unseen)
        ]
    );
    assert_eq!(Selection::default().divide(&taken[..1], &[]), (vec![], vec![(0..5, Verdict::Unseen)]));
}

#[test]
fn fetches_divide_an_unanswered_feed_and_a_refused_one_is_repeated() {
    let (status, feed) = (ShareStatus::default(), feed_of(&[batch(0, 10)], 0, &[], None));
    let mut ledger = Ledger::new(status, 100);
    ledger.send(&ShareOp::Feed(feed));
    ledger.send(&ShareOp::Take(ShareTake { max_records: 6, ..ShareTake::default() }));
    assert_eq!((ledger.cursor, ledger.takeable(6)), (10, 4));
    assert!(ledger.answer(status, &ShareReply::Refused));
    assert!(!ledger.answer(status, &ShareReply::Taken(Vec::new())));
    assert_eq!((ledger.cursor, ledger.takeable(6)), (0, 0));
    ledger.notice(ShareWork { can_take: true, has_dead: false });
    assert_eq!(ledger.takeable(6), 6);
}

#[test]
fn a_direct_delivery_ends_at_the_limit_on_records_or_locks() {
    for (records, whole_runs, free_locks, to, counts) in [
        (99, false, 99, 30, &[10, 10][..]),
        (10, true, 99, 20, &[10]),
        (11, true, 99, 30, &[10, 10]),
        (11, false, 99, 21, &[10, 1]),
        (3, true, 7, 7, &[7]),
        (3, true, 0, 0, &[]),
    ] {
        let mut feed = feed_of(&[batch(0, 10), batch(20, 10)], 0, &[], None);
        truncate(&mut feed, (records, whole_runs), free_locks);
        assert_eq!((feed.to, &Vec::from_iter(feed.runs.iter().map(|it| it.count))[..]), (to, counts));
    }
}

#[test]
fn direct_deliveries_use_up_locks_and_pause_at_the_limit_of_the_store() {
    let mut ledger = Ledger::new(ShareStatus::default(), 100);
    ledger.send(&ShareOp::FeedLocked { member: 1, feed: feed_of(&[batch(0, 10)], 0, &[], None) });
    assert_eq!((ledger.cursor, ledger.free_locks(), ledger.is_drained()), (10, 90, true));
    let status = ShareStatus { cursor: 10, locked: 10, ..ShareStatus::default() };
    ledger.answer(status, &ShareReply::LockLimit);
    assert_eq!((ledger.free_locks(), ledger.is_drained()), (90, false));
    for (taken, resumes) in [(vec![], false), (vec![records(0..1)], true)] {
        ledger.send(&ShareOp::Take(ShareTake { max_records: 1, ..ShareTake::default() }));
        ledger.answer(status, &ShareReply::Taken(taken));
        assert_eq!(ledger.is_drained(), resumes);
    }
}

#[test]
fn only_another_verdict_for_a_settled_record_is_a_contradiction() {
    let earlier = vec![(2..4, Verdict::Accept), (4..5, Verdict::Renew), (5..7, Verdict::Release)];
    assert!(!contradicts(
        &earlier,
        &vec![(0..2, Verdict::Release), (3..5, Verdict::Accept), (7..9, Verdict::Reject)]
    ));
    assert!(contradicts(&earlier, &vec![(0..6, Verdict::Accept)]));
}

#[test]
fn records_around_an_acknowledgement_are_no_redelivery() {
    let earlier = vec![(2..4, Verdict::Accept), (6..7, Verdict::Release)];
    assert!(!redelivers(&[records(0..2), records(4..6), records(7..9)], &earlier));
    assert!(redelivers(&[records(0..2), records(6..7)], &earlier));
}
