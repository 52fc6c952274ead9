//! Builds a machine from its partition's log.

use std::fmt::Display;
use std::time::Duration;

use model::{EndMarker, Offset, RecordBatch, RecordIter};
use runtime::{Clock, Effects};
use storage::ReadError;

use super::coordinator_log::CoordinatorLog;
use super::coordinator_machine::CoordinatorMachine;

/// Why the records of a partition are not known.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// What was read makes no sense.
    #[error("cannot decode the batch at offset {0}: {1}")]
    Record(Offset, String),
}

/// Load the log, again and again while what is in the way passes. Give up when nobody wants it any more; what has been
/// loaded then is of no use.
pub(super) async fn load<E: Effects, L: CoordinatorLog, M: CoordinatorMachine>(
    effects: &E,
    log: &L,
    config: &M::Config,
    is_wanted: impl Fn() -> bool,
) -> Result<M, LoadError> {
    loop {
        match load_once(log, config, &is_wanted).await {
            Err(LoadError::Read(error)) if error.is_passing() && is_wanted() => {
                let (partition, what) = (log.name(), M::COORDINATES);
                tracing::warn!(%partition, %error, "failed to load {what}; retrying");
                let clock = effects.clock();
                clock.sleep(LOAD_PAUSE).await;
            }
            loaded => return loaded,
        }
    }
}

/// Replay the log. All of it, or what was written last would be unknown.
async fn load_once<L: CoordinatorLog, M: CoordinatorMachine>(
    log: &L,
    config: &M::Config,
    is_wanted: &impl Fn() -> bool,
) -> Result<M, LoadError> {
    let mut machine = M::new(config.clone());
    let (mut bad, mut unclean_epoch) = (None, log.unclean_epoch());
    let replayed = log.replay(|batch| {
        if unclean_epoch.take_if(|epoch| *epoch <= batch.leader_epoch()).is_some() {
            machine.replay_loss();
        }
        if bad.is_none() && is_wanted() {
            bad = replay(&mut machine, &batch).err();
        }
    });
    replayed.await?;
    if unclean_epoch.is_some() {
        machine.replay_loss();
    }
    bad.map_or(Ok(machine), Err)
}

fn replay<M: CoordinatorMachine>(machine: &mut M, batch: &RecordBatch<'_>) -> Result<(), LoadError> {
    if batch.is_control() {
        EndMarker::of(batch).into_iter().for_each(|marker| machine.replay_marker(marker));
        return Ok(());
    }
    let bad = |error: &dyn Display| LoadError::Record(batch.base_offset(), error.to_string());
    let bytes = storage::unpacked_records(batch).map_err(|error| bad(&error))?;
    let (count, base) = (batch.record_count(), batch.base_offset());
    for record in RecordIter::new(&bytes, count, base, batch.base_timestamp()) {
        let record = record.map_err(|error| bad(&error))?;
        let key = record.key.unwrap_or_default();
        let replayed = match batch.is_transactional() {
            true => machine.replay_pending(batch.producer_id(), key, record.value),
            false => machine.replay(key, record.value),
        };
        replayed.map_err(|error| bad(&error))?;
    }
    Ok(())
}

/// How long a load waits that met something that passes.
const LOAD_PAUSE: Duration = Duration::from_millis(100);
