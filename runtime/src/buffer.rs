//! Aligned memory: the chunks that logs append to, and buffers for direct reads.
//!
//! One copy of the data serves three readers: the kernel writes it to disk (O_DIRECT), tail fetches
//! are answered from it, and the log keeps it as its cache. That works because a chunk only grows: bytes below
//! [`AppendChunk::len`] never change, so slices of them may be shared with other shards and with the kernel.

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::fmt;
use std::ops::{Deref, Range};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use crossbeam::queue::SegQueue;

/// The unit of direct I/O: offsets, lengths and memory are multiples of it. It is part of the stored formats, and the same on
/// every machine. The kernel's pages may be larger.
pub const PAGE_SIZE: usize = 4096;

/// The size of the kernel's pages: 4, 16 or 64 KiB.
pub(crate) fn system_page_size() -> usize {
    // SAFETY: no memory is involved.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(PAGE_SIZE)
}

/// The sizes that memory comes in, in bytes. A larger wish is rounded up to whole pages and not pooled.
const CLASSES: [usize; 7] = [PAGE_SIZE, 16 << 10, 64 << 10, 256 << 10, 1 << 20, 2 << 20, 4 << 20];

/// Free regions that [`BufferPool::trim`] keeps in each class.
const FREE_MAX: usize = 64;

/// Free bytes that it keeps in each class.
const FREE_BYTES_MAX: usize = 32 << 20;

/// Regions of a class that it unmaps at most, because each takes a system call.
const TRIMMED_MAX: usize = 64;

/// The largest region outside the budget: a batch of 256 MiB and its pages. A damaged length must not take any amount of memory.
const OVERDRAFT_BYTES_MAX: usize = 257 << 20;

/// The pool's budget is spent. Wait until something is freed, or refuse the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "buffer memory limit of {budget_bytes} bytes reached: {used_bytes} in use, {wanted_bytes} more requested"
)]
pub struct OverBudget {
    /// Bytes that were asked for.
    pub wanted_bytes: usize,
    /// Bytes handed out.
    pub used_bytes: usize,
    /// The limit.
    pub budget_bytes: usize,
}

/// Page-aligned memory of one shard, bounded by a budget. Clones share it. Memory may be dropped on any
/// thread and finds its way back.
///
/// A region of more than half the budget may never fit, but a log can have a batch of that size. So one such region at a time may lie
/// outside the budget, if it is larger than 4 MiB.
#[derive(Clone)]
pub struct BufferPool {
    shared: Arc<Shared>,
}

struct Shared {
    budget_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
    /// Bytes handed out, and those that are free to be used again.
    mapped_bytes: AtomicUsize,
    free: [SegQueue<Region>; CLASSES.len()],
    /// A region outside the budget is in use.
    is_overdrawn: AtomicBool,
}

impl BufferPool {
    /// An empty pool that hands out at most `budget_bytes`.
    #[must_use]
    pub fn new(budget_bytes: usize) -> Self {
        let free = CLASSES.map(|_| SegQueue::new());
        let [budget_bytes, used_bytes, mapped_bytes] = [budget_bytes, 0, 0].map(AtomicUsize::new);
        let is_overdrawn = AtomicBool::new(false);
        Self { shared: Arc::new(Shared { budget_bytes, used_bytes, mapped_bytes, free, is_overdrawn }) }
    }

    /// A chunk of at least `size` bytes to append to.
    ///
    /// # Errors
    /// [`OverBudget`], nothing was allocated.
    pub fn chunk(&self, size: usize) -> Result<AppendChunk, OverBudget> {
        Ok(AppendChunk { memory: Arc::new(self.memory(size, Region::new)?), len: 0, zeroed_to: 0 })
    }

    /// A buffer of at least `size` bytes to read into.
    ///
    /// # Errors
    /// [`OverBudget`], nothing was allocated.
    pub fn buffer(&self, size: usize) -> Result<AlignedBuf, OverBudget> {
        static HAS_NUMA: OnceLock<bool> = OnceLock::new();
        let has_numa =
            *HAS_NUMA.get_or_init(|| std::path::Path::new("/sys/devices/system/node/node1").exists());
        Ok(AlignedBuf { memory: self.memory(size, if has_numa { Region::local } else { Region::new })? })
    }

