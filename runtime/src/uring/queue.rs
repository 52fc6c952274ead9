//! Where a reactor submits operations and reaps their completions: io_uring, or its replacement.

use std::io;
use std::time::Duration;

use io_uring::{opcode, squeue, types};

use super::epoll::Poller;
use super::features::Features;
use super::payload::Payload;
use super::ring::Ring;
use super::slots::Key;
use crate::backend::Backend;

/// User data of entries whose completion is ignored.
const IGNORED: u64 = 0;

/// An operation's key, its count or negated error number, and io_uring's flags.
pub(super) type Completion = (u64, i32, u32);

pub(super) enum Queue {
    Ring(Ring),
    Epoll(Poller),
}

/// Start a worker in both of the kernel's pools before other threads can use up the process's limit. Each pool keeps its last worker.
///
/// Syncs run in the bounded pool. Reads and writes with `ASYNC` run in the unbounded one, which the kernel chooses before it looks
/// up their file.
fn reserve_workers(ring: &mut Ring) -> io::Result<()> {
    let empty_read = opcode::Read::new(types::Fd(-1), std::ptr::null_mut(), 0).build();
    for entry in [opcode::Nop::new().build(), empty_read] {
        // SAFETY: the entry names no memory and no valid descriptor.
        unsafe { ring.push(entry.flags(squeue::Flags::ASYNC).user_data(IGNORED)) };
    }
    ring.turn()
}

impl Queue {
    pub(super) fn new(backend: Backend, ring_entries: u32, features: Features) -> io::Result<Self> {
        match backend {
            Backend::IoUring => {
                let mut ring = Ring::new(ring_entries, features)?;
                reserve_workers(&mut ring).map(|()| Self::Ring(ring))
            }
            Backend::Epoll => Poller::new().map(Self::Epoll),
        }
    }

    pub(super) const fn ring(&mut self) -> Option<&mut Ring> {
        match self {
            Self::Ring(ring) => Some(ring),
            Self::Epoll(_) => None,
        }
    }

    /// Queue an operation. Only a ring takes `flags`.
    ///
    /// # Safety
    /// What the payload owns must stay valid, and must not be used, until its last completion has been reaped.
    pub(super) unsafe fn push(&mut self, key: Key, payload: &mut Payload, flags: squeue::Flags) {
        payload.list_parts();
        match self {
            // SAFETY: the entry names only what the payload owns.
            Self::Ring(ring) => unsafe { ring.push(payload.entry().user_data(key.user_data()).flags(flags)) },
            // SAFETY: it has the same contract.
            Self::Epoll(poller) => unsafe { poller.push(key.user_data(), payload) },
        }
    }

    /// Ask for an early completion of an operation in flight.
    pub(super) fn cancel(&mut self, key: Key, payload: &Payload) {
        match self {
            Self::Ring(ring) => {
                let entry = opcode::AsyncCancel::new(key.user_data()).build().user_data(IGNORED);
                // SAFETY: the entry names no memory and no descriptor.
                unsafe { ring.push(entry) };
            }
            Self::Epoll(poller) => poller.cancel(key.user_data(), payload.descriptor()),
        }
    }

    /// Submit what is queued, without waiting.
    pub(super) fn turn(&mut self) -> io::Result<()> {
        match self {
            Self::Ring(ring) => ring.turn(),
            Self::Epoll(poller) => poller.wait(Some(Duration::ZERO)),
        }
    }

    /// Submit what is queued, and wait up to `limit` for a completion.
    pub(super) fn wait(&mut self, limit: Option<Duration>) -> io::Result<()> {
        match self {
            Self::Ring(ring) => ring.wait(limit),
            Self::Epoll(poller) => poller.wait(limit),
        }
    }

    pub(super) fn reap(&mut self, into: &mut Vec<Completion>) {
        match self {
            Self::Ring(ring) => ring.reap(into),
            Self::Epoll(poller) => poller.reap(into),
        }
    }

    /// Operations submitted, and calls that asked the kernel for completions.
    pub(super) const fn counters(&self) -> (u64, u64) {
        match self {
            Self::Ring(ring) => (ring.sqes, ring.enters),
            Self::Epoll(poller) => (poller.submitted, poller.waits),
        }
    }
}
