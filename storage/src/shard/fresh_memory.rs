//! Has a worker thread take the page faults while the cache of appends grows. The first touch of a huge page can take milliseconds in a
//! virtual machine, and the shard would acknowledge nothing meanwhile.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use runtime::Effects;
use runtime::buffer::{AlignedBuf, PAGE_SIZE};

use super::StorageShard;

/// Smaller chunks have ordinary pages, whose faults are short.
const HUGE_BYTES: usize = 2 << 20;

/// Several logs may need a chunk at the same moment.
const READY_MAX: usize = 12;

/// Buffers whose pages have been touched. Lives on every shard.
#[derive(Default)]
pub(super) struct FreshMemory {
    ready: RefCell<Vec<AlignedBuf>>,
    is_preparing: Cell<bool>,
}

impl FreshMemory {
    pub(super) fn clear(&self) {
        self.ready.take();
    }

    pub(super) fn shrink_to(&self, bytes: usize) {
        self.ready.borrow_mut().truncate(bytes / HUGE_BYTES);
    }
}

impl<E: Effects> StorageShard<E> {
    /// Call this just before taking a chunk of this size from the pool.
    pub(crate) fn expect_chunk(self: &Rc<Self>, bytes: usize) {
        if bytes != HUGE_BYTES {
            return;
        }
        // The pool hands it out again at once.
        drop(self.fresh.ready.borrow_mut().pop());
        if self.wants_fresh_memory() && !self.fresh.is_preparing.replace(true) {
            self.effects.spawn(Rc::clone(self).prepare_memory());
        }
    }

    fn wants_fresh_memory(&self) -> bool {
        let is_growing = self.chunks.has_cache() && self.chunks.room() > 2 * READY_MAX * HUGE_BYTES;
        is_growing && self.fresh.ready.borrow().len() < READY_MAX && !self.closing.get()
    }

    async fn prepare_memory(self: Rc<Self>) {
        while self.wants_fresh_memory()
            && let Ok(mut buffer) = self.effects.buffers().buffer(HUGE_BYTES)
        {
            let touch = move || {
                buffer.as_mut().iter_mut().step_by(PAGE_SIZE).for_each(|byte| *byte = 0);
                buffer
            };
            let Ok(buffer) = self.effects.compute_in_background(touch).await else { break };
            self.fresh.ready.borrow_mut().push(buffer);
        }
        self.fresh.is_preparing.set(false);
    }
}
