//! Reads, writes and syncs as blocking calls on the helper threads of the file's log directory.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::{Arc, Mutex};

use super::{Epoll, result_of};
use crate::uring::fd::{eventfd, signal_eventfd};
use crate::uring::helper::{Helper, Lane, lock};
use crate::uring::payload::{BYTES_MAX, Parts, Payload, bounded};
use crate::uring::queue::Completion;

/// A call whose descriptor and memory are valid until its completion, by the contract of [`super::Poller::push`].
pub(super) struct FileCall {
    fd: RawFd,
    helper: &'static Helper,
    kind: Kind,
}

enum Kind {
    Read { into: *mut u8, length: usize, offset: i64 },
    Write { regions: Regions, offset: i64, is_durable: bool },
    Sync,
}

/// [`Parts`] in a form that stays valid when the payload moves.
enum Regions {
    One(libc::iovec),
    Several(*const libc::iovec, i32),
}

// SAFETY: the helper thread only passes the pointers to the kernel, and the shard leaves the payload alone until the completion.
unsafe impl Send for FileCall {}

impl FileCall {
    /// `None` unless it is a file operation.
    #[inline]
    pub(super) fn of(payload: &mut Payload) -> Option<Self> {
        let (file, lane, kind) = match payload {
            Payload::Read { file, buffer, start, end, offset, .. } => {
                let into = buffer.as_mut_ptr().wrapping_add(*start);
                let offset = (*offset + *start as u64).cast_signed();
                (file, Lane::Read, Kind::Read { into, length: (*end - *start).min(BYTES_MAX), offset })
            }
            Payload::Write { file, done, offset, flags, parts, .. } => {
                let write = Kind::Write {
                    regions: match parts {
                        Parts::One(part) => Regions::One(*part),
                        Parts::Several(parts) => {
                            Regions::Several(parts.as_ptr(), bounded(parts.len()).cast_signed())
                        }
                    },
                    offset: (*offset + *done as u64).cast_signed(),
                    is_durable: *flags & libc::RWF_DSYNC != 0,
                };
                (file, Lane::Write, write)
            }
            Payload::Sync { file } => (file, Lane::Write, Kind::Sync),
            _ => return None,
        };
        let helper = file.volume().expect("a file has a directory").helper(lane);
        Some(Self { fd: file.as_raw_fd(), helper, kind })
    }

    fn run(self) -> i32 {
        let fd = self.fd;
        // SAFETY: no memory is involved.
        let sync = || result_of(|| unsafe { libc::fdatasync(fd) });
        match self.kind {
            Kind::Sync => sync(),
            Kind::Read { into, length, offset } => {
                // SAFETY: the payload owns `length` bytes at `into`.
                result_of(|| unsafe { libc::pread(fd, into.cast(), length, offset) })
            }
            Kind::Write { ref regions, offset, is_durable } => {
                let (parts, count) = match regions {
                    Regions::One(part) => (std::ptr::from_ref(part), 1),
                    Regions::Several(parts, count) => (*parts, *count),
                };
                if is_durable {
                    // SAFETY: the list lives across the call, and the payload owns the memory that it names.
                    let call = || unsafe { libc::pwritev2(fd, parts, count, offset, libc::RWF_DSYNC) };
                    let written = result_of(call);
                    // Emulators and sandboxes may lack the call or its flag.
                    if !matches!(-written, libc::ENOSYS | libc::EOPNOTSUPP | libc::EPERM) {
                        return written;
                    }
                }
                // SAFETY: as above.
                let written = result_of(|| unsafe { libc::pwritev(fd, parts, count, offset) });
                let synced = if is_durable && written > 0 { sync() } else { 0 };
                if synced < 0 { synced } else { written }
            }
        }
    }
}

/// The file operations of one shard.
pub(super) struct Files(Arc<Results>);

struct Results {
    completed: Mutex<Vec<Completion>>,
    /// Signaled when `completed` gets its first element. Each signal is an edge, so the counter is never read.
    eventfd: OwnedFd,
}

impl Files {
    pub(super) fn new(epoll: &Epoll) -> io::Result<Self> {
        let eventfd = eventfd(libc::EFD_NONBLOCK)?;
        epoll.add(eventfd.as_raw_fd(), libc::EPOLLIN)?;
        Ok(Self(Arc::new(Results { completed: Mutex::default(), eventfd })))
    }

    /// The descriptor whose event asks for [`Files::collect`].
    pub(super) fn eventfd(&self) -> RawFd {
        self.0.eventfd.as_raw_fd()
    }

    #[inline]
    pub(super) fn start(&self, key: u64, call: FileCall) {
        let results = Arc::clone(&self.0);
        call.helper.detach(move || {
            let result = call.run();
            let mut completed = lock(&results.completed);
            completed.push((key, result, 0));
            let is_first = completed.len() == 1;
            drop(completed);
            if is_first {
                signal_eventfd(&results.eventfd);
            }
        });
    }

    #[inline]
    pub(super) fn collect(&self, into: &mut Vec<Completion>) {
        into.append(&mut lock(&self.0.completed));
    }
}
