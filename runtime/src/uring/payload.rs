//! What an operation owns while the kernel works on it, and the queue entry made from it.
//!
//! Invariant: every address in an entry points to heap memory that the payload owns, so it stays valid when the
//! payload moves, and the payload is not dropped before the kernel's last word on the operation.

use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use io_uring::{opcode, squeue, types};

use super::address::RawAddress;
use super::fd::Descriptor;
use crate::buffer::{AlignedBuf, ChunkSlice};

/// Parts that the kernel takes in one call.
const IOV_MAX: usize = 1024;

/// The most bytes in one call: below the kernel's own limit of 2 GiB less a page, and page-aligned.
pub(super) const BYTES_MAX: usize = 1 << 30;

/// What the socket does not take at once is the sender's to decide: it may not want to lend memory for long.
pub(super) const SEND_FLAGS: libc::c_int = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;

pub(super) const ACCEPT_FLAGS: libc::c_int = libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;

/// `IORING_RECVSEND_POLL_FIRST`: do not try to receive before something is there.
pub(super) const POLL_FIRST: u16 = 1;

/// One operation's resources.
#[derive(Debug)]
pub(crate) enum Payload {
    /// Reads the counter of an eventfd.
    Wake { eventfd: Arc<Descriptor>, counter: Box<u64> },
    /// Reads `buffer[start..end]` from a file; by a worker of the kernel if `worker`.
    Read { file: Arc<Descriptor>, buffer: AlignedBuf, start: usize, end: usize, offset: u64, worker: bool },
    /// Writes up to `piece` bytes behind the first `done` of the slices to a file; by a worker of the kernel if `worker`.
    Write {
        file: Arc<Descriptor>,
        slices: Vec<ChunkSlice>,
        done: usize,
        piece: usize,
        offset: u64,
        flags: i32,
        worker: bool,
        parts: Parts,
    },
    /// fdatasync.
    Sync { file: Arc<Descriptor> },
    /// Receives into the spare capacity.
    Recv { socket: Rc<Descriptor>, buffer: BytesMut, poll_first: bool },
    /// Sends up to `piece` bytes behind the first `done`.
    Send {
        socket: Rc<Descriptor>,
        slices: Vec<Bytes>,
        done: usize,
        piece: usize,
        parts: Parts,
        /// Only for several parts.
        header: Option<Box<Header>>,
    },
    /// Accepts a connection.
    Accept { socket: Rc<Descriptor>, address: Box<RawAddress> },
    /// Connects.
    Connect { socket: Rc<Descriptor>, address: Box<RawAddress> },
    /// Waits for readiness.
    Poll { fd: Rc<Descriptor>, events: u32 },
}

/// The regions of memory that the next attempt writes or sends.
#[derive(Debug)]
pub(crate) enum Parts {
    /// The usual case. It needs no allocation, and the kernel has no list to copy.
    One(libc::iovec),
    Several(Vec<libc::iovec>),
}

impl Default for Parts {
    fn default() -> Self {
        Self::Several(Vec::new())
    }
}

impl Parts {
    /// List the given regions without their first `skip` bytes, up to `piece` bytes and the kernel's limits.
    fn list(
        &mut self,
        regions: impl ExactSizeIterator<Item = (*const u8, usize)>,
        mut skip: usize,
        piece: usize,
    ) {
        let (count_max, mut left) = (regions.len().min(IOV_MAX), piece.min(BYTES_MAX));
        let cut = regions.map_while(|(start, len)| {
            let (skipped, is_full) = (skip.min(len), left == 0);
            let iov_len = (len - skipped).min(left);
            (skip, left) = (skip - skipped, left - iov_len);
            let iov_base = start.wrapping_add(skipped).cast_mut().cast();
            (!is_full).then_some(libc::iovec { iov_base, iov_len })
        });
        let mut parts = cut.filter(|part| part.iov_len > 0);
        *self = match (parts.next(), parts.next()) {
            (Some(only), None) => Self::One(only),
            (first, second) => {
                let mut all =
                    if let Self::Several(before) = self { std::mem::take(before) } else { Vec::new() };
                all.clear();
                all.reserve(count_max);
                all.extend(first.into_iter().chain(second).chain(parts).take(IOV_MAX));
                Self::Several(all)
            }
        };
    }
}

/// A length or a count of [`Parts`], in the kernel's type.
pub(super) fn bounded(number: usize) -> u32 {
    u32::try_from(number).expect("at most BYTES_MAX bytes and IOV_MAX parts")
}

/// A message header without an address, pointing to [`Parts`].
pub(crate) struct Header(libc::msghdr);

impl Header {
    /// The header for `parts`, in memory that `kept` owns.
    pub(super) fn listing(kept: &mut Option<Box<Self>>, parts: &mut [libc::iovec]) -> *const libc::msghdr {
        let header = &mut kept.get_or_insert_default().0;
        header.msg_iov = parts.as_mut_ptr();
        header.msg_iovlen = parts.len();
        header
    }
}

impl Default for Header {
    fn default() -> Self {
        // SAFETY: zeros are a valid msghdr: null pointers and lengths of zero.
        Self(unsafe { std::mem::zeroed() })
    }
}

impl std::fmt::Debug for Header {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Header")
    }
}

/// Have a worker of the kernel begin the operation, instead of the shard within its own system call.
fn by_worker(worker: bool) -> squeue::Flags {
    if worker { squeue::Flags::ASYNC } else { squeue::Flags::empty() }
}