    /// The memory that a buffer or chunk of at least `size` bytes takes.
    #[must_use]
    pub fn size_of(size: usize) -> usize {
        class_of(size).map_or_else(|| size.next_multiple_of(PAGE_SIZE), |class| CLASSES[class])
    }

    /// Whether a buffer or chunk of `size` bytes is available once others have been dropped.
    #[must_use]
    pub fn can_fit(&self, size: usize) -> bool {
        Self::size_of(size) <= self.budget_bytes() || self.may_overdraw(size)
    }

    fn may_overdraw(&self, size: usize) -> bool {
        class_of(size).is_none() && size > self.budget_bytes() / 2 && size <= OVERDRAFT_BYTES_MAX
    }

    /// Bytes handed out and not yet dropped.
    #[must_use]
    pub fn used_bytes(&self) -> usize {
        self.shared.used_bytes.load(Ordering::Relaxed)
    }

    /// Bytes that the pool has: those handed out, and those kept to be used again. Never more than the limit, but for a
    /// moment.
    #[must_use]
    pub fn mapped_bytes(&self) -> usize {
        self.shared.mapped_bytes.load(Ordering::Relaxed)
    }

    /// The limit in bytes.
    #[must_use]
    pub fn budget_bytes(&self) -> usize {
        self.shared.budget_bytes.load(Ordering::Relaxed)
    }

    /// Change the limit, and return free memory above it to the kernel.
    pub fn set_budget_bytes(&self, bytes: usize) {
        self.shared.budget_bytes.store(bytes, Ordering::Relaxed);
        self.shared.unmap_free(self.mapped_bytes().saturating_sub(bytes), |_, free| free);
    }

    /// Give free memory beyond a reserve back to the kernel, until at least `bytes` have gone. Until then it stays for reuse, within the
    /// budget.
    pub fn trim(&self, bytes: usize) {
        self.shared.unmap_free(bytes, |size, free| {
            free.saturating_sub((FREE_BYTES_MAX / size).min(FREE_MAX)).min(TRIMMED_MAX)
        });
    }

    fn memory(&self, size: usize, allocate: fn(usize) -> Region) -> Result<Memory, OverBudget> {
        let (class, size) = (class_of(size), Self::size_of(size));
        let used = self.shared.used_bytes.fetch_add(size, Ordering::Relaxed);
        if used + size > self.budget_bytes() {
            self.shared.used_bytes.fetch_sub(size, Ordering::Relaxed);
            if self.may_overdraw(size) && !self.shared.is_overdrawn.swap(true, Ordering::Relaxed) {
                self.shared.unmap_free(size, |_, free| free);
                let pool = Arc::clone(&self.shared);
                return Ok(Memory { region: Some(allocate(size)), class, is_overdraft: true, pool });
            }
            return Err(OverBudget {
                wanted_bytes: size,
                used_bytes: used,
                budget_bytes: self.budget_bytes(),
            });
        }
        let free = class.and_then(|class| self.shared.free[class].pop());
        let region = free.unwrap_or_else(|| {
            let mapped = self.shared.mapped_bytes.fetch_add(size, Ordering::Relaxed) + size;
            self.shared.unmap_free(mapped.saturating_sub(self.budget_bytes()), |_, free| free);
            allocate(size)
        });
        Ok(Memory { region: Some(region), class, is_overdraft: false, pool: Arc::clone(&self.shared) })
    }
}

impl Shared {
    /// Give at least so many free bytes back to the kernel, or as many as there are; the largest first. `spare` says how many
    /// regions may go, given their size and how many are free.
    fn unmap_free(&self, bytes: usize, spare: impl Fn(usize, usize) -> usize) {
        let mut unmapped = 0;
        for (free, size) in self.free.iter().zip(CLASSES).rev() {
            let wanted = bytes.saturating_sub(unmapped).div_ceil(size).min(spare(size, free.len()));
            for region in std::iter::from_fn(|| free.pop()).take(wanted) {
                unmapped += region.size;
                self.unmap(region);
            }
        }
    }

