//! The reactor of one shard: operations under way, timers, and the wake-up from other threads.
//!
//! Invariants: a slot owns what its operation uses until the kernel's last completion for it; a future holds only
//! the slot's key, and dropping it asks the kernel to cancel and leaves the slot as an orphan; nothing of another
//! module runs while a cell of the reactor is borrowed.

use std::cell::{Cell, RefCell};
use std::fs;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use io_uring::squeue;

use super::clock;
use super::device::RECENT;
use super::fd::{Descriptor, eventfd, signal_eventfd};
use super::features::{Feature, Features};
use super::nap::{Naps, sleep_precisely};
use super::payload::Payload;
use super::queue::{Completion, Queue};
use super::slots::{Finished, Key, Slots};
use super::timers::Timers;
use crate::backend::Backend;
use crate::executor::{Driver, Unpark};
use crate::time::Monotonic;

/// The most bytes of one send while the shard has small commits.
const SEND_PIECE_BYTES: usize = 128 << 10;

/// After the start of a commit of at most so many bytes, the pieces of a large send wait for this long.
const SMALL_COMMIT_BYTES: usize = 16 << 10;
const HEAD_START: Duration = Duration::from_micros(150);

/// How long a shard that ends waits for the kernel to finish its operations.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

/// The machine behind the futures of one shard.
pub(crate) struct Reactor {
    queue: RefCell<Queue>,
    /// The files of [`Reactor::hold_open`], where there is no ring to hold them.
    held: RefCell<Vec<Arc<fs::File>>>,
    /// The optional kernel features that this shard uses.
    pub(super) features: Features,
    pub(super) slots: RefCell<Slots>,
    pub(super) timers: RefCell<Timers>,
    pub(super) naps: Naps,
    /// When the last commit of this shard began, and its bytes.
    pub(super) last_commit: Cell<(Monotonic, usize)>,
    /// Whether an operation was started since the reactor last entered the kernel.
    pub(super) has_started: Cell<bool>,
    eventfd: Arc<Descriptor>,
    completions: RefCell<Vec<Completion>>,
    wake_key: Cell<Option<Key>>,
    pub(super) cqes: Cell<u64>,
    pub(super) wakes: Cell<u64>,
}

/// How an operation has ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) result: io::Result<usize>,
    pub(crate) flags: u32,
    pub(crate) payload: Payload,
}

impl Reactor {
    /// The reactor of the current thread.
    pub(crate) fn new(backend: Backend, ring_entries: u32, features: Features) -> io::Result<Rc<Self>> {
        let queue = Queue::new(backend, ring_entries, features)?;
        let eventfd = eventfd(if backend == Backend::Epoll { libc::EFD_NONBLOCK } else { 0 })?;
        let reactor = Rc::new(Self {
            queue: RefCell::new(queue),
            held: RefCell::default(),
            features,
            slots: RefCell::default(),
            timers: RefCell::default(),
            naps: Naps::default(),
            last_commit: Cell::default(),
            has_started: Cell::new(false),
            eventfd: Arc::new(Descriptor::new(eventfd)),
            completions: RefCell::default(),
            wake_key: Cell::new(None),
            cqes: Cell::new(0),
            wakes: Cell::new(0),
        });
        reactor.listen_for_wakes();
        sleep_precisely();
        Ok(reactor)
    }

    /// What other threads use to end the sleep of this one.
    pub(crate) fn unparker(&self) -> Arc<dyn Unpark> {
        Arc::new(Unparker(Arc::clone(&self.eventfd)))
    }

    fn listen_for_wakes(&self) {
        let payload = Payload::Wake { eventfd: Arc::clone(&self.eventfd), counter: Box::new(0) };
        self.wake_key.set(Some(self.start(payload)));
    }

    fn start(&self, payload: Payload) -> Key {
        self.start_flagged(payload, squeue::Flags::empty())
    }

    #[inline]
    fn start_flagged(&self, payload: Payload, flags: squeue::Flags) -> Key {
        debug_assert!(
            self.features.has(Feature::PollFirst)
                || !matches!(payload, Payload::Recv { poll_first: true, .. }),
            "a kernel without POLL_FIRST rejects this receive"
        );
        let mut slots = self.slots.borrow_mut();
        let key = slots.insert(payload);
        self.has_started.set(true);
        // SAFETY: the slot keeps the payload until the last completion.
        unsafe { self.queue.borrow_mut().push(key, slots.payload(key), flags) };
        key
    }