fn target(fd: &impl AsRawFd) -> types::Fd {
    let raw: RawFd = fd.as_raw_fd();
    types::Fd(raw)
}

impl Payload {
    pub(super) fn descriptor(&self) -> RawFd {
        match self {
            Self::Wake { eventfd: file, .. }
            | Self::Read { file, .. }
            | Self::Write { file, .. }
            | Self::Sync { file } => file.as_raw_fd(),
            Self::Recv { socket, .. }
            | Self::Send { socket, .. }
            | Self::Accept { socket, .. }
            | Self::Connect { socket, .. }
            | Self::Poll { fd: socket, .. } => socket.as_raw_fd(),
        }
    }

    /// List what is left to write or send. This comes before each submission.
    pub(super) fn list_parts(&mut self) {
        match self {
            Self::Write { slices, done, piece, parts, .. } => {
                parts.list(slices.iter().map(|slice| (slice.as_ptr(), slice.write_len())), *done, *piece);
            }
            Self::Send { slices, done, piece, parts, .. } => {
                parts.list(slices.iter().map(|slice| (slice.as_ptr(), slice.len())), *done, *piece);
            }
            _ => {}
        }
    }

    /// The entry that asks the kernel for this operation. Points into `self`'s heap memory only.
    pub(crate) fn entry(&mut self) -> squeue::Entry {
        match self {
            Self::Wake { eventfd, counter } => {
                let counter: *mut u64 = &raw mut **counter;
                opcode::Read::new(target(&**eventfd), counter.cast(), 8).build()
            }
            Self::Read { file, buffer, start, end, offset, worker } => {
                let len = u32::try_from((*end - *start).min(BYTES_MAX)).expect("below the limit");
                let address = buffer.as_mut_ptr().wrapping_add(*start);
                let read = opcode::Read::new(target(&**file), address, len);
                read.offset(*offset + *start as u64).build().flags(by_worker(*worker))
            }
            Self::Write { file, done, offset, flags, worker, parts, .. } => {
                let (file, offset) = (target(&**file), *offset + *done as u64);
                let write = match parts {
                    Parts::One(part) => opcode::Write::new(file, part.iov_base.cast(), bounded(part.iov_len))
                        .offset(offset)
                        .rw_flags(*flags)
                        .build(),
                    Parts::Several(parts) => opcode::Writev::new(file, parts.as_ptr(), bounded(parts.len()))
                        .offset(offset)
                        .rw_flags(*flags)
                        .build(),
                };
                write.flags(by_worker(*worker))
            }
            Self::Sync { file } => {
                opcode::Fsync::new(target(&**file)).flags(types::FsyncFlags::DATASYNC).build()
            }
            Self::Recv { socket, buffer, poll_first } => {
                let spare = buffer.spare_capacity_mut();
                let len = u32::try_from(spare.len().min(BYTES_MAX)).expect("below the limit");
                opcode::Recv::new(target(&**socket), spare.as_mut_ptr().cast(), len)
                    .ioprio(if *poll_first { POLL_FIRST } else { 0 })
                    .build()
            }
            Self::Send { socket, parts: Parts::One(part), .. } => {
                opcode::Send::new(target(&**socket), part.iov_base.cast(), bounded(part.iov_len))
                    .flags(SEND_FLAGS)
                    .build()
            }
            Self::Send { socket, parts: Parts::Several(parts), header, .. } => {
                opcode::SendMsg::new(target(&**socket), Header::listing(header, parts))
                    .flags(SEND_FLAGS.cast_unsigned())
                    .build()
            }
            Self::Accept { socket, address } => {
                let (name, len) = address.room();
                opcode::Accept::new(target(&**socket), name, len).flags(ACCEPT_FLAGS).build()
            }
            Self::Connect { socket, address } => {
                let (name, len) = address.filled();
                opcode::Connect::new(target(&**socket), name, len).build()
            }
            Self::Poll { fd, events } => opcode::PollAdd::new(target(&**fd), *events).build(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address and length of each part, for regions of these lengths that start at 1,000, 2,000 and so on.
    fn listed(lengths: &[usize], skip: usize, piece: usize) -> Vec<(usize, usize)> {
        let regions = lengths
            .iter()
            .enumerate()
            .map(|(at, len)| (std::ptr::without_provenance(1_000 * (at + 1)), *len));
        let mut parts = Parts::Several(vec![libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 1 }]);
        parts.list(regions, skip, piece);
        let parts = match parts {
            Parts::One(part) => vec![part],
            Parts::Several(parts) => {
                assert!(parts.len() > 1);
                parts
            }
        };
        parts.iter().map(|part| (part.iov_base.addr(), part.iov_len)).collect()
    }

    #[test]
    fn parts_resume_after_what_is_done_and_end_at_the_limits() {
        assert_eq!(listed(&[10], 0, 99), [(1_000, 10)]);
        assert_eq!(listed(&[10, 0, 20, 30], 4, 31), [(1_004, 6), (3_000, 20), (4_000, 5)]);
        assert_eq!(listed(&[10, 20, 30], 12, 18), [(2_002, 18)]);
        assert_eq!(listed(&[BYTES_MAX + 1, 1], 0, usize::MAX), [(1_000, BYTES_MAX)]);
        assert_eq!(listed(&[1; 2 * IOV_MAX], 0, usize::MAX).len(), IOV_MAX);
    }
}