    fn unmap(&self, region: Region) {
        self.mapped_bytes.fetch_sub(region.size, Ordering::Relaxed);
        drop(region);
    }
}

fn class_of(size: usize) -> Option<usize> {
    CLASSES.iter().position(|&class| class >= size)
}

impl fmt::Debug for BufferPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BufferPool({} of {} bytes)", self.used_bytes(), self.budget_bytes())
    }
}

/// A buffer for one read. Its content is whatever stood there before; unique to its owner.
pub struct AlignedBuf {
    memory: Memory,
}

impl AlignedBuf {
    /// Bytes that fit.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.size()
    }

    /// A part of the buffer, shared without a copy. The buffer lives until the last part is dropped.
    ///
    /// # Panics
    /// If the range does not lie in the buffer.
    #[must_use]
    pub fn into_bytes(self, range: Range<usize>) -> Bytes {
        assert!(range.start <= range.end && range.end <= self.capacity(), "range lies outside the buffer");
        Bytes::from_owner(self).slice(range)
    }

    /// Where the memory starts, for the kernel to write to.
    pub(crate) fn as_mut_ptr(&mut self) -> *mut u8 {
        self.memory.start().as_ptr()
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the region is `size` initialised bytes (zeroed when allocated), and `self` is its only owner.
        unsafe { std::slice::from_raw_parts(self.memory.start().as_ptr(), self.memory.size()) }
    }
}

