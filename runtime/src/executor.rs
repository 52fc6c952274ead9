//! A single-threaded executor: a slab of tasks, a FIFO run queue, wakers that may be used on any thread.
//!
//! Invariants: a future is polled and dropped by the thread that made the [`Executor`] and by no other, since
//! wakers hold only the task's key; a task stands in at most one queue at a time; a wake from another thread
//! costs a system call only while the owner sleeps ([`SleepFlag`]).
//!
//! It knows nothing of io_uring: [`run`] drives it with any [`Driver`], the simulator steps it itself.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crossbeam::queue::SegQueue;

use crate::sleep::SleepFlag;
use crate::spinner::Spinner;
use crate::time::Monotonic;
use crate::time_slices::TimeSlices;
use crate::uring::clock;

/// Polls of one turn, after which the driver has its turn even if more tasks are ready.
const POLLS_PER_TURN: usize = 256;

/// Ends the sleep of an executor's thread; called from other threads, only while it sleeps.
pub trait Unpark: Send + Sync + 'static {
    /// Make the current or next [`Driver::park`] return.
    fn unpark(&self);
}

/// What connects an executor with the outside: the kernel, or nothing but time.
pub trait Driver {
    /// Hand over what tasks have asked for and wake those whose wishes are fulfilled. Never blocks.
    fn turn(&mut self);
    /// As [`Driver::turn`], but waits for something to happen: a completion, a timer, [`Unpark::unpark`].
    /// During a nap ([`crate::Clock::nap_until`]) it may return up to a millisecond later.
    fn park(&mut self);
    /// How long to look for work before parking.
    fn spin(&self) -> Duration {
        Duration::ZERO
    }
}

/// Counters of one executor, all since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExecutorStats {
    /// Tasks that are alive.
    pub tasks: usize,
    /// Polls of tasks.
    pub polls: u64,
    /// Polls that took longer than the threshold.
    pub stalls: u64,
    /// The longest of those.
    pub stall_max: Duration,
    /// The type name of the task that stalled last.
    pub stall_site: &'static str,
    /// Rounds of looking for work before parking.
    pub spins: u64,
    /// Times the thread went to sleep.
    pub parks: u64,
}

/// A handle to the executor; clones are the same executor. Stays on its thread.
#[derive(Clone)]
pub struct Executor {
    local: Rc<Local>,
}

struct Local {
    shared: Arc<Shared>,
    tasks: RefCell<Tasks>,
    ready: RefCell<VecDeque<Arc<Task>>>,
    /// The wakers of the yields in the current poll.
    yielded: RefCell<Vec<Waker>>,
    /// Those of earlier yields, which wait for a later turn.
    paused: RefCell<Vec<Waker>>,
    slices: RefCell<TimeSlices>,
    stats: RefCell<ExecutorStats>,
    stall_nanos: u64,
}

/// The part that other threads reach through wakers.
struct Shared {
    inbox: SegQueue<Arc<Task>>,
    sleep: SleepFlag,
    unpark: Arc<dyn Unpark>,
    /// The executor is gone: nobody will empty the inbox any more, whose tasks keep this structure alive.
    closed: AtomicBool,
}

impl Shared {
    /// Take a task that was woken on another thread.
    fn push(&self, task: Arc<Task>) {
        self.inbox.push(task);
        // Includes a full fence: either this sees `closed`, or who closes sees the task.
        if self.sleep.must_wake() {
            self.unpark.unpark();
        }
        if self.closed.load(Ordering::SeqCst) {
            self.empty();
        }
    }

    fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        std::sync::atomic::fence(Ordering::SeqCst);
        self.empty();
    }

    fn empty(&self) {
        while self.inbox.pop().is_some() {}
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        self.shared.close();
    }
}

#[derive(Default)]
struct Tasks {
    slots: Vec<Slot>,
    free: Vec<usize>,
    alive: usize,
}

