//! Proves what a reader of a compacted topic sees: for each key the newest record, at its offset, in its order, as it was
//! written; and what stays of tombstones, transactions and producers, and for how long.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::{Compression, Record, RecordBatchBuilder, RecordIter, Sequence};

use super::*;
use crate::compaction::offset_map::OffsetMap;
use crate::records::compress::compress;
use crate::records::decompress::unpacked_records;

const NOW: i64 = 1_000_000_000;
const RETENTION_MS: u64 = 500;

/// A record as a reader gets it.
type Read = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn all_of(batches: &[u8]) -> Vec<RecordBatch<'_>> {
    model::batches(batches).map(|batch| batch.unwrap()).inspect(|batch| batch.verify_crc().unwrap()).collect()
}

fn records_of(batch: &RecordBatch<'_>) -> Vec<Read> {
    let plain = unpacked_records(batch).unwrap();
    let records = RecordIter::new(&plain, batch.record_count(), batch.base_offset(), batch.base_timestamp());
    let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
    let read =
        |record: Record<'_>| (record.offset.0, record.timestamp, owned(record.key), owned(record.value));
    records.map(|record| read(record.unwrap())).collect()
}

fn read(batches: &[u8]) -> Vec<Read> {
    all_of(batches).iter().filter(|batch| !batch.is_control()).flat_map(records_of).collect()
}

/// Clean a log of one segment of which all from `dirty` on is dirty.
fn clean(batches: &[u8], dirty: i64, now_ms: i64, producers: &[LastOfProducer]) -> Vec<u8> {
    let end = all_of(batches).last().unwrap().next_offset();
    let mut keys = KeyIndex::new(OffsetMap::new([3, 4], 10_000, usize::MAX), Offset(dirty));
    assert!(keys.add(batches, Offset(0)).unwrap());
    assert_eq!(keys.end(), end);
    let mut filter = Filter::new(keys, producers.to_vec(), now_ms, RETENTION_MS);
    filter.begin(Offset(0));
    let mut out = Vec::new();
    filter.add(batches, &mut out).unwrap();
    filter.finish(end, &mut out);
    let mut next = Offset(0);
    for batch in all_of(&out) {
        assert_eq!(batch.base_offset(), next, "no offset is missing");
        next = batch.next_offset();
    }
    assert_eq!(next, end, "it ends where it did");
    out
}

fn batch(base: i64, records: &[(&str, Option<&str>)]) -> RecordBatchBuilder {
    let mut builder = RecordBatchBuilder::new(Offset(base)).leader_epoch(LeaderEpoch(2));
    for (at, (key, value)) in (0..).zip(records) {
        builder = builder.record(base * 10 + at, Some(key.as_bytes()), value.map(str::as_bytes));
    }
    builder
}

fn keys_at(batches: &[u8]) -> Vec<(i64, String)> {
    let key = |(offset, _, key, _): Read| (offset, String::from_utf8(key.unwrap()).unwrap());
    read(batches).into_iter().map(key).collect()
}

fn packed(plain: &Bytes, codec: Compression) -> Vec<u8> {
    let mut out = plain[..RecordBatch::HEADER_SIZE].to_vec();
    out[21..23].copy_from_slice(&codec.bits().to_be_bytes());
    compress(codec.into(), &plain[RecordBatch::HEADER_SIZE..], &mut out).unwrap();
    seal(&mut out);
    out
}

