//! Proves the rules for epochs that no short run gets to, also across the record in the log. tests/conformance/tools-compared asks
//! Apache Kafka for the others.

use model::{PartitionId, Producer, ProducerId, TopicPartition};

use super::TransactionError::{Fenced, InvalidMapping, NeedsProducerId};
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
    assert_eq!(
        operate(&mut known, &Operation::End { producer: LAST, commits: false, bumps: true }),
        Err(Fenced)
    );
    assert_eq!(operate(&mut known, &add(Producer::new(1, i16::MAX))), Err(Fenced));
    assert_eq!(operate(&mut known, &init(Some(LAST))), Ok(NEXT));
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
