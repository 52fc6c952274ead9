//! The reactor's operations without io_uring: sockets by edge-triggered epoll, files on helper threads.
//!
//! As with a ring, operations start in order when the executor's turn ends, and each has exactly one completion.

mod files;
mod sockets;

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use super::fd::{check, own};
use super::payload::Payload;
use super::queue::Completion;
use files::{FileCall, Files};
use sockets::{SocketCall, Sockets};

/// The most events taken from the kernel in one turn.
const EVENTS_MAX: usize = 256;

/// A wait of at least this length may be rounded up to milliseconds, which saves a system call.
const COARSE_WAIT: Duration = Duration::from_millis(20);

enum Request {
    File(FileCall),
    Socket(SocketCall),
    Cancel(RawFd),
}

/// The operations of one shard.
pub(super) struct Poller {
    epoll: Arc<Epoll>,
    queued: VecDeque<(u64, Request)>,
    sockets: Sockets,
    files: Files,
    events: Vec<libc::epoll_event>,
    completed: Vec<Completion>,
    pub(super) submitted: u64,
    pub(super) waits: u64,
}

impl Poller {
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: no memory is involved.
        let epoll = Arc::new(Epoll(own(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?));
        Ok(Self {
            files: Files::new(&epoll)?,
            sockets: Sockets::new(Arc::clone(&epoll)),
            epoll,
            queued: VecDeque::new(),
            events: vec![libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX],
            completed: Vec::new(),
            submitted: 0,
            waits: 0,
        })
    }

    /// Queue the operation of `payload`.
    ///
    /// # Safety
    /// What the payload owns must stay valid, and must not be used, until the completion with this `key` has been reaped.
    #[inline]
    pub(super) unsafe fn push(&mut self, key: u64, payload: &mut Payload) {
        self.submitted += 1;
        let request = match FileCall::of(payload) {
            Some(call) => Ok(Request::File(call)),
            None => self.sockets.prepare(payload).map(Request::Socket),
        };
        match request {
            Ok(request) => self.queued.push_back((key, request)),
            Err(error) => self.completed.push((key, -error.raw_os_error().unwrap_or(libc::EIO), 0)),
        }
    }

    /// End an operation that waits for a socket. A file operation always runs to its end.
    pub(super) fn cancel(&mut self, key: u64, fd: RawFd) {
        self.queued.push_back((key, Request::Cancel(fd)));
    }

    /// Start the queued operations and continue those whose sockets are ready. If none has completed, wait for up to `limit`.
    pub(super) fn wait(&mut self, limit: Option<Duration>) -> io::Result<()> {
        while let Some((key, request)) = self.queued.pop_front() {
            match request {
                Request::File(call) => self.files.start(key, call),
                Request::Socket(call) => self.sockets.start(key, call, &mut self.completed),
                Request::Cancel(fd) => self.sockets.cancel(key, fd, &mut self.completed),
            }
        }
        self.waits += 1;
        let limit = if self.completed.is_empty() { limit } else { Some(Duration::ZERO) };
        let count = match self.epoll.wait(&mut self.events, limit) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            count => count?,
        };
        for event in &self.events[..count] {
            let fd = RawFd::try_from(event.u64).expect("the data of an event is its descriptor");
            if fd == self.files.eventfd() {
                self.files.collect(&mut self.completed);
            } else {
                self.sockets.resume(fd, event.events.cast_signed(), &mut self.completed);
            }
        }
        Ok(())
    }

    pub(super) fn reap(&mut self, into: &mut Vec<Completion>) {
        into.append(&mut self.completed);
    }
}

/// An epoll instance.
#[derive(Debug)]
pub(super) struct Epoll(OwnedFd);

impl Epoll {
    /// Report each time that `fd` becomes ready for one of `events`, and once if it already is.
    pub(super) fn add(&self, fd: RawFd, events: libc::c_int) -> io::Result<()> {
        let events = (events | libc::EPOLLET).cast_unsigned();
        let mut event = libc::epoll_event { events, u64: fd.unsigned_abs().into() };
        // SAFETY: the event lives across the call.
        check(unsafe { libc::epoll_ctl(self.0.as_raw_fd(), libc::EPOLL_CTL_ADD, fd, &raw mut event) })?;
        Ok(())
    }

    pub(super) fn remove(&self, fd: RawFd) {
        // SAFETY: no memory is involved. It fails only if the descriptor was not added.
        unsafe { libc::epoll_ctl(self.0.as_raw_fd(), libc::EPOLL_CTL_DEL, fd, std::ptr::null_mut()) };
    }

    fn wait(&self, events: &mut [libc::epoll_event], limit: Option<Duration>) -> io::Result<usize> {
        let millis = match limit {
            None => -1,
            Some(limit) if limit.is_zero() || limit >= COARSE_WAIT => {
                i32::try_from(limit.saturating_add(Duration::from_nanos(999_999)).as_millis())
                    .unwrap_or(i32::MAX)
            }
            // epoll_pwait2 would do this in one call, but old kernels and seccomp profiles lack it.
            Some(limit) => match check(poll(self.0.as_raw_fd(), libc::POLLIN, limit))? {
                0 => return Ok(0),
                _ => 0,
            },
        };
        let capacity = i32::try_from(events.len()).unwrap_or(i32::MAX);
        // SAFETY: `events` is valid for writes of `capacity` elements.
        let count = unsafe { libc::epoll_wait(self.0.as_raw_fd(), events.as_mut_ptr(), capacity, millis) };
        Ok(check(count)?.unsigned_abs() as usize)
    }
}

/// Wait for up to `limit`, less than a second. Returns 1 if `fd` is ready, 0 if not, and -1 for an error.
fn poll(fd: RawFd, events: libc::c_short, limit: Duration) -> libc::c_int {
    let mut entry = libc::pollfd { fd, events, revents: 0 };
    let limit = libc::timespec { tv_sec: 0, tv_nsec: limit.subsec_nanos().into() };
    // SAFETY: the entry and the time live across the call.
    unsafe { libc::ppoll(&raw mut entry, 1, &raw const limit, std::ptr::null()) }
}

/// Make a system call, again if a signal interrupts it. The result has io_uring's form: an error is its negated number.
fn result_of<T: TryInto<i32>>(mut call: impl FnMut() -> T) -> i32 {
    loop {
        match call().try_into().ok().expect("an operation transfers at most 1 GiB") {
            -1 => match io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO) {
                libc::EINTR => {}
                code => return -code,
            },
            result => return result,
        }
    }
}
