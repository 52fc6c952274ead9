//! Whether a range of a file is in the page cache, and how to bring it there.

use std::io::{self, Error};
use std::os::fd::{AsRawFd, RawFd};

use super::fd::{Descriptor, check};
use super::features::{Feature, Features};
use crate::buffer::system_page_size;

/// Whether all pages of the range are in memory. Without `cachestat`, only the first and the last are tested.
pub(super) fn is_resident(features: Features, fd: &Descriptor, at: u64, len: u64) -> bool {
    if features.has(Feature::Cachestat)
        && let Ok(cached) = cached_pages(fd.as_raw_fd(), at, len)
    {
        return cached >= pages_in(at, len, system_page_size() as u64);
    }
    [at, at + len - 1].iter().all(|at| read_byte(fd, *at, libc::RWF_NOWAIT).is_ok())
}

/// Bring pages into the cache by reading one byte of each. Blocks.
pub(super) fn fetch(fd: &Descriptor, at: u64, len: u64) -> io::Result<()> {
    let page = system_page_size() as u64;
    (0..pages_in(at, len, page)).try_for_each(|index| read_byte(fd, (at / page + index) * page, 0))
}

/// Whether the kernel has `cachestat`: only then does it complain about the descriptor.
pub(super) fn has_cachestat() -> bool {
    cached_pages(-1, 0, 0).is_err_and(|error| error.raw_os_error() == Some(libc::EBADF))
}

/// The number of pages that a range touches.
const fn pages_in(at: u64, len: u64, page: u64) -> u64 {
    (at + len).div_ceil(page) - at / page
}

fn read_byte(fd: &Descriptor, at: u64, flags: libc::c_int) -> io::Result<()> {
    let mut byte = 0_u8;
    let part = libc::iovec { iov_base: (&raw mut byte).cast(), iov_len: 1 };
    let at = i64::try_from(at).map_err(Error::other)?;
    // SAFETY: the part is one byte that is valid for a write across the call.
    let read = unsafe { libc::preadv2(fd.as_raw_fd(), &raw const part, 1, at, flags) };
    check(i32::try_from(read).expect("one byte at most"))?;
    Ok(())
}

/// The kernel's answer to cachestat(2), in pages.
#[repr(C)]
#[derive(Default)]
struct CacheStat {
    cached: u64,
    dirty: u64,
    writeback: u64,
    evicted: u64,
    recently_evicted: u64,
}

fn cached_pages(fd: RawFd, at: u64, len: u64) -> io::Result<u64> {
    const SYS_CACHESTAT: libc::c_long = 451;
    let range = [at, len];
    let mut stat = CacheStat::default();
    // SAFETY: range and answer are the kernel's structures, valid for reading and writing across the call.
    let result = unsafe { libc::syscall(SYS_CACHESTAT, fd, range.as_ptr(), &raw mut stat, 0) };
    if result == 0 { Ok(stat.cached) } else { Err(Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_counted_in_the_size_of_the_system() {
        for (at, len, page_kib, pages) in
            [(0, 256 << 10, 4, 64), (0, 256 << 10, 16, 16), (0, 256 << 10, 64, 4), (4096, 64 << 10, 64, 2)]
        {
            assert_eq!(
                pages_in(at, len, page_kib << 10),
                pages,
                "{len} bytes at {at}, pages of {page_kib} KiB"
            );
        }
    }
}
