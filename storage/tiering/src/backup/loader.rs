//! Fills an empty log from a recovery point. It continues where the log ends, so a crash loses little.

use std::rc::Rc;
use std::time::Duration;

use model::{LeaderEpoch, Offset, RecordBatch};
use runtime::{Clock, Effects};
use storage::{AppendError, CutCommitted, Log};

use super::catalog::{Catalog, LogId};
use super::frames::Frames;
use crate::{Error, Remote, Result};

const MEMORY_PAUSE: Duration = Duration::from_millis(1);

fn refused(error: impl ToString) -> Error {
    Error::Refused(error.to_string())
}

impl<E: Effects> Remote<E> {
    /// Append what a log lacks of its copy, and make that durable. `progress` gets the size of each frame.
    ///
    /// # Errors
    /// A request or a write has failed, or a frame is damaged.
    pub async fn load_log(&self, catalog: &Catalog, log: &Rc<Log<E>>, progress: impl Fn(u64)) -> Result<()> {
        let id = LogId::new(log.topic_id(), log.topic_partition().partition);
        let Some(copy) = catalog.logs.get(&id) else { return Ok(()) };
        let _turn = self.jobs.acquire(1).await;
        let (loaded, missing) =
            copy.pieces.split_at(copy.pieces.partition_point(|it| it.offsets.end <= log.log_end_offset()));
        progress(loaded.iter().map(|it| it.place.length).sum());
        let mut frames =
            Frames::new(&*self.bucket, missing.iter().map(|it| it.place), 2 * self.layout.block_bytes);
        while let Some(frame) = self.unless_stalled(frames.next()).await? {
            for batch in model::batches(&frame) {
                let batch = batch.map_err(refused)?;
                if batch.next_offset() > copy.start.max(log.log_end_offset()) {
                    begin_at(log, copy.start.min(batch.base_offset())).await?;
                    self.append(log, &batch).await?;
                }
            }
            progress(frame.len() as u64);
            runtime::yield_now().await;
        }
        begin_at(log, copy.start).await?;
        let epoch = log.latest_epoch().unwrap_or(LeaderEpoch(0));
        self.with_memory(|now_ms| log.skip_to(copy.end(), epoch, now_ms)).await?;
        log.flush().await?;
        // All of it was committed, and no replica has anything else at these offsets.
        log.update_high_watermark(copy.end());
        if log.log_start_offset() < copy.start {
            log.advance_log_start(copy.start).await?;
        }
        Ok(())
    }

    async fn append(&self, log: &Rc<Log<E>>, batch: &RecordBatch<'_>) -> Result<()> {
        self.with_memory(|now_ms| log.append_mirrored(batch.bytes(), batch.leader_epoch(), now_ms)).await
    }

    async fn with_memory(&self, append: impl Fn(i64) -> std::result::Result<(), AppendError>) -> Result<()> {
        let clock = self.effects.clock();
        loop {
            match append(clock.unix_ms()) {
                Err(AppendError::OverBudget) => clock.sleep(MEMORY_PAUSE).await,
                outcome => return outcome.map_err(refused),
            }
        }
    }
}

async fn begin_at<E: Effects>(log: &Rc<Log<E>>, start: Offset) -> Result<()> {
    if log.log_end_offset() < start {
        log.reset_to(start, CutCommitted::Allow).await.map_err(refused)?;
    }
    Ok(())
}
