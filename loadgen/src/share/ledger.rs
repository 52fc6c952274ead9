//! What the members of a group have received.

use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Error, Result, ensure};
use hdrhistogram::Histogram;

use crate::clock::Nanos;
use crate::messaging::Stamp;

/// Keeps the bitmap within 512 MiB if the topic has other records than loadgen's.
const NUMBER_MAX: u64 = 1 << 32;

pub(super) struct Ledger(Mutex<State>);

pub(super) struct State {
    pub(super) latencies: Histogram<u64>,
    pub(super) is_stopped: bool,
    /// A bit for each record number.
    seen: Vec<u64>,
    count: u64,
    error: Option<Error>,
}

impl Ledger {
    pub(super) fn new() -> Result<Self> {
        let latencies = Histogram::new(3)?;
        Ok(Self(Mutex::new(State { latencies, is_stopped: false, seen: Vec::new(), count: 0, error: None })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, stamps: &[Stamp], now: Nanos) -> Result<()> {
        let mut state = self.lock();
        for &Stamp { number, due } in stamps {
            ensure!(number <= NUMBER_MAX, "received a record that loadgen did not produce");
            let (word, bit) = (usize::try_from(number / 64)?, 1 << (number % 64));
            if word >= state.seen.len() {
                state.seen.resize(word + 1, 0);
            }
            ensure!(state.seen[word] & bit == 0, "record {number} arrived twice");
            state.seen[word] |= bit;
            state
                .latencies
                .record(now.checked_sub(due).with_context(|| format!("record {number} is early"))?)?;
            state.count += 1;
        }
        Ok(())
    }

    /// The number of records, or the first error of a member.
    pub(super) fn received(&self) -> Result<u64> {
        let mut state = self.lock();
        state.error.take().map_or(Ok(state.count), Err)
    }

    /// Make all members leave.
    pub(super) fn stop(&self, error: Option<Error>) {
        let mut state = self.lock();
        state.is_stopped = true;
        state.error = state.error.take().or(error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_early_and_foreign_records_are_errors() {
        let ledger = Ledger::new().unwrap();
        let add = |number, due| ledger.add(&[Stamp { number, due }], 10).is_ok();
        assert!(add(700, 10) && add(1, 3));
        assert!(!add(700, 10) && !add(2, 11) && !add(u64::MAX, 0));
        assert_eq!(ledger.received().unwrap(), 2);
    }
}
