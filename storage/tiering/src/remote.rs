//! A shard's access to the bucket, and the bounds on what it has in flight.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bucket::Bucket;
use model::Offset;
use runtime::Effects;
use runtime::sync::Semaphore;

use crate::blocks::Blocks;
use crate::documents::Documents;
use crate::names::Name;
use crate::{Directory, Error, Result, Traffic};

/// The least memory of a [`Remote`]. A quarter must hold one part.
pub const MEMORY_BYTES_MIN: usize = 32 << 20;

/// Searches through manifests and indexes that run at once.
const LOOKUPS_MAX: usize = 16;

/// The sizes in which a log is stored. Readers do not depend on them.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Layout {
    /// The unit of reads. It is also what a consumer asks of a partition by default.
    pub block_bytes: usize,
    /// The unit of uploads.
    pub part_bytes: usize,
    /// The objects in a full page.
    pub page_entries: usize,
    /// So many small pieces at the end of a log's backup are merged.
    pub merged_pieces: usize,
}

impl Default for Layout {
    fn default() -> Self {
        Self { block_bytes: 1 << 20, part_bytes: 8 << 20, page_entries: 1_000, merged_pieces: 16 }
    }
}

/// Lives on every shard of a broker that has a bucket.
pub struct Remote<E: Effects> {
    pub(crate) effects: E,
    pub(crate) bucket: Rc<dyn Bucket>,
    pub(crate) layout: Layout,
    pub(crate) traffic: Arc<Traffic>,
    /// One permit for each part in memory.
    pub(crate) parts: Semaphore,
    /// One permit for each partition that writes or deletes.
    pub(crate) jobs: Semaphore,
    pub(crate) lookups: Semaphore,
    pub(crate) documents: RefCell<Documents>,
    pub(crate) blocks: RefCell<Blocks>,
    /// The offsets whose blocks are being looked up. A failure stays for a moment.
    pub(crate) seeks: RefCell<BTreeMap<(Directory, Offset), Option<Error>>>,
    pub(crate) on_load: OnLoad,
}

type OnLoad = Box<dyn Fn(Directory, Option<&Error>)>;

impl<E: Effects> Remote<E> {
    /// `on_load` is called when a read that was pending may have a result.
    pub fn new(
        effects: E,
        (bucket, layout): (Rc<dyn Bucket>, Layout),
        traffic: Arc<Traffic>,
        memory_bytes: usize,
        on_load: OnLoad,
    ) -> Rc<Self> {
        // The remaining eighth is for the blocks that uploads and lookups are reading.
        let parts = (memory_bytes / 4 / layout.part_bytes).clamp(1, 16);
        Rc::new(Self {
            effects,
            bucket,
            layout,
            traffic,
            parts: Semaphore::new(parts),
            jobs: Semaphore::new(2 * parts),
            lookups: Semaphore::new(LOOKUPS_MAX.min(2 * parts)),
            documents: RefCell::new(Documents::new(memory_bytes / 8)),
            blocks: RefCell::new(Blocks::new(memory_bytes / 2)),
            seeks: RefCell::default(),
            on_load,
        })
    }

    /// The sizes in which it stores logs.
    pub const fn layout(&self) -> Layout {
        self.layout
    }

    /// Set the rate limit of the broker's uploads.
    pub fn limit_uploads(&self, bytes_per_s: u64) {
        self.traffic.uploads.limit(bytes_per_s);
    }

    pub(crate) fn new_name(&self, number: u64) -> Name {
        Name { number, token: self.effects.random() }
    }

    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        self.effects.compute_in_background(job).await.map_err(|_| Error::Interrupted)
    }
}