#[test]
fn a_reader_finds_the_newest_record_of_each_key_as_it_was_written() {
    let codecs =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut log, mut next) = (Vec::new(), 0);
        for _ in 0..random.i64(1..40) {
            let count = random.i64(1..8);
            let mut builder = RecordBatchBuilder::new(Offset(next));
            for _ in 0..count {
                let (key, value) = (random.u8(0..20).to_string(), random.u32(..).to_string().repeat(9));
                let value = random.bool().then_some(value.as_bytes());
                let headers: &[(&str, Option<&[u8]>)] =
                    if random.bool() { &[("h", Some(b"1"))] } else { &[] };
                builder =
                    builder.record_with_headers(random.i64(..NOW), Some(key.as_bytes()), value, headers);
            }
            log.extend(packed(&builder.build(), random.choice(codecs).unwrap()));
            next += count;
        }
        let before = read(&log);
        let newest: BTreeMap<_, _> = before.iter().map(|read| (read.2.clone(), read.0)).collect();
        let expected: Vec<Read> = before.iter().filter(|read| newest[&read.2] == read.0).cloned().collect();
        let cleaned = clean(&log, 0, NOW, &[]);
        assert_eq!(read(&cleaned), expected, "seed {seed}");
        let again = clean(&cleaned, next, NOW, &[]);
        assert_eq!(again, cleaned, "seed {seed}: there was nothing more to do");
        let lasting: Vec<Read> = expected.into_iter().filter(|read| read.3.is_some()).collect();
        let late = NOW + i64::try_from(RETENTION_MS).unwrap();
        assert_eq!(read(&clean(&cleaned, next, late, &[])), lasting, "seed {seed}: tombstones go in time");
    }
}

#[test]
fn a_batch_keeps_its_place_whatever_goes() {
    let log = [
        batch(0, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]).build(),
        batch(3, &[("a", Some("2")), ("c", Some("2"))]).build(),
        batch(5, &[("a", Some("3"))]).build(),
    ]
    .concat();
    let cleaned = clean(&log, 0, NOW, &[]);
    assert_eq!(keys_at(&cleaned), [(1, "b".into()), (4, "c".into()), (5, "a".into())]);
    let places = all_of(&cleaned);
    let places: Vec<_> =
        places.iter().map(|one| (one.base_offset().0, one.last_offset().0, one.record_count())).collect();
    assert_eq!(places, [(0, 2, 1), (3, 4, 1), (5, 5, 1)]);
    assert!(all_of(&cleaned).iter().all(|one| one.leader_epoch() == LeaderEpoch(2)));
    assert_eq!(
        cleaned[cleaned.len() - log.len() / 3..],
        log[log.len() - log.len() / 3..],
        "whole batches go as they are"
    );
}

#[test]
fn tombstones_stay_from_the_first_cleaning_on_for_the_time_that_the_topic_says() {
    let log = [batch(0, &[("a", Some("1")), ("b", None)]).build(), batch(2, &[("a", None)]).build()].concat();
    let once = clean(&log, 0, NOW, &[]);
    assert_eq!(read(&once), read(&log)[1..]);
    for one in all_of(&once) {
        assert!(one.has_delete_horizon());
        assert_eq!(one.base_timestamp(), NOW + i64::try_from(RETENTION_MS).unwrap());
    }
    let later = clean(&once, 3, NOW + 499, &[]);
    assert_eq!(later, once);
    assert_eq!(keys_at(&clean(&later, 3, NOW + 500, &[])), []);
}

#[test]
fn what_is_not_indexed_yet_and_what_was_cleaned_stays() {
    let log = [
        batch(0, &[("a", Some("1")), ("b", Some("1"))]).build(),
        batch(2, &[("a", Some("2"))]).build(),
        batch(3, &[("b", Some("2"))]).build(),
        batch(4, &[("b", Some("3"))]).build(),
    ]
    .concat();
    assert_eq!(keys_at(&clean(&log, 3, NOW, &[])), [(0, "a".into()), (2, "a".into()), (4, "b".into())]);
    let size = log.len() / 5 * 4;
    let mut keys = KeyIndex::new(OffsetMap::new([3, 4], 10_000, usize::MAX), Offset(0));
    let end = all_of(&log)[..3].iter().map(|one| one.size()).sum::<usize>();
    assert!(size > 0 && keys.add(&log[..end], Offset(0)).unwrap());
    let mut filter = Filter::new(keys, Vec::new(), NOW, RETENTION_MS);
    let mut out = Vec::new();
    filter.add(&log, &mut out).unwrap();
    assert_eq!(keys_at(&out), [(2, "a".into()), (3, "b".into()), (4, "b".into())]);
}

