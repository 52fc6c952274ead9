//! Leave to take memory for what is read. Whoever reads for a client says how much there is, and waits for it; storage knows
//! how much a read takes, and when.

/// Grants memory to one read.
pub trait ReadMemory {
    /// Grant `bytes` for the read's buffer, instead of what was granted before. The read holds no buffer when it calls this.
    /// False: not now; the read ends with [`StorageError::OverBudget`](crate::StorageError::OverBudget).
    fn reserve(&self, bytes: usize) -> impl Future<Output = bool>;

    /// Whether the read is for another replica. Those get a larger share of a busy device than consumers.
    fn is_for_replica(&self) -> bool {
        false
    }

    /// Whether other readers may want the same batches soon, so that the read cache may keep them.
    fn may_be_cached(&self) -> bool {
        true
    }
}

/// For reads of the broker's own, which are few: nothing but the shard's pool bounds them.
#[derive(Debug, Clone, Copy)]
pub struct Unmetered;

impl ReadMemory for Unmetered {
    async fn reserve(&self, _bytes: usize) -> bool {
        true
    }
}

/// As [`Unmetered`], for reads that another replica waits for.
#[derive(Debug, Clone, Copy)]
pub struct ForReplica;

impl ReadMemory for ForReplica {
    async fn reserve(&self, _bytes: usize) -> bool {
        true
    }

    fn is_for_replica(&self) -> bool {
        true
    }
}

/// As [`Unmetered`], for lookups, rewrites and queues. They do not read in order, which the cache would mistake for a second consumer.
pub(crate) struct Uncached;

impl ReadMemory for Uncached {
    async fn reserve(&self, _bytes: usize) -> bool {
        true
    }

    fn may_be_cached(&self) -> bool {
        false
    }
}