struct Slot {
    generation: u64,
    /// Absent while the slot is free and while the task is being polled.
    running: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

/// What a waker knows of a task: where it stands, not what it is.
struct Task {
    slot: usize,
    generation: u64,
    site: &'static str,
    scheduled: AtomicBool,
    shared: Arc<Shared>,
}

thread_local! {
    /// The executor that is at work on this thread: wakes of its tasks take the short way.
    static CURRENT: RefCell<Option<Rc<Local>>> = const { RefCell::new(None) };
}

impl Task {
    /// Queue a task that was not scheduled.
    fn enqueue(self: Arc<Self>) {
        let mut task = Some(self);
        let _may_be_exiting = CURRENT.try_with(|current| {
            if let Some(local) = &*current.borrow()
                && let Some(own) = task.take_if(|task| Arc::ptr_eq(&local.shared, &task.shared))
            {
                local.ready.borrow_mut().push_back(own);
            }
        });
        if let Some(task) = task {
            task.shared.push(Arc::clone(&task));
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.scheduled.swap(true, Ordering::AcqRel) {
            self.enqueue();
        }
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.scheduled.swap(true, Ordering::AcqRel) {
            Arc::clone(self).enqueue();
        }
    }
}

impl Executor {
    /// An executor of the current thread; polls longer than `stall_threshold` are counted.
    #[must_use]
    pub fn new(unpark: Arc<dyn Unpark>, stall_threshold: Duration) -> Self {
        let shared = Arc::new(Shared {
            inbox: SegQueue::new(),
            sleep: SleepFlag::new(),
            unpark,
            closed: AtomicBool::new(false),
        });
        Self {
            local: Rc::new(Local {
                shared,
                tasks: RefCell::default(),
                ready: RefCell::default(),
                yielded: RefCell::default(),
                paused: RefCell::default(),
                slices: RefCell::default(),
                stats: RefCell::default(),
                stall_nanos: u64::try_from(stall_threshold.as_nanos()).unwrap_or(u64::MAX),
            }),
        }
    }

    /// Start a task. It is polled for the first time by [`Executor::run_ready`], behind those that are ready.
    pub fn spawn<F: Future<Output = ()> + 'static>(&self, future: F) {
        self.spawn_boxed(Box::pin(future), std::any::type_name::<F>());
    }

    fn spawn_boxed(&self, future: Pin<Box<dyn Future<Output = ()>>>, site: &'static str) {
        let mut tasks = self.local.tasks.borrow_mut();
        let slot = tasks.free.pop().unwrap_or_else(|| {
            tasks.slots.push(Slot { generation: 0, running: None });
            tasks.slots.len() - 1
        });
        let task = Arc::new(Task {
            slot,
            generation: tasks.slots[slot].generation,
            site,
            scheduled: AtomicBool::new(true),
            shared: Arc::clone(&self.local.shared),
        });
        tasks.slots[slot].running = Some(future);
        tasks.alive += 1;
        self.local.ready.borrow_mut().push_back(task);
    }

    /// Poll ready tasks, first woken first, until none is left or their turn is over; return how many.
    pub fn run_ready(&self) -> usize {
        let _entered = self.enter();
        self.run_turn(clock::now()).0
    }

    /// As [`Executor::run_ready`], on a thread that has entered the executor. Also returns when the turn ended.
    fn run_turn(&self, mut started: Monotonic) -> (usize, Monotonic) {
        self.take_inbox();
        let (local, mut polls) = (&*self.local, 0);
        if local.slices.borrow_mut().begin_turn(started, !local.ready.borrow().is_empty()) {
            local.paused.borrow_mut().drain(..).for_each(Waker::wake);
        }
        while polls < POLLS_PER_TURN {
            let Some(task) = local.ready.borrow_mut().pop_front() else { break };
            let site = task.site;
            if self.poll(task) {
                polls += 1;
                // The end of one poll is the beginning of the next: one look at the clock for each.
                let now = clock::now();
                self.count_poll(started, now, site);
                self.schedule_yields(started, now);
                started = now;
            }
        }
        (polls, started)
    }

    fn schedule_yields(&self, started: Monotonic, now: Monotonic) {
        let mut yielded = self.local.yielded.borrow_mut();
        if yielded.is_empty() {
            return;
        }
        if self.local.slices.borrow_mut().note_yield(started, now) {
            yielded.drain(..).for_each(Waker::wake);
        } else {
            self.local.paused.borrow_mut().append(&mut yielded);
        }
    }

    /// Poll one task. Returns false if it has ended before.
    fn poll(&self, task: Arc<Task>) -> bool {
        // Cleared before the poll, so that a wake during it puts the task into the queue again; a swap, so that
        // the poll sees what was written before a wake that found the flag set.
        task.scheduled.swap(false, Ordering::AcqRel);
        let (index, generation) = (task.slot, task.generation);
        let taken = {
            let slot = &mut self.local.tasks.borrow_mut().slots[index];
            if slot.generation == generation { slot.running.take() } else { None }
        };
        let Some(mut running) = taken else { return false };
        if running.as_mut().poll(&mut Context::from_waker(&Waker::from(task))).is_pending() {
            let slot = &mut self.local.tasks.borrow_mut().slots[index];
            if slot.generation == generation {
                slot.running = Some(running);
                return true;
            }
        } else {
            self.release(index);
        }
        // Outside of the borrow: what the future owns may spawn tasks when it is dropped.
        drop(running);
        true
    }

    fn release(&self, slot: usize) {
        let mut tasks = self.local.tasks.borrow_mut();
        tasks.slots[slot].generation += 1;
        tasks.free.push(slot);
        tasks.alive -= 1;
    }

    fn take_inbox(&self) {
        if self.local.shared.inbox.is_empty() {
            return;
        }
        let mut ready = self.local.ready.borrow_mut();
        while let Some(task) = self.local.shared.inbox.pop() {
            ready.push_back(task);
        }
    }

