//! What a request makes of one transactional id: the rules of Kafka's `TransactionCoordinator`, as pure functions.

use std::collections::BTreeSet;

use model::{Producer, ProducerEpoch, ProducerId};

use super::TransactionError::{Concurrent, Fenced, InvalidMapping, InvalidState, NeedsProducerId};
use super::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use super::transaction::EPOCH_MAX;
use super::{Operation, Transaction, TransactionError};
use crate::mutant::{Mutant, planted};

/// What comes of an operation that is not refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ruling {
    /// It is answered from what there is.
    Keep,
    /// It is answered from this, when that is on record.
    Change(Transaction),
    /// This has to be carried out first.
    AbortFirst(Transaction),
}

/// Decide on an operation at the wall-clock time `now_ms`. [`Concurrent`] means that it has to wait for markers.
pub(super) fn decide(
    known: Option<&Transaction>,
    operation: &Operation,
    spare: Option<ProducerId>,
    now_ms: i64,
) -> Result<Ruling, TransactionError> {
    match *operation {
        Operation::Init { timeout_ms, expected } => init(known, timeout_ms, expected, spare),
        Operation::End { producer, commits, bumps } => {
            end(known.ok_or(InvalidMapping)?, producer, commits, bumps, spare)
        }
        Operation::Add { producer, ref partitions, verify_only } => {
            let known = known.ok_or(InvalidMapping)?;
            if known.state.is_prepared() && !planted(Mutant::BeginsBeforeMarkers) {
                return Err(Concurrent);
            }
            known.check_producer(producer)?;
            if verify_only
                || (known.state == Ongoing && partitions.iter().all(|it| known.partitions.contains(it)))
            {
                return Ok(Ruling::Keep);
            }
            let started_ms = if known.state == Ongoing { known.started_ms } else { now_ms };
            // It has heard who it is.
            let mut next = Transaction { state: Ongoing, started_ms, former: None, ..known.clone() };
            next.partitions.extend(partitions.iter().cloned());
            Ok(Ruling::Change(next))
        }
    }
}

fn init(
    known: Option<&Transaction>,
    timeout_ms: i32,
    expected: Option<Producer>,
    spare: Option<ProducerId>,
) -> Result<Ruling, TransactionError> {
    if let Some(known) = known {
        if expected.is_some_and(|expected| expected != known.producer && Some(expected) != known.former) {
            return Err(if known.state.is_prepared() { Concurrent } else { Fenced });
        }
        match known.state {
            PrepareCommit | PrepareAbort => return Err(Concurrent),
            Ongoing if !planted(Mutant::InheritsTransaction) => {
                return Ok(Ruling::AbortFirst(known.fenced(expected)));
            }
            _ => {}
        }
    }
    let is_repeated = |known: &Transaction| expected.is_some() && expected == known.former;
    let producer = match known {
        Some(known) if is_repeated(known) && known.producer.epoch <= EPOCH_MAX => known.producer,
        Some(known) if known.producer.epoch < EPOCH_MAX => bumped(known.producer),
        _ => Producer { id: spare.ok_or(NeedsProducerId)?, epoch: ProducerEpoch(0) },
    };
    Ok(Ruling::Change(Transaction {
        producer,
        former: expected,
        next_id: None,
        timeout_ms,
        state: Empty,
        partitions: BTreeSet::new(),
        started_ms: -1,
        updated_ms: -1,
        bumps: false,
    }))
}

fn end(
    known: &Transaction,
    producer: Producer,
    commits: bool,
    bumps: bool,
    spare: Option<ProducerId>,
) -> Result<Ruling, TransactionError> {
    let decided = known.state.commits();
    let is_repeated =
        decided.is_some() && if bumps { known.former == Some(producer) } else { known.producer == producer };
    // The coordinator has aborted, as after a timeout. Kafka Streams recovers from PRODUCER_FENCED, but not from the
    // INVALID_TXN_STATE that Kafka 4.4.0 returns (KAFKA-20785).
    if is_repeated && bumps && commits && decided == Some(false) && !known.bumps {
        return Err(Fenced);
    }
    if is_repeated && known.successor().epoch <= EPOCH_MAX {
        return if decided == Some(commits) { Ok(Ruling::Keep) } else { Err(InvalidState) };
    }
    if known.state.is_prepared() {
        return Err(Concurrent);
    }
    // The coordinator has aborted in the epoch that no producer may use: this one continues under a new id.
    if is_repeated && bumps {
        if commits {
            return Err(InvalidState);
        }
        let producer = Producer { id: spare.ok_or(NeedsProducerId)?, epoch: ProducerEpoch(0) };
        return Ok(Ruling::Change(Transaction { producer, ..known.clone() }));
    }
    known.check_producer(producer)?;
    // Who adds partitions by writing to them does not know whether it has.
    if known.state != Ongoing && (commits || !bumps) {
        return Err(InvalidState);
    }
    let mut next =
        Transaction { state: if commits { PrepareCommit } else { PrepareAbort }, bumps, ..known.clone() };
    if bumps {
        (next.producer, next.former) = (bumped(known.producer), Some(producer));
        next.next_id = (next.producer.epoch > EPOCH_MAX).then(|| spare.ok_or(NeedsProducerId)).transpose()?;
    }
    Ok(Ruling::Change(next))
}

const fn bumped(producer: Producer) -> Producer {
    Producer { id: producer.id, epoch: ProducerEpoch(producer.epoch.0.saturating_add(1)) }
}

impl Transaction {
    fn check_producer(&self, producer: Producer) -> Result<(), TransactionError> {
        if producer.id != self.producer.id {
            return Err(InvalidMapping);
        }
        let is_current = producer.epoch == self.producer.epoch && producer.epoch <= EPOCH_MAX;
        if is_current || planted(Mutant::IgnoresProducerEpoch) { Ok(()) } else { Err(Fenced) }
    }

    /// Abort the open transaction against its producer's will; `former` may take up the next epoch.
    pub(super) fn fenced(&self, former: Option<Producer>) -> Self {
        let producer =
            if planted(Mutant::AbortsWithoutFence) { self.producer } else { bumped(self.producer) };
        Self { producer, former, state: PrepareAbort, bumps: false, ..self.clone() }
    }

    /// Who writes the next transaction.
    pub(super) fn successor(&self) -> Producer {
        self.next_id.map_or(self.producer, |id| Producer { id, epoch: ProducerEpoch(0) })
    }

    /// What it is when all its markers are committed.
    pub(super) fn completed(&self) -> Self {
        let state = if self.state == PrepareCommit { CompleteCommit } else { CompleteAbort };
        Self { producer: self.successor(), next_id: None, state, partitions: BTreeSet::new(), ..*self }
    }
}