    /// Start an operation. It reaches the kernel when the executor's turn ends.
    pub(crate) fn submit(self: &Rc<Self>, payload: Payload) -> Operation {
        let key = self.start(payload);
        Operation { reactor: Rc::clone(self), key: Some(key) }
    }

    /// Wait until `socket` is ready for one of `events`.
    pub(super) async fn ready(
        self: &Rc<Self>,
        socket: &Rc<Descriptor>,
        events: libc::c_short,
    ) -> io::Result<()> {
        let events = u32::try_from(events).expect("poll's flags are positive");
        self.submit(Payload::Poll { fd: Rc::clone(socket), events }).await.result.map(drop)
    }

    /// Run an operation, and `then` right behind it if that has done all it was asked for. Yields how `then` has ended; `None` if it
    /// has not run, or cannot be trusted to have run behind the first.
    pub(crate) async fn run_linked(
        self: &Rc<Self>,
        first: Payload,
        then: Payload,
    ) -> (Outcome, Option<io::Result<usize>>) {
        if !self.queue.borrow_mut().ring().is_some_and(|ring| ring.has_room(2)) {
            return (self.submit(first).await, None);
        }
        let cuts = || self.queue.borrow_mut().ring().map(|ring| ring.cuts);
        let cuts_before = cuts();
        let key = self.start_flagged(first, squeue::Flags::IO_LINK);
        let first = Operation { reactor: Rc::clone(self), key: Some(key) };
        let then = self.submit(then).await.result;
        let first = first.await;
        let then = match then {
            Ok(_) if cuts() != cuts_before => None,
            Err(error) if error.raw_os_error() == Some(libc::ECANCELED) => None,
            ended => Some(ended),
        };
        (first, then)
    }

    /// How many of so many bytes to send in one call. The kernel copies them on the shard's time, which delays its acknowledgements.
    pub(super) fn send_piece(&self, bytes: usize) -> usize {
        let (began, commit_bytes) = self.last_commit.get();
        let piece = SEND_PIECE_BYTES.max(commit_bytes);
        if bytes > piece && clock::now().since(began) < RECENT { piece } else { bytes }
    }

    /// Until when the next piece of a large send waits, if at all. The kernel workers of a commit may need the shard's core, and
    /// Linux lets a busy shard keep it for milliseconds.
    pub(super) fn head_start_end(&self) -> Option<Monotonic> {
        let (began, commit_bytes) = self.last_commit.get();
        Some(began + HEAD_START).filter(|end| commit_bytes <= SMALL_COMMIT_BYTES && clock::now() < *end)
    }

    /// Have the ring itself hold files, see [`crate::Effects::hold_open`].
    pub(super) fn hold_open(&self, files: &[Arc<fs::File>]) -> io::Result<()> {
        if let Some(ring) = self.queue.borrow_mut().ring() {
            return ring.hold_open(files);
        }
        // A killed process keeps its descriptors until its last thread has left its system call.
        self.held.borrow_mut().extend_from_slice(files);
        Ok(())
    }

    fn cancel(&self, key: Key) {
        self.queue.borrow_mut().cancel(key, self.slots.borrow_mut().payload(key));
    }

    fn abandon(&self, key: Key) {
        let abandoned = self.slots.borrow_mut().abandon(key);
        if abandoned.in_flight {
            self.cancel(key);
        }
        drop(abandoned.finished);
    }

    /// Take completions and fire timers.
    fn dispatch(&self) {
        let mut completions = self.completions.take();
        self.queue.borrow_mut().reap(&mut completions);
        self.cqes.set(self.cqes.get() + completions.len() as u64);
        for (user_data, result, flags) in completions.drain(..) {
            let Some(key) = Key::from_user_data(user_data) else { continue };
            let more = io_uring::cqueue::more(flags);
            let finished = self.slots.borrow_mut().complete(key, result, flags, more);
            // Woken and dropped here, when nothing is borrowed.
            match finished {
                Finished::Nothing => {}
                Finished::Wake(waker) => waker.wake(),
                Finished::Orphan => {
                    let orphan = self.slots.borrow_mut().take(key);
                    drop(orphan);
                }
            }
            if self.wake_key.get() == Some(key) {
                self.wakes.set(self.wakes.get() + 1);
                self.naps.coalescing.borrow_mut().note_wake();
                drop(self.slots.borrow_mut().take(key));
                self.listen_for_wakes();
            }
        }
        *self.completions.borrow_mut() = completions;
        self.fire_timers();
    }

    fn fire_timers(&self) {
        if self.timers.borrow().first().is_none() {
            return;
        }
        let now = clock::now();
        loop {
            let due = self.timers.borrow_mut().pop_due(now);
            match due {
                Some(waker) => waker.wake(),
                None => return,
            }
        }
    }

