//! Damaged and foreign records are errors, never panics.

use fastrand::Rng;
use model::{Offset, RecordBatch, RecordBatchBuilder};
use queue_types::*;

use super::fixtures::*;
use super::single::{Single, config};
use crate::log::cache::Cache;
use crate::state::entry::Body;
use crate::{BadRecord, Live, Loader, Now, Store, anchors};

/// The batches from a checkpoint on, with a live set and most kinds of effects.
fn sample() -> Vec<Vec<u8>> {
    let mut it = Single::cold();
    let queue = it.declare(QueueSettings { max_priority: 1, ..with_dead_letters() });
    let remote = it.topology.declare(1, plain());
    it.topology.bind("dead", &[remote], Some("topic"));
    for consumer in 0..2 {
        it.wait(600);
        it.send((0..12).map(|n| publish(queue, message(n.into(), Some(n % 2), Some(9000)), (n % 3).into())));
        it.send(super::sources::sample_commands(10 * consumer));
        it.wait(2);
        it.get(queue);
        it.call(attach(queue, consumer, 1, 0));
        it.settle_all(queue, Settlement::Fail);
        it.settle_all(queue, Settlement::Reject);
    }
    it.call(Command::Redrive { queue, limit: 1 });
    it.send([Command::Purge { queue }, Command::Delete { queue, if_unused: false, if_empty: false }]);
    let from = anchors(&it.node.batch_at(it.node.end() - 1).bytes).unwrap().replay_from;
    it.node.log.range(from + 1..).map(|(_, batch)| batch.bytes.to_vec()).collect()
}

fn load(batches: &[Vec<u8>]) -> Result<Store, BadRecord> {
    let mut loader = Loader::new(config());
    loader.replay(&batches.concat())?;
    loader.finish(Now::default())
}

#[test]
fn batches_are_what_the_general_builder_makes() {
    for bytes in sample() {
        let batch = RecordBatch::parse(&bytes).unwrap();
        let builder = RecordBatchBuilder::new(batch.base_offset());
        let builder = batch.iter().flatten().fold(builder, |to, it| to.record(it.timestamp, None, it.value));
        assert_eq!(builder.build(), bytes);
    }
}

#[test]
fn incomplete_and_foreign_logs_are_refused() {
    let mut batches = sample();
    assert!(load(&batches).is_ok());
    assert_eq!(load(&batches[1..]).err(), Some(BadRecord("replay does not start at a checkpoint")));
    batches.remove(2);
    assert_eq!(load(&batches).err(), Some(BadRecord("gap between batches")));
    let later = RecordBatchBuilder::new(Offset(0)).record(0, None, Some(&[2; 40])).build();
    assert_eq!(anchors(&later), Err(BadRecord("unknown format version")));
}

#[test]
fn damaged_batches_cause_no_panic() {
    let (sample, mut rng) = (sample(), Rng::with_seed(from_env("QUEUE_SEED", 0)));
    let (rounds, mut refused) = (50 * from_env("QUEUE_WALKS", 40), 0);
    for _ in 0..rounds {
        let mut batches = sample.clone();
        let batch = rng.choice(&mut batches).unwrap();
        let base = RecordBatch::parse(batch).unwrap().base_offset().0.cast_unsigned();
        let at = rng.usize(..batch.len());
        let largest_varint = [0xff; 9].into_iter().chain([1]);
        match rng.u8(..8) {
            0 => batch.truncate(at),
            1 | 2 => batch[at..].iter_mut().zip(largest_varint).for_each(|(byte, new)| *byte = new),
            _ => batch[at] ^= 1 << rng.u8(..8),
        }
        if let Ok(live) = Live::decode(batch) {
            let bytes = live.bytes_in(1..live.below());
            assert!(
                live.start() <= live.below()
                    && (bytes <= live.bytes() || (bytes == u64::MAX && live.contains(1)))
            );
        }
        let (mut cache, mut reads) = (Cache::new(u64::MAX, 1 << 20), Vec::new());
        cache.read_ahead((base..base + 3).map(Body::page));
        cache.poll(0, u64::MAX, &mut reads);
        assert_eq!(cache.read_done(reads[0].id, &[batch.clone().into()]).is_ok(), cache.memory() > 0);
        refused += u64::from(load(&batches).is_err());
    }
    assert!(refused > rounds / 4);
}

#[test]
fn a_transaction_decodes_unless_it_is_nested() {
    let parts = vec![
        publish(QueueId(1), message(2, None, None), 3),
        settle(QueueId(4), EntryId(5), Settlement::Fail),
    ];
    let decoded =
        |command: &Command| postcard::from_bytes::<Command>(&postcard::to_vec(command).unwrap()).ok();
    let flat = Command::Transaction(parts);
    assert_eq!(decoded(&flat).as_ref(), Some(&flat));
    assert_eq!(decoded(&Command::Transaction(vec![flat])), None);
}

#[test]
fn a_live_set_counts_records_and_bytes_in_ranges() {
    let mut live = Live::new(5000);
    (1000..6000).step_by(2).for_each(|offset| live.insert(Body { offset, bytes: 91 }));
    assert_eq!((live.start(), live.bytes()), (1000, 200_000));
    assert_eq!((live.count_in(1010..4010), live.bytes_in(1010..4010)), (1500, 150_000));
    assert_eq!((live.count_in(4990..5010), live.count_in(0..1000), live.bytes_in(7..7)), (15, 0, 0));
    live.keep_through(1009);
    assert_eq!((live.start(), live.contains(1009), live.contains(1011)), (0, true, false));
    assert_eq!((live.count_in(990..1020), live.count_in(5..9)), (25, 4));
    assert_eq!((live.bytes_in(1009..4010), live.bytes_in(1010..4010)), (u64::MAX, 150_000));
}
