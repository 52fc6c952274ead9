//! Proves the rules for epochs that no short run gets to, also across the record in the log. tests/conformance/kafka/tools-compared asks
//! Apache Kafka for the others.

use model::{PartitionId, Producer, ProducerId, TopicPartition};

use super::TransactionError::{Concurrent, Fenced, InvalidMapping, InvalidState, NeedsProducerId};
use super::rules::{Ruling, decide};
use super::{Operation, Transaction, TransactionError};

const LAST: Producer = Producer::new(1, i16::MAX - 1);
const NEXT: Producer = Producer::new(2, 0);

/// Carry out an operation with its markers, by a coordinator that is replaced behind every record.
fn operate(known: &mut Transaction, operation: &Operation) -> Result<Producer, TransactionError> {
    let ruling = decide(Some(known), operation, Some(NEXT.id), 0)?;
    if let Ruling::Change(next) | Ruling::AbortFirst(next) = &ruling {
        *known = Transaction::of(next.value()).unwrap();
    }
    if known.state.is_prepared() {
        *known = Transaction::of(known.completed().value()).unwrap();
    }
    if matches!(ruling, Ruling::AbortFirst(_)) { operate(known, operation) } else { Ok(known.producer) }
}

const fn init(expected: Option<Producer>) -> Operation {
    Operation::Init { timeout_ms: 1, expected }
}

fn add(producer: Producer) -> Operation {
    Operation::Add {
        producer,
        partitions: vec![TopicPartition::new("t", PartitionId(0))],
        verify_only: false,
    }
}

fn open_by(producer: Producer) -> Transaction {
    let Ok(Ruling::Change(new)) = decide(None, &init(None), Some(ProducerId(1)), 0) else {
        panic!("refused")
    };
    let mut known = Transaction { producer, ..new };
    operate(&mut known, &add(producer)).unwrap();
    known
}

#[test]
fn who_has_used_up_its_epochs_gets_another_id_once() {
    for operation in [Operation::End { producer: LAST, commits: true, bumps: true }, init(Some(LAST))] {
        let mut known = open_by(LAST);
        assert_eq!([(); 2].map(|()| operate(&mut known, &operation)), [Ok(NEXT); 2], "{operation:?}");
        assert_eq!(operate(&mut known, &add(LAST)), Err(InvalidMapping));
        assert_eq!(operate(&mut known, &add(NEXT)), Ok(NEXT));
    }
    let end = Operation::End { producer: LAST, commits: false, bumps: true };
    assert_eq!(decide(Some(&open_by(LAST)), &end, None, 0), Err(NeedsProducerId));
}

#[test]
fn nobody_writes_in_the_epoch_that_is_kept_for_fencing() {
    let mut known = open_by(LAST).fenced(Some(LAST)).completed();
    let reserved = Producer::new(1, i16::MAX);
    for bumps in [false, true] {
        assert_eq!(
            operate(&mut known, &Operation::End { producer: reserved, commits: false, bumps }),
            Err(Fenced)
        );
    }
    assert_eq!(operate(&mut known, &add(reserved)), Err(Fenced));
    assert_eq!(operate(&mut known, &init(Some(LAST))), Ok(NEXT));
}

/// The state after the transaction of `producer` has timed out, as the next coordinator reads it.
fn timed_out(producer: Producer) -> Transaction {
    Transaction::of(open_by(producer).fenced(Some(producer)).completed().value()).unwrap()
}

#[test]
fn a_producer_recovers_from_a_timeout_in_the_last_epoch_as_in_any_other() {
    let [early, early_next, late] = [5, 6, i16::MAX - 2].map(|epoch| Producer::new(1, epoch));
    for (producer, successor) in [(early, early_next), (late, LAST), (LAST, NEXT)] {
        let end = |commits, bumps| Operation::End { producer, commits, bumps };
        let recoveries = [end(false, true), init(Some(producer))];
        for first in &recoveries {
            let mut known = timed_out(producer);
            assert_eq!(operate(&mut known, &add(producer)), Err(Fenced));
            assert_eq!(operate(&mut known, &end(false, false)), Err(Fenced));
            assert_eq!(operate(&mut known, &end(true, true)), Err(Fenced));
            // Responses may be lost, and a client may give up on its abort and initialize.
            for operation in [first, first, &recoveries[1]] {
                assert_eq!(operate(&mut known, operation), Ok(successor), "{producer:?}: {operation:?}");
            }
            assert_eq!(operate(&mut known, &add(successor)), Ok(successor));
            assert!(operate(&mut known, &end(false, true)).is_err(), "a late abort ends nothing");
        }
    }
}

#[test]
fn a_commit_is_fenced_during_the_coordinators_abort_and_invalid_after_the_producers_own() {
    for producer in [Producer::new(1, 5), LAST] {
        let end = |commits| Operation::End { producer, commits, bumps: true };
        let mut known = open_by(producer);
        assert_eq!(decide(Some(&known.fenced(Some(producer))), &end(true), None, 0), Err(Fenced));
        operate(&mut known, &end(false)).unwrap();
        assert_eq!(operate(&mut known, &end(true)), Err(InvalidState));
    }
}

#[test]
fn the_new_id_after_a_timeout_waits_for_the_markers_and_is_not_for_a_zombie() {
    let abort = Operation::End { producer: LAST, commits: false, bumps: true };
    assert_eq!(decide(Some(&open_by(LAST).fenced(Some(LAST))), &abort, Some(NEXT.id), 0), Err(Concurrent));
    let mut known = timed_out(LAST);
    assert_eq!(decide(Some(&known), &abort, None, 0), Err(NeedsProducerId));
    assert_eq!(operate(&mut known, &init(None)), Ok(NEXT));
    assert_eq!(operate(&mut known, &abort), Err(InvalidMapping));
    assert_eq!(operate(&mut open_by(LAST).fenced(None).completed(), &abort), Err(Fenced));
}

#[test]
fn a_zombie_does_not_come_back_nor_abort_what_its_successor_has_open() {
    let zombie = Producer::new(1, 5);
    let mut known = open_by(zombie);
    let successor = operate(&mut known, &init(None)).unwrap();
    assert_eq!(operate(&mut known, &init(Some(zombie))), Err(Fenced));
    operate(&mut known, &add(successor)).unwrap();
    assert_eq!(decide(Some(&known), &init(Some(zombie)), None, 0), Err(Fenced));
}