    /// Whether a task waits to be polled.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        !self.local.ready.borrow().is_empty()
            || !self.local.paused.borrow().is_empty()
            || !self.local.shared.inbox.is_empty()
    }

    /// Drop all tasks. Tasks that are spawned by their destructors are dropped as well.
    pub fn clear(&self) {
        let _entered = self.enter();
        let mut start = 0;
        loop {
            let next = {
                let mut tasks = self.local.tasks.borrow_mut();
                let mut order = (start..tasks.slots.len()).chain(0..start);
                let slot = order.find(|slot| tasks.slots[*slot].running.is_some());
                slot.and_then(|slot| Some((slot, tasks.slots[slot].running.take()?)))
            };
            let Some((slot, running)) = next else { break };
            start = slot;
            self.release(slot);
            drop(running);
        }
        self.take_inbox();
        self.local.ready.borrow_mut().clear();
        self.local.paused.take();
    }

    /// Make wakes on this thread take the short way while the guard lives.
    fn enter(&self) -> Entered {
        Entered { before: CURRENT.replace(Some(Rc::clone(&self.local))) }
    }

    fn count_poll(&self, started: Monotonic, ended: Monotonic, site: &'static str) {
        self.update_stats(|stats| {
            stats.polls += 1;
            if ended.0.saturating_sub(started.0) > self.local.stall_nanos {
                stats.stalls += 1;
                stats.stall_max = stats.stall_max.max(ended.since(started));
                stats.stall_site = site;
            }
        });
    }

    fn update_stats(&self, update: impl FnOnce(&mut ExecutorStats)) {
        update(&mut self.local.stats.borrow_mut());
    }

    /// The counters.
    #[must_use]
    pub fn stats(&self) -> ExecutorStats {
        ExecutorStats { tasks: self.local.tasks.borrow().alive, ..*self.local.stats.borrow() }
    }
}

impl fmt::Debug for Executor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Executor").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

struct Entered {
    before: Option<Rc<Local>>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.set(self.before.take());
    }
}

/// Run `executor` until `main` has ended, then drop its other tasks.
pub fn run<T: 'static>(
    executor: &Executor,
    driver: &mut impl Driver,
    main: impl Future<Output = T> + 'static,
) -> T {
    let _entered = executor.enter();
    let result = Rc::new(Cell::new(None));
    let output = Rc::clone(&result);
    executor.spawn(async move { output.set(Some(main.await)) });
    let (mut spinner, mut now) = (Spinner::default(), clock::now());
    loop {
        let (_, idle_since) = executor.run_turn(now);
        if let Some(value) = result.take() {
            executor.clear();
            return value;
        }
        let has_slept = if executor.has_ready() || spinner.is_on() {
            driver.turn();
            !executor.has_ready() && !spin(executor, driver, &mut spinner) && park(executor, driver)
        } else {
            park(executor, driver)
        };
        now = clock::now();
        if has_slept {
            spinner.slept(now.since(idle_since), driver.spin());
        }
    }
}

/// Look for work for a while; whether there is some.
fn spin(executor: &Executor, driver: &mut impl Driver, spinner: &mut Spinner) -> bool {
    let limit_max = driver.spin();
    let limit = spinner.limit(limit_max);
    if limit.is_zero() {
        return false;
    }
    executor.update_stats(|stats| stats.spins += 1);
    let started = clock::now();
    while clock::now().since(started) < limit {
        // Several looks for each one at the clock, which costs as much.
        for _ in 0..LOOKS {
            std::hint::spin_loop();
            driver.turn();
            if executor.has_ready() {
                spinner.found(limit_max);
                return true;
            }
        }
    }
    spinner.missed();
    false
}

/// Returns false if another thread has just woken a task.
fn park(executor: &Executor, driver: &mut impl Driver) -> bool {
    let shared = &executor.local.shared;
    shared.sleep.announce();
    let is_idle = shared.inbox.is_empty();
    if is_idle {
        executor.update_stats(|stats| stats.parks += 1);
        driver.park();
    }
    shared.sleep.clear();
    is_idle
}

/// Looks for work between two looks at the clock.
const LOOKS: usize = 8;

/// Whether tasks other than the current one will be polled in this turn.
#[inline]
pub(crate) fn others_are_ready() -> bool {
    CURRENT.with_borrow(|current| current.as_ref().is_some_and(|local| !local.ready.borrow().is_empty()))
}

/// Give the other ready tasks a turn. After a time slice of such work, the shard also submits and completes I/O first.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|context| {
        if yielded {
            return Poll::Ready(());
        }
        yielded = true;
        CURRENT.with_borrow(|current| match current {
            Some(local) => local.yielded.borrow_mut().push(context.waker().clone()),
            None => context.waker().wake_by_ref(),
        });
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
#[path = "executor_test.rs"]
mod tests;