/// Batches with more keys than there is room for, in transactions and beside them.
#[test]
fn what_there_is_no_room_for_is_cleaned_the_next_time() {
    const KEYS: i64 = 100;
    let keys: Vec<String> = (0..KEYS).map(|key| key.to_string()).collect();
    let all = |value: Option<&'static str>| keys.iter().map(|key| (&**key, value)).collect::<Vec<_>>();
    let log = [
        batch(0, &all(Some("1"))).build(),
        written_by(1, 0, batch(KEYS, &all(Some("committed")))),
        marker(2 * KEYS, 1, true),
        written_by(1, 100, batch(2 * KEYS + 1, &all(Some("aborted")))),
        marker(3 * KEYS + 1, 1, false),
        batch(3 * KEYS + 2, &all(None)).build(),
    ]
    .concat();
    let end = Offset(4 * KEYS + 2);
    let (mut cleaned, mut from, mut cleanings) = (log.clone(), Offset(0), 0);
    while from < end {
        let mut keys = KeyIndex::new(OffsetMap::new([3, 4], u64::MAX, 0), from);
        keys.add(&cleaned, Offset(0)).unwrap();
        assert!(keys.end() > from && !keys.has_open_transactions(), "{from}");
        from = keys.end();
        let mut filter = Filter::new(keys, Vec::new(), NOW, RETENTION_MS);
        let mut out = Vec::new();
        filter.add(&cleaned, &mut out).unwrap();
        // Nobody is misled on the way.
        let newest = |batches: &[u8]| -> BTreeMap<_, _> {
            let counting =
                read(batches).into_iter().filter(|read| read.3.as_deref() != Some(&b"aborted"[..]));
            counting.map(|read| (read.2, read.3)).collect()
        };
        assert_eq!(newest(&out), newest(&log), "up to {from}");
        (cleaned, cleanings) = (out, cleanings + 1);
    }
    assert!(cleanings > 10, "{cleanings}");
    assert_eq!(read(&cleaned), read(&log)[3 * 100..]);
    let tombstones: Vec<_> =
        all_of(&cleaned).into_iter().filter(|one| !one.is_control() && one.record_count() > 0).collect();
    assert!(tombstones.iter().all(|one| one.has_delete_horizon()));
}

#[test]
fn the_time_of_a_tombstone_does_not_begin_before_older_records_of_its_key_go() {
    let indexed = [batch(0, &[("a", Some("1"))]).build(), batch(1, &[("b", None)]).build()].concat();
    let log = [&indexed[..], &batch(2, &[("a", None)]).build()].concat();
    let mut keys = KeyIndex::new(OffsetMap::new([3, 4], 10, usize::MAX), Offset(0));
    assert!(keys.add(&indexed, Offset(0)).unwrap());
    let (mut filter, mut out) = (Filter::new(keys, Vec::new(), NOW, RETENTION_MS), Vec::new());
    filter.add(&log, &mut out).unwrap();
    assert_eq!(read(&out), read(&log));
    let begun: Vec<bool> = all_of(&out).iter().map(|one| one.has_delete_horizon()).collect();
    assert_eq!(begun, [false, true, false]);
}

/// A restored log, a mirror or a follower can have old records followed by what the source has compacted since.
#[test]
fn a_copied_tombstone_or_marker_gets_a_new_horizon() {
    let old = [batch(0, &[("a", Some("1"))]).build(), written_by(1, 0, batch(1, &[("b", Some("aborted"))]))];
    let source = [&old[..], &[batch(2, &[("a", None)]).build(), marker(3, 1, false)]].concat().concat();
    let source = clean(&clean(&source, 0, NOW, &[]), 4, NOW, &[]);
    let dated = |log: &[u8]| {
        Vec::from_iter(all_of(log).iter().filter(|it| it.has_delete_horizon()).map(|it| it.bytes().to_vec()))
    };
    let copy = [old.concat(), dated(&source).concat()].concat();
    let later = NOW + 10_000;
    let cleaned = clean(&copy, 0, later, &[]);
    assert_eq!(read(&cleaned), read(&source));
    assert_eq!(dated(&clean(&cleaned, 4, later + 499, &[])).len(), 2);
    assert_eq!(dated(&clean(&cleaned, 4, later + 500, &[])).len(), 0);
}

