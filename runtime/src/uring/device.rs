//! One block device, shared by all shards and by the log directories on it: runs its [`Schedule`].
//!
//! A commit only updates atomics, and takes the lock when it ends only if something waits.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use super::clock;
use super::reactor::{Reactor, Sleep};
use crate::io_schedule::{Commits, Grant, IoClass, Request, Schedule, WAIT_MAX};
use crate::time::Monotonic;

/// How long after its start a commit counts as recent.
pub(super) const RECENT: Duration = Duration::from_millis(100);

/// The devices by their numbers. They live as long as the process.
static DEVICES: Mutex<BTreeMap<u64, &'static Device>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
pub(super) struct Device {
    /// Bytes of the commits in flight, and their total when the last one began.
    commit_bytes: AtomicU64,
    recent_bytes: AtomicU64,
    /// Until when that one is recent.
    recent_until: AtomicU64,
    waiting: AtomicUsize,
    /// What the classes with a budget have been granted so far.
    pub(super) background_bytes: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    schedule: Schedule,
    next_id: u64,
    wakers: BTreeMap<u64, Waker>,
    grants: BTreeMap<u64, Grant>,
}

/// A commit in flight, until it is dropped.
#[must_use]
pub(super) struct Commit<'a> {
    device: &'a Device,
    bytes: u64,
}

/// An operation's place in the queue, and then its share of the window, until it is dropped.
#[must_use]
pub(super) struct Turn<'a> {
    device: &'a Device,
    request: Request,
}

impl Device {
    /// The device with this number.
    pub(super) fn numbered(number: u64) -> &'static Self {
        let mut devices = DEVICES.lock().unwrap_or_else(PoisonError::into_inner);
        devices.entry(number).or_insert_with(|| Box::leak(Box::default()))
    }

    pub(super) fn begin_commit(&self, bytes: u64, now: Monotonic) -> Commit<'_> {
        let together = self.commit_bytes.fetch_add(bytes, Ordering::SeqCst) + bytes;
        self.recent_bytes.store(together, Ordering::Relaxed);
        self.recent_until.store((now + RECENT).0, Ordering::Relaxed);
        Commit { device: self, bytes }
    }

    fn commits(&self, now: Monotonic, has_one_ended: bool) -> Commits {
        let is_committing = self.commit_bytes.load(Ordering::SeqCst) > 0;
        if !is_committing && now.0 >= self.recent_until.load(Ordering::Relaxed) {
            return Commits::Idle;
        }
        let is_gap = has_one_ended || !is_committing;
        Commits::Recent { bytes: self.recent_bytes.load(Ordering::Relaxed), is_gap }
    }

    pub(super) fn has_recent_commits(&self) -> bool {
        self.commits(clock::now(), false) != Commits::Idle
    }

    pub(super) fn limit_background(&self, bytes_per_s: Option<u64>) {
        self.state().schedule.bytes_per_s = bytes_per_s;
    }

    /// How many of so many bytes the next operation may have.
    pub(super) fn piece(&self, bytes: usize) -> usize {
        bytes.min(usize::try_from(self.commits(clock::now(), false).piece_bytes()).unwrap_or(usize::MAX))
    }

    /// Wait until an operation may begin. Without recent commits it needs no turn.
    pub(super) async fn turn(
        &self,
        reactor: &Rc<Reactor>,
        class: IoClass,
        bytes: u64,
        is_read: bool,
    ) -> Option<Turn<'_>> {
        let now = clock::now();
        if self.commits(now, false) == Commits::Idle {
            return None;
        }
        let turn = {
            let mut state = self.state();
            state.next_id += 1;
            let request = Request { id: state.next_id, class, bytes, is_read };
            state.schedule.enqueue(request, now);
            // Before the commits are looked at: one that ends from now on sees it.
            self.waiting.fetch_add(1, Ordering::SeqCst);
            Turn { device: self, request }
        };
        let mut timer = Sleep::new(reactor, now);
        poll_fn(|context| {
            while Pin::new(&mut timer).poll(context).is_ready() {
                self.dispatch(self.state(), false);
                timer = Sleep::new(reactor, clock::now() + WAIT_MAX / 2);
            }
            let mut state = self.state();
            if state.grants.contains_key(&turn.request.id) {
                return Poll::Ready(());
            }
            state.wakers.insert(turn.request.id, context.waker().clone());
            Poll::Pending
        })
        .await;
        Some(turn)
    }

    /// Grant what may begin, and wake its tasks on whichever shards they are.
    fn dispatch(&self, mut state: MutexGuard<'_, State>, has_commit_ended: bool) {
        let (now, mut woken) = (clock::now(), Vec::new());
        let commits = self.commits(now, has_commit_ended);
        while let Some(grant) = state.schedule.grant(commits, now) {
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            if grant.request.class.has_budget() {
                self.background_bytes.fetch_add(grant.request.bytes, Ordering::Relaxed);
            }
            woken.extend(state.wakers.remove(&grant.request.id));
            state.grants.insert(grant.request.id, grant);
        }
        drop(state);
        woken.into_iter().for_each(Waker::wake);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Commit<'_> {
    fn drop(&mut self) {
        let device = self.device;
        device.commit_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        if device.waiting.load(Ordering::SeqCst) > 0 {
            device.dispatch(device.state(), true);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut state = self.device.state();
        state.wakers.remove(&self.request.id);
        match state.grants.remove(&self.request.id) {
            Some(grant) => state.schedule.finish(&grant, clock::now()),
            None => {
                state.schedule.cancel(self.request);
                self.device.waiting.fetch_sub(1, Ordering::SeqCst);
            }
        }
        self.device.dispatch(state, false);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;
    use crate::io_schedule::PIECE_BYTES;
    use crate::uring::Features;

    #[test]
    fn turns_wait_for_a_commit_to_end_and_leave_nothing_behind() {
        let backend = crate::Backend::IoUring;
        let reactor = Reactor::new(backend, 8, Features::usable(backend).unwrap()).unwrap();
        let (device, other) = (Device::default(), Device::default());
        let mut context = Context::from_waker(Waker::noop());
        // In the future, so that it stays recent however slowly this test runs.
        let commit = device.begin_commit(4096, clock::now() + Duration::from_secs(600));
        assert_eq!((device.piece(1 << 20), other.piece(1 << 20)), (128 << 10, 1 << 20));
        assert!(device.has_recent_commits() && !other.has_recent_commits());
        {
            let turn = |device| Device::turn(device, &reactor, IoClass::ColdRead, PIECE_BYTES, true);
            let (mut first, mut second) = (pin!(turn(&device)), pin!(turn(&device)));
            assert!(matches!(pin!(turn(&other)).poll(&mut context), Poll::Ready(None)));
            assert!(first.as_mut().poll(&mut context).is_pending());
            drop(commit);
            let granted = first.as_mut().poll(&mut context);
            assert!(matches!(granted, Poll::Ready(Some(_))));
            assert!(second.as_mut().poll(&mut context).is_pending(), "the window is full");
        }
        let state = device.state();
        assert!(state.grants.is_empty() && state.wakers.is_empty());
        assert_eq!(device.waiting.load(Ordering::SeqCst), 0);
        reactor.drain();
    }
}
