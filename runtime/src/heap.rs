//! Keeps a shard's freed small blocks for its next allocations (docs/internals/adr/0012-cpu-per-request.md).
//!
//! Requests are acknowledged in groups, which free more blocks of one size than the seven that glibc caches. Every block comes from the system's
//! allocator with the layout of its size class, so any thread may free it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::marker::PhantomData;
use std::ptr::null_mut;

/// Class n has 16n + 8 bytes. glibc rounds up to the same sizes.
const STEP: usize = 16;
const ALIGN: usize = 8;
const CLASSES: usize = 64;

/// A shard keeps at most so many bytes of each class, and 512 KiB in all.
const KEPT_BYTES_MAX: usize = 8 << 10;

/// Free blocks of one class. Each begins with the address of the next.
struct FreeList {
    first: Cell<*mut u8>,
    /// How many more it takes. Zero on a thread that is no shard.
    vacancies: Cell<usize>,
}

thread_local! {
    // Without a destructor, so that it can be used at any time, and never allocates.
    static LISTS: [FreeList; CLASSES] =
        const { [const { FreeList { first: Cell::new(null_mut()), vacancies: Cell::new(0) } }; CLASSES] };
}

const fn class_of(layout: Layout) -> Option<usize> {
    if layout.size() > (CLASSES - 1) * STEP + ALIGN || layout.align() > ALIGN {
        return None;
    }
    Some((layout.size() + STEP - ALIGN - 1) / STEP)
}

const fn layout_of(class: usize) -> Layout {
    // SAFETY: the alignment is a power of two, and the size is small.
    unsafe { Layout::from_size_align_unchecked(class * STEP + ALIGN, ALIGN) }
}

/// The layout that the system's allocator knows a block by.
fn rounded(layout: Layout) -> Layout {
    class_of(layout).map_or(layout, layout_of)
}

fn take(class: usize) -> Option<*mut u8> {
    LISTS.with(|lists| {
        let list = &lists[class];
        let block = Some(list.first.get()).filter(|block| !block.is_null())?;
        // SAFETY: the list owns the block, and `keep` has written an address to its start.
        list.first.set(unsafe { block.cast::<*mut u8>().read_unaligned() });
        list.vacancies.update(|count| count + 1);
        Some(block)
    })
}

/// Returns whether the list has taken the block.
///
/// # Safety
/// The block must be of this class, and no longer in use.
unsafe fn keep(class: usize, block: *mut u8) -> bool {
    LISTS.with(|lists| {
        let list = &lists[class];
        let Some(vacancies) = list.vacancies.get().checked_sub(1) else { return false };
        // SAFETY: the block is unused, and has at least 8 bytes.
        unsafe { block.cast::<*mut u8>().write_unaligned(list.first.replace(block)) };
        list.vacancies.set(vacancies);
        true
    })
}

/// Not inlined, so that a hit in the cache saves no registers.
///
/// # Safety
/// The size must not be zero.
#[inline(never)]
unsafe fn allocate_from_system(layout: Layout) -> *mut u8 {
    // SAFETY: rounding only makes the size larger.
    unsafe { System.alloc(rounded(layout)) }
}

/// The system's allocator, with a cache of small blocks on each shard. Use it as the `#[global_allocator]`.
#[derive(Debug)]
#[non_exhaustive]
pub struct ShardHeap;

impl ShardHeap {
    /// The only value.
    pub const GLOBAL: Self = Self;
}

// SAFETY: a block is either in use or in one list. It is at least as large and as aligned as was asked, and `System` always gets its rounded layout.
unsafe impl GlobalAlloc for ShardHeap {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is not zero.
        class_of(layout).and_then(take).unwrap_or_else(|| unsafe { allocate_from_system(layout) })
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let Some(block) = class_of(layout).and_then(take) else {
            // SAFETY: the size is not zero.
            return unsafe { System.alloc_zeroed(rounded(layout)) };
        };
        // SAFETY: the block has at least this size.
        unsafe { block.write_bytes(0, layout.size()) };
        block
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a block that was allocated with this layout.
        if !class_of(layout).is_some_and(|class| unsafe { keep(class, block) }) {
            // SAFETY: the same, and no list has it.
            unsafe { System.dealloc(block, rounded(layout)) };
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this is a valid layout.
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        match (class_of(layout), class_of(wanted)) {
            // SAFETY: the block came from `System` with this very layout.
            (None, None) => return unsafe { System.realloc(block, layout, size) },
            (old, new) if old == new => return block,
            _ => {}
        }
        // SAFETY: the size is not zero.
        let moved = unsafe { self.alloc(wanted) };
        if !moved.is_null() {
            // SAFETY: they are different blocks, and both have this many bytes.
            unsafe { moved.copy_from_nonoverlapping(block, size.min(layout.size())) };
            // SAFETY: the caller gives up the old block.
            unsafe { self.dealloc(block, layout) };
        }
        moved
    }
}

/// The current thread keeps free blocks until this is dropped.
pub(crate) struct Caching(PhantomData<*const ()>);

impl Caching {
    pub(crate) fn begin() -> Self {
        reset(KEPT_BYTES_MAX);
        Self(PhantomData)
    }
}

impl Drop for Caching {
    fn drop(&mut self) {
        reset(0);
    }
}

/// Empty the lists, and let each take so many bytes.
fn reset(bytes: usize) {
    for class in 0..CLASSES {
        while let Some(block) = take(class) {
            // SAFETY: it came from `System` with this layout, and only the list had it.
            unsafe { System.dealloc(block, layout_of(class)) };
        }
        LISTS.with(|lists| lists[class].vacancies.set(bytes / layout_of(class).size()));
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    // All tests of this crate run on it.
    #[global_allocator]
    static HEAP: ShardHeap = ShardHeap::GLOBAL;

    #[test]
    fn a_shard_keeps_a_bounded_number_of_blocks_and_other_threads_keep_none() {
        let class = class_of(Layout::new::<[u8; 1_000]>()).unwrap();
        let state = || LISTS.with(|lists| (lists[class].first.get().is_null(), lists[class].vacancies.get()));
        let churn = || drop(std::hint::black_box(vec![vec![1_u8; 1_000]; 100]));
        let caching = Caching::begin();
        churn();
        assert_eq!(state(), (false, 0));
        let reused = std::hint::black_box(vec![vec![1_u8; 1_000]; 8]);
        assert_eq!(state(), (true, 8));
        drop((reused, caching));
        churn();
        assert_eq!(state(), (true, 0));
    }

    #[test]
    fn blocks_keep_their_content_across_sizes_and_threads() {
        let mut blocks = vec![Vec::new(); 200];
        for seed in 0..6 {
            let work = move || {
                let (_caching, mut rng) =
                    ((seed % 3 > 0).then(Caching::begin), fastrand::Rng::with_seed(seed));
                for _ in 0..5_000 {
                    let (number, size) = (rng.u8(..200), rng.usize(..1_300));
                    let block = &mut blocks[usize::from(number)];
                    assert_eq!(*block, vec![number; block.len()]);
                    block.resize(size, number);
                    block.shrink_to_fit();
                    assert_eq!(std::hint::black_box(vec![0_u8; size]), [0; 1_300][..size]);
                }
                blocks
            };
            blocks = std::thread::spawn(work).join().unwrap();
        }
    }
}