/// The end of a transaction.
fn marker(offset: i64, producer: i64, commit: bool) -> Bytes {
    let key = [0, 0, 0, u8::from(commit)];
    RecordBatchBuilder::new(Offset(offset))
        .attributes(0x30)
        .producer(ProducerId(producer), ProducerEpoch(0), Sequence::NONE)
        .record(7, Some(&key), Some(&[0; 6]))
        .build()
}

fn written_by(producer: i64, sequence: i32, builder: RecordBatchBuilder) -> Bytes {
    builder.attributes(0x10).producer(ProducerId(producer), ProducerEpoch(0), Sequence(sequence)).build()
}

#[test]
fn of_transactions_what_was_committed_counts_and_their_ends_go_last() {
    let log = [
        batch(0, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]).build(),
        written_by(1, 0, batch(3, &[("a", Some("aborted"))])),
        written_by(2, 0, batch(4, &[("b", Some("committed"))])),
        marker(5, 1, false),
        marker(6, 2, true),
        written_by(1, 1, batch(7, &[("c", Some("committed"))])),
        marker(8, 1, true),
    ]
    .concat();
    let cleaned = clean(&log, 0, NOW, &[]);
    assert_eq!(keys_at(&cleaned), [(0, "a".into()), (4, "b".into()), (7, "c".into())]);
    let markers = |batches: &[u8]| -> Vec<i64> {
        all_of(batches)
            .iter()
            .filter(|one| one.is_control() && one.record_count() > 0)
            .map(|one| one.base_offset().0)
            .collect()
    };
    assert_eq!(markers(&cleaned), [5, 6, 8]);
    // Nothing is left of the one that was aborted, so its end gets a date.
    let again = clean(&cleaned, 9, NOW, &[]);
    assert_eq!(markers(&again), [5, 6, 8]);
    assert_eq!(markers(&clean(&again, 9, NOW + 500, &[])), [6, 8]);
}

#[test]
fn a_transaction_whose_end_is_not_met_is_told() {
    let log =
        [written_by(1, 0, batch(0, &[("a", Some("1"))])), batch(1, &[("a", Some("2"))]).build()].concat();
    let mut keys = KeyIndex::new(OffsetMap::new([3, 4], 10, usize::MAX), Offset(0));
    assert!(keys.add(&log, Offset(0)).unwrap());
    assert!(keys.has_open_transactions());
    keys.stop_noting_keys();
    assert!(!keys.add(&marker(2, 1, true), Offset(2)).unwrap());
    assert!(!keys.has_open_transactions());
    assert_eq!(keys.end(), Offset(2));
}

#[test]
fn the_last_batch_of_a_producer_stays_without_its_records() {
    let log = [
        written_by(5, 0, batch(0, &[("a", Some("1")), ("b", Some("1"))])),
        marker(2, 5, true),
        batch(3, &[("a", Some("2")), ("b", Some("2"))]).build(),
    ]
    .concat();
    let last = LastOfProducer { id: ProducerId(5), epoch: ProducerEpoch(0), last_offset: Some(Offset(1)) };
    let cleaned = clean(&log, 0, NOW, &[last]);
    let first = all_of(&cleaned)[0];
    assert_eq!(
        (first.record_count(), first.base_sequence(), first.last_sequence()),
        (0, Sequence(0), Sequence(1))
    );
    assert_eq!(first.producer_id(), ProducerId(5));
    assert_eq!(clean(&cleaned, 5, NOW, &[last]), cleaned);
    // The producer was forgotten.
    assert!(
        all_of(&clean(&log, 0, NOW, &[]))
            .iter()
            .all(|one| one.producer_id() != ProducerId(5) || one.is_control())
    );
    let ended = LastOfProducer { last_offset: None, ..last };
    let late = clean(&clean(&clean(&log, 0, NOW, &[ended]), 5, NOW, &[ended]), 5, NOW + 500, &[ended]);
    let kept = all_of(&late)[1];
    assert!(kept.is_control() && kept.record_count() == 0 && kept.producer_epoch() == ProducerEpoch(0));
}