    fn enter(&self, wait: Option<Option<Duration>>) {
        self.has_started.set(false);
        let entered = match wait {
            None => self.queue.borrow_mut().turn(),
            Some(limit) => self.queue.borrow_mut().wait(limit),
        };
        if let Err(error) = entered {
            // The queue itself is broken: no operation of this shard will ever complete.
            panic!("io_uring_enter or epoll_wait failed: {error}");
        }
        self.dispatch();
    }

    /// Submit what is queued, and sleep for `length` without waiting for completions, unless that has woken a task.
    fn nap(&self, length: Duration) {
        let progress = || (self.cqes.get(), self.timers.borrow().first());
        let (before, until) = (progress(), clock::now() + length);
        self.enter(None);
        if progress() == before {
            std::thread::sleep(until.since(clock::now()));
            self.enter(None);
        }
    }

    /// Cancel everything and wait until the kernel is done with our memory.
    pub(crate) fn drain(&self) {
        let wake = self.wake_key.take();
        let keys = self.slots.borrow().pending();
        for key in keys {
            self.cancel(key);
        }
        let deadline = clock::now() + DRAIN_LIMIT;
        while self.slots.borrow().in_flight() > 0 && clock::now() < deadline {
            self.enter(Some(Some(Duration::from_millis(100))));
        }
        if let Some(key) = wake {
            drop(self.slots.borrow_mut().take(key));
        }
    }

    pub(super) fn ring_counters(&self) -> (u64, u64) {
        self.queue.borrow().counters()
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        // The kernel may still use what slots in flight own: better lost than freed.
        if self.slots.get_mut().in_flight() > 0 {
            std::mem::forget((self.slots.take(), self.held.take()));
        }
    }
}

/// The executor's view of a reactor.
pub(crate) struct ReactorDriver {
    pub(crate) reactor: Rc<Reactor>,
    pub(crate) spin: Duration,
}

impl Driver for ReactorDriver {
    fn turn(&mut self) {
        self.reactor.enter(None);
    }

    #[inline]
    fn park(&mut self) {
        let (now, first) = (clock::recently(), self.reactor.timers.borrow().first());
        match self.reactor.naps.length(now, first) {
            Some(length) => self.reactor.nap(length),
            None => self.reactor.enter(Some(first.map(|deadline| deadline.since(now)))),
        }
    }

    fn spin(&self) -> Duration {
        self.spin
    }
}

struct Unparker(Arc<Descriptor>);

impl Unpark for Unparker {
    fn unpark(&self) {
        signal_eventfd(&*self.0);
    }
}

/// An operation under way; its output is how it ended and what it owned.
#[must_use = "futures do nothing unless polled"]
pub(crate) struct Operation {
    reactor: Rc<Reactor>,
    key: Option<Key>,
}

impl Future for Operation {
    type Output = Outcome;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let key = self.key.expect("polled after it was ready");
        let mut slots = self.reactor.slots.borrow_mut();
        let Some((result, flags, payload)) = slots.poll(key, context.waker()) else { return Poll::Pending };
        drop(slots);
        self.key = None;
        let result = usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result));
        Poll::Ready(Outcome { result, flags, payload })
    }
}

impl Drop for Operation {
    #[inline]
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.reactor.abandon(key);
        }
    }
}

/// Waits until `deadline`.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct Sleep {
    reactor: Rc<Reactor>,
    deadline: Monotonic,
    /// With a copy of its waker, so that most polls need not look the timer up.
    key: Option<(super::timers::TimerKey, Waker)>,
}

impl Sleep {
    pub(crate) fn new(reactor: &Rc<Reactor>, deadline: Monotonic) -> Self {
        Self { reactor: Rc::clone(reactor), deadline, key: None }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if clock::now() >= self.deadline {
            return Poll::Ready(());
        }
        let reactor = Rc::clone(&self.reactor);
        let mut timers = reactor.timers.borrow_mut();
        match &mut self.key {
            Some((_, waker)) if waker.will_wake(context.waker()) => {}
            Some((key, waker)) => {
                waker.clone_from(context.waker());
                timers.renew(*key, waker);
            }
            None => {
                self.key =
                    Some((timers.insert(self.deadline, context.waker().clone()), context.waker().clone()))
            }
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some((key, _)) = self.key {
            self.reactor.timers.borrow_mut().remove(key);
        }
    }
}

impl std::fmt::Debug for Reactor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Reactor({} operations in flight)", self.slots.borrow().in_flight())
    }
}
