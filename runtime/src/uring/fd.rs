//! Descriptors, shared by handles and by the operations under way on them.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::{Arc, OnceLock};

use super::epoll::Epoll;
use super::helper::Lane;
use super::volume::Volume;

/// A descriptor that is closed when its last user is gone.
#[derive(Debug)]
pub(crate) struct Descriptor {
    fd: Option<OwnedFd>,
    /// The directory of a file, whose helper threads close it.
    volume: Option<&'static Volume>,
    watched_by: OnceLock<Arc<Epoll>>,
}

impl Descriptor {
    /// A socket or the like.
    pub(crate) const fn new(fd: OwnedFd) -> Self {
        Self { fd: Some(fd), volume: None, watched_by: OnceLock::new() }
    }

    /// A file: closing the last descriptor of an unlinked file frees its blocks, which takes long enough for
    /// a helper thread to do it.
    pub(crate) const fn of_file(fd: OwnedFd, volume: &'static Volume) -> Self {
        Self { fd: Some(fd), volume: Some(volume), watched_by: OnceLock::new() }
    }

    pub(super) const fn volume(&self) -> Option<&'static Volume> {
        self.volume
    }

    /// Have `epoll` report `events` for as long as the descriptor lives. Returns false if it already does.
    #[inline]
    pub(super) fn watch(&self, epoll: &Arc<Epoll>, events: libc::c_int) -> io::Result<bool> {
        if self.watched_by.get().is_some() {
            return Ok(false);
        }
        epoll.add(self.as_raw_fd(), events)?;
        Ok(self.watched_by.set(Arc::clone(epoll)).is_ok())
    }
}

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.fd.as_ref().expect("taken only in drop").as_raw_fd()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // Closing is not enough: epoll goes on reporting a socket that has moved to another shard as a duplicate.
        if let Some(epoll) = self.watched_by.take() {
            epoll.remove(self.as_raw_fd());
        }
        if let Some(fd) = self.fd.take()
            && let Some(volume) = self.volume
        {
            volume.helper(Lane::Bulk).detach(move || drop(fd));
        }
    }
}

/// Turn the -1 of a system call into its error.
pub(crate) fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Take over a descriptor that a system call has just returned.
pub(crate) fn own(result: libc::c_int) -> io::Result<OwnedFd> {
    let fd = check(result)?;
    // SAFETY: the kernel has just opened this descriptor for us; nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

pub(super) fn eventfd(flags: libc::c_int) -> io::Result<OwnedFd> {
    // SAFETY: no memory is involved.
    own(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | flags) })
}

pub(super) fn signal_eventfd(eventfd: &impl AsRawFd) {
    let one = 1_u64.to_ne_bytes();
    // SAFETY: the buffer is eight readable bytes. It fails only if the 64-bit counter is full.
    let _ignored = unsafe { libc::write(eventfd.as_raw_fd(), one.as_ptr().cast(), one.len()) };
}

/// End the process without running anything more of it.
pub(crate) fn exit_now(code: i32) -> ! {
    // SAFETY: no memory is involved, and it does not return.
    unsafe { libc::_exit(code) }
}