impl AsMut<[u8]> for AlignedBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_ref`, and `&mut self` makes the borrow exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.memory.start().as_ptr(), self.memory.size()) }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuf({})", self.capacity())
    }
}

/// Memory that only grows at its end.
///
/// Invariant: bytes below `len` never change again; bytes from `len` on are seen by nobody but the kernel,
/// which may be writing the padding of a page to disk.
pub struct AppendChunk {
    memory: Arc<Memory>,
    len: usize,
    /// The bytes from `len` to here are zero.
    zeroed_to: usize,
}

impl AppendChunk {
    /// Copy as much of `bytes` as fits to the end and return how much that was.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(self.remaining());
        // SAFETY: `len <= size`, so the result stays within the region or one past its end.
        let end = unsafe { self.memory.start().add(self.len) };
        // SAFETY: `count` bytes from `end` on lie in the region and above `len`, where no slice reaches;
        // `&mut self` excludes a second appender; `bytes` cannot overlap since it is a shared borrow of other
        // memory or of bytes below `len`.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), end.as_ptr(), count) };
        self.len += count;
        count
    }

    /// Bytes appended.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether nothing has been appended.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes that fit in all; a multiple of the page size.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.size()
    }

    /// Bytes that still fit.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.capacity() - self.len
    }

    /// Appended bytes, shared.
    ///
    /// # Panics
    /// If the range reaches behind [`AppendChunk::len`].
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> ChunkSlice {
        assert!(range.start <= range.end && range.end <= self.len, "range lies outside the appended bytes");
        ChunkSlice {
            memory: Arc::clone(&self.memory),
            start: range.start,
            len: range.len(),
            padded: range.len(),
        }
    }

    /// The whole pages that hold `range` of the appended bytes, to be written to disk; what lies behind the
    /// end of the appended bytes in the last page is set to zero first.
    ///
    /// # Panics
    /// If the range is empty or reaches behind [`AppendChunk::len`].
    #[must_use]
    pub fn pages(&mut self, range: Range<usize>) -> ChunkSlice {
        assert!(range.start < range.end && range.end <= self.len, "range lies outside the appended bytes");
        let start = range.start / PAGE_SIZE * PAGE_SIZE;
        let end = range.end.next_multiple_of(PAGE_SIZE);
        if end > self.len.max(self.zeroed_to) {
            self.zeroed_to = end;
            // SAFETY: `len <= size`, so the result stays within the region.
            let tail = unsafe { self.memory.start().add(self.len) };
            // SAFETY: the bytes from `len` to the end of its page lie in the region, whose size is a multiple of
            // the page size; no slice reaches them.
            unsafe { std::ptr::write_bytes(tail.as_ptr(), 0, end - self.len) };
        }
        let readable = end.min(self.len) - start;
        ChunkSlice { memory: Arc::clone(&self.memory), start, len: readable, padded: end - start }
    }
}

impl fmt::Debug for AppendChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AppendChunk({} of {})", self.len, self.capacity())
    }
}

/// A shared view of appended bytes; may be sent to other shards. Dereferences to the bytes.
#[derive(Clone)]
pub struct ChunkSlice {
    memory: Arc<Memory>,
    start: usize,
    len: usize,
    /// Bytes that a write takes: `len`, or up to the end of the last page.
    padded: usize,
}

impl ChunkSlice {
    /// Bytes that a write of this slice puts on disk.
    #[must_use]
    pub const fn write_len(&self) -> usize {
        self.padded
    }

    /// The slice as [`Bytes`], without a copy.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// Where the bytes to be written start, for the kernel to read [`ChunkSlice::write_len`] bytes from.
    pub(crate) fn as_ptr(&self) -> *const u8 {
        // SAFETY: `start` lies in the region, by construction in `AppendChunk`.
        unsafe { self.memory.start().add(self.start) }.as_ptr()
    }
}

impl Deref for ChunkSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the bytes were below the chunk's `len` when the slice was made, so they are initialised and
        // never change; the `Arc` keeps the region alive.
        unsafe { std::slice::from_raw_parts(self.as_ptr(), self.len) }
    }
}

impl AsRef<[u8]> for ChunkSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for ChunkSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkSlice({}, {} padded)", self.len, self.padded)
    }
}

/// A region that goes back to its pool when dropped.
struct Memory {
    region: Option<Region>,
    class: Option<usize>,
    is_overdraft: bool,
    pool: Arc<Shared>,
}

impl Memory {
    fn region(&self) -> &Region {
        self.region.as_ref().expect("taken only in drop")
    }

    fn start(&self) -> NonNull<u8> {
        self.region().start
    }

    fn size(&self) -> usize {
        self.region().size
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if self.is_overdraft {
            self.region = None;
            self.pool.is_overdrawn.store(false, Ordering::Relaxed);
        } else if let Some(region) = self.region.take() {
            self.pool.used_bytes.fetch_sub(region.size, Ordering::Relaxed);
            match self.class {
                Some(class) => self.pool.free[class].push(region),
                None => self.pool.unmap(region),
            }
        }
    }
}

/// Page-aligned memory, zeroed when allocated. Mapped, so that pages cost nothing until they are used; large
/// regions are aligned to huge pages, which makes direct I/O of a megabyte twice as fast. A region that is smaller
/// than a page of the kernel comes from the heap, because a mapping would take more memory than the budget counts.
struct Region {
    start: NonNull<u8>,
    size: usize,
    /// The length of its mapping; `None` on the heap.
    mapped: Option<usize>,
}

/// The size of a huge page, and the least size of a region that asks for some.
const HUGE_PAGE: usize = 2 << 20;

// SAFETY: a region is plain memory without ties to a thread; who may touch which bytes is the business
// of its single owner (`AlignedBuf`) or of the append-only rule (`AppendChunk`).
unsafe impl Send for Region {}
// SAFETY: a shared region gives access to nothing but its address; see above.
unsafe impl Sync for Region {}

impl Region {
    fn new(size: usize) -> Self {
        Self::with_pages_of(size, system_page_size())
    }

    fn with_pages_of(size: usize, system_page: usize) -> Self {
        let size = size.max(PAGE_SIZE).next_multiple_of(PAGE_SIZE);
        if size < system_page {
            // SAFETY: the size is not zero.
            let start = NonNull::new(unsafe { alloc_zeroed(layout(size)) });
            return Self {
                start: start.unwrap_or_else(|| handle_alloc_error(layout(size))),
                size,
                mapped: None,
            };
        }
        let mapped = size.next_multiple_of(system_page);
        let start = if size < HUGE_PAGE { map(mapped) } else { map_huge(mapped) };
        Self { start, size, mapped: Some(mapped) }
    }

    /// On this thread's NUMA node. The kernel allocates a page near the thread that touches it first, and for the target of a read that can
    /// be a helper thread. `mbind` would keep adjacent mappings from merging, and a process has a limit on their number.
    fn local(size: usize) -> Self {
        let region = Self::new(size);
        for at in (0..size).step_by(PAGE_SIZE) {
            // SAFETY: the byte is within the region, which nothing else refers to yet.
            unsafe { region.start.as_ptr().wrapping_add(at).write_volatile(0) };
        }
        region
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        match self.mapped {
            Some(mapped) => unmap(self.start, mapped),
            // SAFETY: the region was allocated with this layout, and nothing refers to it any more.
            None => unsafe { dealloc(self.start.as_ptr(), layout(self.size)) },
        }
    }
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, PAGE_SIZE).expect("far below isize::MAX")
}

/// A huge page of zeros to write to files, aligned like all memory here. The process has it once, and the kernel keeps no
/// memory for it, since nobody writes to it.
pub(crate) fn zeros() -> &'static [u8] {
    static ZEROS: OnceLock<Region> = OnceLock::new();
    let zeros = ZEROS.get_or_init(|| Region::new(HUGE_PAGE));
    // SAFETY: the region is `size` bytes, zeroed when allocated; nobody writes to it, and it is never unmapped.
    unsafe { std::slice::from_raw_parts(zeros.start.as_ptr(), zeros.size) }
}

/// Map zeroed memory of whole pages.
fn map(size: usize) -> NonNull<u8> {
    let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: a new mapping at a place of the kernel's choice touches no memory of ours.
    let start = unsafe { libc::mmap(std::ptr::null_mut(), size, protection, flags, -1, 0) };
    match NonNull::new(start.cast::<u8>()) {
        Some(first) if start != libc::MAP_FAILED => first,
        _ => handle_alloc_error(layout(size)),
    }
}

/// As [`map`], but starts at a huge page and asks for more of them.
fn map_huge(size: usize) -> NonNull<u8> {
    let mapped = map(size + HUGE_PAGE);
    let before = mapped.as_ptr().align_offset(HUGE_PAGE);
    // SAFETY: less than a huge page was added to the start of a mapping that is a huge page longer than `size`.
    let start = unsafe { mapped.add(before) };
    // SAFETY: `before + size` is at most the length of the mapping.
    let end = unsafe { start.add(size) };
    unmap(mapped, before);
    unmap(end, HUGE_PAGE - before);
    // SAFETY: the range lies in our mapping; the advice changes nothing but speed, so its failure does not matter.
    let _refused = unsafe { libc::madvise(start.as_ptr().cast(), size, libc::MADV_HUGEPAGE) };
    start
}

/// Give whole pages of a mapping back.
fn unmap(start: NonNull<u8>, size: usize) {
    if size > 0 {
        // SAFETY: the callers own these pages of a mapping of ours, and nothing refers to them any more.
        let result = unsafe { libc::munmap(start.as_ptr().cast(), size) };
        debug_assert_eq!(result, 0, "whole pages of a mapping of ours");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_stay_as_they_were_while_the_chunk_grows() {
        let pool = BufferPool::new(1 << 20);
        let mut chunk = pool.chunk(PAGE_SIZE).unwrap();
        assert_eq!(chunk.append(b"first"), 5);
        let first = chunk.slice(0..5);
        let page = chunk.pages(0..5);
        assert_eq!((&*page, page.write_len()), (&b"first"[..], PAGE_SIZE));
        assert_eq!(chunk.append(&[7; PAGE_SIZE]), PAGE_SIZE - 5);
        assert_eq!(chunk.append(b"more"), 0);
        drop(chunk);
        assert_eq!(&*first, b"first");
        assert_eq!(first.into_bytes(), "first");
    }

    #[test]
    fn a_local_region_has_its_pages_before_another_thread_uses_it() {
        let (region, mut resident) = (Region::local(1 << 20), [1_u8; 256]);
        // SAFETY: the range is mapped, and the array has a byte for each of its pages.
        let result =
            unsafe { libc::mincore(region.start.as_ptr().cast(), region.size, resident.as_mut_ptr()) };
        assert!(result == 0 && resident.iter().all(|page| page & 1 == 1));
    }

    #[test]
    fn pages_start_at_the_page_that_holds_the_range() {
        let pool = BufferPool::new(1 << 20);
        let mut chunk = pool.chunk(16 << 10).unwrap();
        chunk.append(&vec![1; PAGE_SIZE + 10]);
        let pages = chunk.pages(PAGE_SIZE + 2..PAGE_SIZE + 10);
        assert_eq!((pages.len(), pages.write_len()), (10, PAGE_SIZE));
    }

    #[test]
    fn memory_comes_back_and_the_budget_holds() {
        let pool = BufferPool::new(3 * PAGE_SIZE);
        let held = (pool.buffer(1).unwrap(), pool.buffer(PAGE_SIZE).unwrap());
        assert_eq!(pool.buffer(2 * PAGE_SIZE).unwrap_err().used_bytes, 2 * PAGE_SIZE);
        let bytes = held.0.into_bytes(1..3);
        drop(held.1);
        assert_eq!(pool.used_bytes(), PAGE_SIZE);
        std::thread::spawn(move || drop(bytes)).join().unwrap();
        assert_eq!(pool.used_bytes(), 0);
        assert!(pool.buffer(CLASSES[0]).is_ok());
    }

    #[test]
    fn one_oversized_region_at_a_time_lies_outside_the_budget() {
        let pool = BufferPool::new(12 << 20);
        let small = pool.buffer(1 << 20).unwrap();
        for size in [12 << 20, 20 << 20] {
            let large = pool.buffer(size).unwrap();
            assert!(pool.chunk(size).is_err() && pool.can_fit(size));
            assert_eq!((large.capacity(), pool.used_bytes()), (size, small.capacity()));
        }
        assert!(pool.buffer(OVERDRAFT_BYTES_MAX + 1).is_err() && !pool.can_fit(OVERDRAFT_BYTES_MAX + 1));
    }

    /// `munmap` needs whole pages of the kernel, and a small region must not occupy a whole large page.
    #[test]
    fn regions_fit_kernels_with_large_pages() {
        const PAGE: usize = 64 << 10;
        for (size, mapped) in [
            (PAGE_SIZE, None),
            (16 << 10, None),
            (PAGE, Some(PAGE)),
            ((4 << 20) + PAGE_SIZE, Some((4 << 20) + PAGE)),
        ] {
            let region = Region::with_pages_of(size, PAGE);
            assert_eq!((region.size, region.mapped), (size, mapped));
            assert!(region.start.addr().get().is_multiple_of(PAGE_SIZE));
            // SAFETY: the region has `size` initialised bytes, and no other user.
            let bytes = unsafe { std::slice::from_raw_parts(region.start.as_ptr(), size) };
            assert_eq!((bytes[0], bytes[size - 1]), (0, 0));
        }
    }

    #[test]
    fn free_memory_stays_until_it_is_trimmed() {
        let pool = BufferPool::new(256 << 20);
        drop((0..50).map(|_| pool.buffer(2 << 20).unwrap()).collect::<Vec<_>>());
        assert_eq!((pool.used_bytes(), pool.mapped_bytes()), (0, 100 << 20));
        pool.trim(1);
        assert_eq!(pool.mapped_bytes(), 98 << 20);
        pool.trim(usize::MAX);
        assert_eq!(pool.mapped_bytes(), FREE_BYTES_MAX);
    }

    /// Free memory of one size makes way for another.
    #[test]
    fn what_is_kept_to_be_used_again_counts() {
        let pool = BufferPool::new(4 << 20);
        let small: Vec<_> = (0..4).map(|_| pool.buffer(1 << 20).unwrap()).collect();
        drop(small);
        assert_eq!((pool.used_bytes(), pool.mapped_bytes()), (0, 4 << 20));
        let large = pool.buffer(2 << 20).unwrap();
        assert_eq!((pool.used_bytes(), pool.mapped_bytes()), (2 << 20, 4 << 20));
        let odd = pool.buffer(PAGE_SIZE).unwrap();
        assert!(pool.mapped_bytes() <= 4 << 20);
        drop((large, odd));
        let whole = pool.buffer(4 << 20).unwrap();
        assert_eq!(pool.mapped_bytes(), 4 << 20);
        drop(whole);
    }
}