#[test]
fn damage_is_told_and_never_compacted_away() {
    let log = [batch(0, &[("a", Some("1"))]).build(), batch(1, &[("a", Some("2"))]).build()].concat();
    for at in 0..log.len() {
        // The leader epoch is outside of every checksum; a higher offset may be what compaction has left.
        let at_of_batch = at % (log.len() / 2);
        if (12..16).contains(&at_of_batch) || at_of_batch < 8 {
            continue;
        }
        let mut bad = log.clone();
        bad[at] ^= 0x80;
        let mut keys = KeyIndex::new(OffsetMap::new([3, 4], 10, usize::MAX), Offset(0));
        assert!(keys.add(&bad, Offset(0)).is_err(), "byte {at}");
    }
}

/// Clean pieces of a log as `upkeep::clean` does. Returns the result, and how many batches were skipped.
fn clean_in_pieces(
    log: &[Bytes],
    (dirty, keys_max): (Offset, u64),
    producers: &[LastOfProducer],
    pieces: Option<&mut fastrand::Rng>,
) -> (Vec<u8>, usize) {
    let mut keys = KeyIndex::new(OffsetMap::new([3, 4], keys_max, usize::MAX), dirty);
    let whole = log.concat();
    let batches = all_of(&whole);
    if let Some(random) = pieces {
        let mut at = 0;
        while at < log.len() {
            // Positions count batches here.
            let end = log.len().min(at + random.usize(1..5));
            keys.add_piece(&log[at..end].concat(), batches[at].base_offset(), end.try_into().unwrap())
                .unwrap();
            at = end;
        }
    } else {
        keys.add(&whole, Offset(0)).unwrap();
    }
    let mut filter = Filter::new(keys, producers.to_vec(), NOW, RETENTION_MS);
    let (mut out, mut at, mut skipped) = (Vec::new(), 0, 0);
    filter.begin(Offset(0));
    while at < log.len() {
        if let Some((end, next)) = filter.skip(batches[at].base_offset()) {
            let end = usize::try_from(end).unwrap();
            assert_eq!(next, batches[end - 1].next_offset());
            (skipped, at) = (skipped + end - at, end);
        } else {
            filter.add(&log[at], &mut out).unwrap();
            at += 1;
        }
    }
    filter.finish(batches.last().unwrap().next_offset(), &mut out);
    (out, skipped)
}

#[test]
fn skipping_superseded_pieces_changes_no_byte_of_the_result() {
    let mut skipped = 0;
    for seed in 0..500 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut log, mut next, mut epoch) = (Vec::new(), 0, 0);
        let mut last_offsets = BTreeMap::new();
        for _ in 0..random.i64(1..60) {
            epoch += i32::from(random.u8(..12) == 0);
            let mut builder = RecordBatchBuilder::new(Offset(next)).leader_epoch(LeaderEpoch(epoch));
            for _ in 0..random.i64(1..4) {
                let key = if random.u8(..8) == 0 { next + 10 } else { random.i64(0..4) }.to_string();
                let value = (random.u8(..8) > 0).then_some(&b"value"[..]);
                builder = builder.record(random.i64(0..NOW), Some(key.as_bytes()), value);
                next += 1;
            }
            if random.u8(..4) == 0 {
                let id = ProducerId(random.i64(0..4));
                builder = builder.producer(id, ProducerEpoch(0), Sequence(0));
                builder = if id.0 == 0 { builder.attributes(0x10) } else { builder };
                last_offsets.insert(id, Offset(next - 1));
            }
            log.push(builder.build());
        }
        let last = |(id, offset)| LastOfProducer { id, epoch: ProducerEpoch(0), last_offset: Some(offset) };
        let producers: Vec<_> = last_offsets.into_iter().map(last).collect();
        let reach = (Offset(random.i64(0..=next / 2)), if random.bool() { 1 } else { 1_000 });
        let (expected, _) = clean_in_pieces(&log, reach, &producers, None);
        let (found, count) = clean_in_pieces(&log, reach, &producers, Some(&mut random));
        assert!(found == expected, "seed {seed}");
        skipped += count;
    }
    assert!(skipped > 1_000, "{skipped}");
}
