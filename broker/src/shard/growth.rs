//! Memory for what batches grow by when they are packed anew: a request was granted only what its client has sent.

use runtime::Effects;
use runtime::sync::{Permit, Semaphore};
use storage::{ClientBatch, Packing, RecordChecker};

/// For all requests of a shard, and so for one.
const BYTES_MAX: usize = 64 << 20;

/// What a shard has for it.
pub struct GrowthMemory {
    bytes: Semaphore,
    /// One request grows at a time: two with a part each would wait for each other.
    turn: Semaphore,
}

impl Default for GrowthMemory {
    fn default() -> Self {
        Self { bytes: Semaphore::new(BYTES_MAX), turn: Semaphore::new(1) }
    }
}

/// What one request has of it.
#[derive(Default)]
pub(crate) struct Growth {
    turn: Option<Permit>,
    bytes: usize,
    permits: Vec<Permit>,
}

impl Growth {
    /// Pack a batch anew, to `bytes_max` at most; complete when there is memory for it.
    pub(crate) async fn repack<E: Effects>(
        &mut self,
        memory: &GrowthMemory,
        checker: &RecordChecker<E>,
        batch: ClientBatch,
        (packing, bytes_max): (Packing, usize),
    ) -> ClientBatch {
        if model::RecordBatch::parse(batch.bytes())
            .is_ok_and(|sent| sent.compression() == Some(packing.codec))
        {
            return batch;
        }
        if self.turn.is_none() {
            self.turn = Some(memory.turn.acquire(1).await);
        }
        let sent = batch.bytes().len();
        let packed = checker.repack(batch.clone(), packing, bytes_max.min(sent + BYTES_MAX)).await;
        let grown = packed.bytes().len().saturating_sub(sent);
        if self.bytes + grown > BYTES_MAX {
            // It fits when it comes without those before it.
            return batch.without_memory();
        }
        if grown > 0 {
            self.bytes += grown;
            self.permits.push(memory.bytes.acquire(grown).await);
        }
        packed
    }

    /// Let the next request grow; yield what has to be kept until the batches are appended.
    pub(crate) fn finish(self) -> Vec<Permit> {
        self.permits
    }
}
