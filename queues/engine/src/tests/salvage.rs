//! Takes each batch out of a log in turn, and checks what a salvage makes of the rest.

use std::collections::BTreeSet;
use std::ops::Range;

use queue_types::*;

use super::fixtures::{attach, message, number_of, plain, publish, with_dead_letters};
use super::single::{Single, config};
use super::sources::sample_commands;
use crate::log::format;
use crate::pipe::Pipe;
use crate::salvage::{Loss, Salvager};
use crate::{Batch, Config};

/// Messages below this number are acknowledged, and those from the second on do not exist.
const ACKNOWLEDGED: u64 = 6;
const PUBLISHED: u64 = 40;

/// A store with pages, timers, returned and dead messages, a share-partition and a feed. Returns the queues too.
fn used_store(checkpoint_bytes: u64) -> (Single, [QueueId; 2]) {
    let mut it = Single::new(Config { page_entries: 4, heap_entries: 3, checkpoint_bytes, ..config() });
    let (work, dead) = (it.declare(with_dead_letters()), it.declare(plain()));
    it.topology.bind("dead", &[dead], None);
    (0..10).for_each(|round| it.fill(work, 3 * round..3 * round + 3));
    it.send(sample_commands(0));
    for how in [Settlement::Ack, Settlement::Ack, Settlement::Reject, Settlement::Requeue] {
        it.send([attach(work, 1, 3, 0)]);
        it.send([Command::Detach { queue: work, consumer: ConsumerId(1) }]);
        assert_eq!(it.settle_all(work, how).len(), 3);
    }
    for number in 30..PUBLISHED {
        it.send([publish(work, message(number, None, None), 50 * number - 1_400)]);
        it.wait(30);
    }
    it.send([attach(work, 2, 2, 0)]);
    (it, [work, dead])
}

/// Replace the leader by one that loads the salvaged log.
fn salvage(it: &mut Single, lost: Range<u64>) -> Vec<Loss> {
    let (end, mut salvager) = (it.node.end(), Salvager::new(vec![lost.clone()]));
    it.node.log.retain(|_, batch| !lost.contains(&batch.base));
    it.node.log.values().for_each(|batch| salvager.replay(&batch.bytes));
    let salvaged =
        salvager.finish(end, 0, &mut |at| Some(it.node.log.range(at + 1..).next()?.1.bytes.to_vec()));
    it.node.log.extend(salvaged.batches.into_iter().map(|batch| (batch.end, batch)));
    it.node.committed = it.node.end();
    it.node.fail_over(it.now);
    it.node.store.check_invariants().unwrap();
    (it.pipe, it.deliveries) = (Pipe::new(2, 1 << 20), Vec::new());
    it.pipe.connected();
    salvaged.losses
}

fn drain(it: &mut Single, queues: [QueueId; 2]) -> BTreeSet<u64> {
    it.send(queues.into_iter().zip(5..).map(|(queue, consumer)| attach(queue, consumer, 0, 0)));
    it.send([publish(queues[0], message(PUBLISHED, None, None), 0)]);
    it.wait(10_000);
    it.node.check_replay(it.now);
    it.deliveries.iter().map(|(_, delivery)| number_of(&delivery.message)).collect()
}

/// The messages whose bodies are in a batch.
fn bodies(batch: &Batch) -> BTreeSet<u64> {
    let records = format::records(&format::first_batch(&batch.bytes).unwrap());
    let values: Vec<_> = records.map(|record| record.unwrap().1).collect();
    (0..PUBLISHED).filter(|it| values.contains(&&message(*it, None, None).as_bytes()[..])).collect()
}

#[test]
fn a_lost_batch_costs_only_the_messages_that_are_reported() {
    for checkpoint_bytes in [1 << 20, 900] {
        let batches: Vec<Batch> = used_store(checkpoint_bytes).0.node.log.into_values().collect();
        assert!(batches.len() > 10);
        for batch in batches {
            let (mut it, queues) = used_store(checkpoint_bytes);
            let losses = salvage(&mut it, batch.base..batch.end);
            let delivered = drain(&mut it, queues);
            let missing: BTreeSet<_> =
                (ACKNOWLEDGED..=PUBLISHED).filter(|it| !delivered.contains(it)).collect();
            let reported = losses.iter().map(|loss| match loss {
                Loss::Messages { count, .. } | Loss::Changes { messages_max: count, .. } => *count,
                _ => 0,
            });
            let case = format!("{checkpoint_bytes}, {}: {missing:?} are missing, {losses:?}", batch.base);
            assert!(missing.len() as u64 <= reported.sum() && !missing.contains(&PUBLISHED), "{case}");
            // With checkpoints, the batch may also have had the only page that names a message.
            assert!(checkpoint_bytes == 900 || missing.is_subset(&bodies(&batch)), "{case}");
        }
    }
}

#[test]
fn acknowledged_messages_are_no_loss() {
    let (mut it, queues) = used_store(1 << 20);
    let batch = it.node.log.values().find(|batch| bodies(batch).contains(&4)).unwrap().clone();
    let losses = salvage(&mut it, batch.base..batch.end);
    assert!(!losses.iter().any(|loss| matches!(loss, Loss::Messages { .. })), "{losses:?}");
    assert_eq!(drain(&mut it, queues), (ACKNOWLEDGED..=PUBLISHED).collect());
}

#[test]
fn an_intact_store_stays_as_it_is() {
    let (mut it, queues) = used_store(900);
    assert_eq!(salvage(&mut it, 0..0), []);
    assert_eq!(drain(&mut it, queues), (ACKNOWLEDGED..=PUBLISHED).collect());
}

#[test]
fn a_store_that_has_lost_everything_is_empty() {
    let (mut it, queues) = used_store(1 << 20);
    let end = it.node.end();
    assert_eq!(salvage(&mut it, 0..end), [Loss::Changes { offsets: 0..end, messages_max: end - 1 }]);
    assert_eq!(drain(&mut it, queues), BTreeSet::from([PUBLISHED]));
}
