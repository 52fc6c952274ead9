use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use model::{NodeId, Offset, PartitionId, RecordBatchBuilder, TopicId, TopicPartition, Uuid};

use super::*;
use crate::commit::journal::entry::{EntryBuilder, EntryId, LogEnd};
use crate::dir::checkpoint::format_partition_metadata;
use crate::dir::meta_properties::MetaProperties;
use crate::segment::file_name;
use crate::segment::tail::to_u64;

const TOPIC: TopicId = Uuid([7; 16]);

/// A data directory with one log. Its segments start at 0, 6 and 12, and have three batches of two records each.
struct Fixture(PathBuf);

fn name() -> TopicPartition {
    TopicPartition::new("t", PartitionId(0))
}

fn batch(base: i64, value: &[u8]) -> Vec<u8> {
    RecordBatchBuilder::new(Offset(base))
        .record(5, Some(b"key"), Some(value))
        .record(5, None, None)
        .build()
        .to_vec()
}

fn batches(bases: std::ops::Range<i64>) -> Vec<u8> {
    bases.step_by(2).flat_map(|base| batch(base, b"value")).collect()
}

impl Fixture {
    fn new(test: &str) -> Self {
        let this = Self(std::env::temp_dir().join(format!("millrace-salvage-{}-{test}", std::process::id())));
        fs::create_dir_all(this.0.join("t-0")).unwrap();
        let meta = MetaProperties { cluster_id: "c".into(), node_id: NodeId(1), directory_id: Uuid([1; 16]) };
        this.write("meta.properties", &meta.format());
        this.write("recovery-point-offset-checkpoint", b"0\n1\nt 0 18\n");
        this.write("log-start-offset-checkpoint", b"0\n1\nt 0 0\n");
        this.write(".kafka_cleanshutdown", b"");
        this.write("t-0/partition.metadata", &format_partition_metadata(TOPIC));
        [0, 6, 12].into_iter().for_each(|base| this.write(&segment(base), &batches(base..base + 6)));
        this
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.0.join(name), content).unwrap();
    }

    /// The lost offsets, and all batches.
    fn examine(&self) -> (Vec<(i64, i64)>, Vec<u8>) {
        let log = Directory::open(&self.0, true).unwrap().examine(&name(), TOPIC, false).unwrap();
        let mut bytes = Vec::new();
        log.replay(Offset::ZERO, &mut |batch| bytes.extend_from_slice(batch.bytes())).unwrap();
        (log.lost.iter().map(|it| (it.offsets.start.0, it.offsets.end.0)).collect(), bytes)
    }

    fn repair(&self) -> PathBuf {
        let (expected, mut dir) = (self.examine().1, Directory::open(&self.0, false).unwrap());
        dir.replace(&dir.examine(&name(), TOPIC, false).unwrap()).unwrap();
        let kept = dir.commit("report").unwrap().unwrap();
        let again = Directory::open(&self.0, true).unwrap();
        assert!(again.damage().is_empty() && !again.examine(&name(), TOPIC, false).unwrap().is_damaged());
        assert_eq!(self.examine(), (vec![], expected));
        kept
    }

    fn files(&self, below: &str) -> BTreeMap<String, Vec<u8>> {
        let dir = self.0.join(below);
        list(&dir)
            .unwrap()
            .into_iter()
            .map(|name| (name.clone(), fs::read(dir.join(name)).unwrap()))
            .collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

fn segment(base: i64) -> String {
    format!("t-0/{}", file_name(Offset(base), "log"))
}

#[test]
fn any_single_bit_is_corrected() {
    let (it, size) = (Fixture::new("bit"), batch(0, b"value").len());
    for base in [6, 12] {
        // No checksum covers the leader epoch.
        for bit in (8 * size..24 * size).filter(|bit| !(12..16).contains(&(bit / 8 % size))) {
            let mut bytes = batches(base..base + 6);
            bytes[bit / 8] ^= 1 << (bit % 8);
            it.write(&segment(base), &bytes);
            assert!(it.examine() == (vec![], batches(0..18)), "bit {bit} of segment {base}");
        }
        it.repair();
    }
}

#[test]
fn damage_costs_only_the_batches_that_it_touches() {
    let size = batch(0, b"value").len();
    for (base, zeroed, lost) in [
        (6, size + 62..size + 70, (8, 10)),
        (6, size - 8..size + 30, (6, 10)),
        (6, 0..20, (6, 8)),
        (6, 2 * size..3 * size, (10, 12)),
        (12, size + 9..3 * size, (14, 18)),
    ] {
        let (it, mut bytes) = (Fixture::new("range"), batches(base..base + 6));
        bytes[zeroed.clone()].fill(0);
        it.write(&segment(base), &bytes);
        assert_eq!(it.examine().0, [lost], "{zeroed:?}");
        assert_eq!(fs::read(it.repair().join("old").join(segment(base))).unwrap(), bytes);
    }
}

#[test]
fn a_missing_file_keeps_its_offsets() {
    for (missing, lost) in
        [(segment(0), (0, 6)), (segment(6), (6, 12)), (segment(12), (12, 18)), ("t-0".into(), (0, 18))]
    {
        let it = Fixture::new("missing");
        fs::remove_file(it.0.join(&missing)).or_else(|_| fs::remove_dir_all(it.0.join(&missing))).unwrap();
        assert_eq!(it.examine().0, [lost], "{missing}");
        it.repair();
    }
}

#[test]
fn without_segments_and_checkpoints_a_snapshot_keeps_the_offsets() {
    let it = Fixture::new("snapshot");
    let checkpoints = ["recovery-point-offset-checkpoint", "log-start-offset-checkpoint"].map(str::to_owned);
    for file in [0, 6, 12].map(segment).into_iter().chain(checkpoints) {
        fs::remove_file(it.0.join(file)).unwrap();
    }
    it.write(&segment(18).replace(".log", ".snapshot"), b"");
    assert_eq!(it.examine().0, [(0, 18)]);
    it.repair();
}

#[test]
fn without_its_recovery_point_the_high_watermark_shows_that_a_log_lost_its_end() {
    let it = Fixture::new("watermark");
    it.write("recovery-point-offset-checkpoint", b"garbage");
    it.write("replication-offset-checkpoint", b"0\n1\nt 0 18\n");
    it.write(&segment(12), &batches(12..14));
    assert_eq!(it.examine().0, [(14, 18)]);
    it.repair();
}

#[test]
fn after_a_crash_its_index_shows_that_the_first_segment_is_missing() {
    let it = Fixture::new("first");
    fs::remove_file(it.0.join(".kafka_cleanshutdown")).unwrap();
    fs::rename(it.0.join(segment(0)), it.0.join(format!("{}.deleted", segment(0)))).unwrap();
    it.write(&segment(0).replace(".log", ".index"), b"");
    assert!(it.examine().0.is_empty());
    fs::remove_file(it.0.join(format!("{}.deleted", segment(0)))).unwrap();
    assert_eq!(it.examine().0, [(0, 6)]);
    it.repair();
}

#[test]
fn a_batch_inside_a_value_is_not_taken_for_the_next_one() {
    let (it, mut outer) = (Fixture::new("inside"), batch(6, &batches(6..10)));
    outer[..20].fill(0);
    it.write(&segment(6), &[outer, batches(8..12)].concat());
    assert_eq!(it.examine().0, [(6, 8)]);
}

#[test]
fn an_unfinished_write_is_no_damage() {
    let it = Fixture::new("torn");
    it.write(
        &segment(12),
        &[batches(12..20), batch(20, b"value")[..70].to_vec(), vec![0; 500], batch(26, b"")].concat(),
    );
    assert!(it.examine() == (vec![], batches(0..20)));
}

#[test]
fn a_damaged_journal_gives_its_other_entries() {
    let size = to_u64(batch(0, b"value").len());
    for (damage, lost) in [(0b1, vec![]), (0b11, vec![(20, 22)])] {
        let (it, mut journal) = (Fixture::new("journal"), vec![0; 16 * 4096]);
        fs::remove_file(it.0.join(".kafka_cleanshutdown")).unwrap();
        it.write(&segment(12), &[batches(12..18), vec![0; 4096]].concat());
        for (page, sequence) in journal.chunks_mut(4096).zip(0..4_u64) {
            let (mut builder, bytes) =
                (EntryBuilder::default(), batch(16 + 2 * sequence.cast_signed(), b"value"));
            builder.begin();
            if sequence > 0 {
                builder.add(
                    (TOPIC, &name()),
                    (Offset(12), (2 + sequence) * size),
                    bytes.len(),
                    [&bytes].into_iter(),
                );
            }
            let entry = builder.finish(EntryId { generation: 9, sequence }, 0);
            page[..entry.len()].copy_from_slice(entry);
        }
        journal[2 * 4096 + 100] ^= damage;
        it.write("journal-0", &journal);
        assert_eq!(it.examine().0, lost);
        assert!(it.examine().1.ends_with(&batch(22, b"value")));
        assert!(it.repair().join("old/journal-0").exists());
    }
}

#[test]
fn entries_before_a_lost_truncation_do_not_replace_newer_records() {
    let (old, new, position) = (batches(18..22), batch(18, b"newer"), to_u64(batches(12..18).len()));
    for is_journaled in [false, true] {
        let (it, mut journal) = (Fixture::new("truncated"), vec![0; 16 * 4096]);
        fs::remove_file(it.0.join(".kafka_cleanshutdown")).unwrap();
        let written = if is_journaled { Vec::new() } else { new.clone() };
        it.write(&segment(12), &[batches(12..18), written].concat());
        for (page, sequence) in journal.chunks_mut(4096).zip(0..4_u64) {
            let (mut builder, place) = (EntryBuilder::default(), (Offset(12), position));
            builder.begin();
            match sequence {
                1 => builder.add((TOPIC, &name()), place, old.len(), [&old].into_iter()),
                2 => builder.add_end((TOPIC, &name()), LogEnd::From(Offset(18))),
                3 if is_journaled => builder.add((TOPIC, &name()), place, new.len(), [&new].into_iter()),
                _ => {}
            }
            let entry = builder.finish(EntryId { generation: 9, sequence }, 0);
            page[..entry.len()].copy_from_slice(entry);
        }
        journal[2 * 4096..3 * 4096].fill(0);
        it.write("journal-0", &journal);
        assert!(it.examine() == (vec![], [batches(0..18), new.clone()].concat()), "{is_journaled}");
        it.repair();
    }
}

#[test]
fn a_missing_segment_is_written_again_from_the_journal() {
    let (it, mut journal, bytes) = (Fixture::new("journaled"), vec![0; 16 * 4096], batches(12..18));
    fs::remove_file(it.0.join(".kafka_cleanshutdown")).unwrap();
    fs::remove_file(it.0.join(segment(12))).unwrap();
    for (page, sequence) in journal.chunks_mut(4096).zip(0..2_u64) {
        let mut builder = EntryBuilder::default();
        builder.begin();
        if sequence > 0 {
            builder.add((TOPIC, &name()), (Offset(12), 0), bytes.len(), [&bytes].into_iter());
        }
        let entry = builder.finish(EntryId { generation: 9, sequence }, 0);
        page[..entry.len()].copy_from_slice(entry);
    }
    it.write("journal-0", &journal);
    it.repair();
    assert!(it.examine() == (vec![], batches(0..18)));
}

#[test]
fn an_interrupted_repair_is_finished_by_the_next_one() {
    for steps in 0..3 {
        let it = Fixture::new("interrupted");
        it.write(&segment(6), b"damaged");
        let (before, mut dir) = (it.files("t-0"), Directory::open(&it.0, false).unwrap());
        dir.replace(&dir.examine(&name(), TOPIC, false).unwrap()).unwrap();
        assert_eq!(it.files("t-0"), before);
        let pending = it.0.join("repair-pending");
        fs::rename(it.0.join("repair-staging"), &pending).unwrap();
        fs::create_dir_all(pending.join("old/t-0")).unwrap();
        let [old, new] = ["old", "new"].map(|kind| pending.join(kind).join(segment(6)));
        for (from, to) in [(it.0.join(segment(6)), old), (new, it.0.join(segment(6)))].into_iter().take(steps)
        {
            fs::rename(from, to).unwrap();
        }
        assert!(Directory::open(&it.0, true).is_err());
        let kept = Directory::open(&it.0, false).unwrap().resumed().unwrap().to_owned();
        assert_eq!(fs::read(kept.join("old").join(segment(6))).unwrap(), b"damaged");
        assert!(it.examine().0.is_empty() && it.files("t-0").contains_key("compacted"));
    }
}
