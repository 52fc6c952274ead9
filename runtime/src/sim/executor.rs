//! Runs the tasks of all nodes on one thread, first woken, first polled.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::slab::{Key, Slab};
use super::state::Boot;

/// The future that a run waits for.
pub(super) const MAIN: Key = Key::NOWHERE;

#[derive(Default)]
struct ReadyQueue(Mutex<VecDeque<Key>>);

impl ReadyQueue {
    fn push(&self, task: Key) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push_back(task);
    }
}

struct TaskWaker {
    task: Key,
    queued: AtomicBool,
    ready: Arc<ReadyQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.ready.push(self.task);
        }
    }
}

struct Task {
    owner: Boot,
    /// Both are absent while the task runs.
    running: Option<Running>,
}

struct Running {
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Arc<TaskWaker>,
    context_waker: Waker,
}

/// The tasks of a world.
pub(super) struct Executor {
    tasks: RefCell<Slab<Task>>,
    ready: Arc<ReadyQueue>,
    /// Processes that stand still, with their tasks that were woken meanwhile.
    suspended: RefCell<BTreeMap<Boot, Vec<Key>>>,
    is_any_suspended: Cell<bool>,
}

impl Executor {
    pub(super) fn new() -> Self {
        Self {
            tasks: RefCell::default(),
            ready: Arc::default(),
            suspended: RefCell::default(),
            is_any_suspended: Cell::new(false),
        }
    }

    pub(super) fn spawn(&self, owner: Boot, task: impl Future<Output = ()> + 'static) -> Key {
        let mut tasks = self.tasks.borrow_mut();
        let key = tasks.insert(Task { owner, running: None });
        let waker = self.task_waker(key);
        waker.wake_by_ref();
        let context_waker = Waker::from(Arc::clone(&waker));
        let running = Running { future: Box::pin(task), waker, context_waker };
        tasks.get_mut(key).expect("it was just put there").running = Some(running);
        key
    }

    /// A waker of the main future, woken once.
    pub(super) fn main_waker(&self) -> MainWaker {
        let waker = self.task_waker(MAIN);
        waker.wake_by_ref();
        MainWaker(waker)
    }

    /// The next task to poll.
    pub(super) fn next(&self) -> Option<Key> {
        self.ready.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front()
    }

    /// Poll a task, unless its process stands still.
    pub(super) fn poll(&self, key: Key) {
        // Taken out while it runs, so that it may spawn.
        let mut running = {
            let mut tasks = self.tasks.borrow_mut();
            let Some(task) = tasks.get_mut(key) else { return };
            if self.is_any_suspended.get()
                && let Some(woken) = self.suspended.borrow_mut().get_mut(&task.owner)
            {
                woken.push(key);
                return;
            }
            let Some(running) = task.running.take() else { return };
            running
        };
        running.waker.queued.store(false, Ordering::Relaxed);
        let is_pending =
            running.future.as_mut().poll(&mut Context::from_waker(&running.context_waker)).is_pending();
        let mut tasks = self.tasks.borrow_mut();
        match tasks.get_mut(key) {
            Some(task) if is_pending => task.running = Some(running),
            _ => {
                tasks.remove(key);
                drop(tasks);
                // Outside of the borrow: what the future owns may spawn.
                drop(running);
            }
        }
    }

    /// Stop the tasks of a process until [`Executor::resume`].
    pub(super) fn suspend(&self, owner: Boot) {
        self.suspended.borrow_mut().entry(owner).or_default();
        self.is_any_suspended.set(true);
    }

    pub(super) fn resume(&self, owner: Boot) {
        let woken = self.suspended.borrow_mut().remove(&owner);
        woken.into_iter().flatten().for_each(|task| self.ready.push(task));
        self.is_any_suspended.set(!self.suspended.borrow().is_empty());
    }

    /// Drop the tasks whose owner is not `alive`. Their destructors may spawn, to no effect.
    pub(super) fn drop_dead(&self, alive: impl Fn(Boot) -> bool) {
        self.suspended.borrow_mut().retain(|owner, _| alive(*owner));
        self.is_any_suspended.set(!self.suspended.borrow().is_empty());
        let dead = self.tasks.borrow().keys_where(|task| !alive(task.owner));
        for key in dead {
            let task = self.tasks.borrow_mut().remove(key);
            drop(task);
        }
    }

    /// Drop every task, to break the circle of tasks that hold the world.
    pub(super) fn drop_all(&self) {
        // Destructors on nodes that still run may spawn.
        while !self.tasks.borrow().keys_where(|_| true).is_empty() {
            self.drop_dead(|_| false);
        }
    }

    fn task_waker(&self, task: Key) -> Arc<TaskWaker> {
        Arc::new(TaskWaker { task, queued: AtomicBool::new(false), ready: Arc::clone(&self.ready) })
    }
}

/// Wakes the main future.
pub(super) struct MainWaker(Arc<TaskWaker>);

impl MainWaker {
    pub(super) fn poll<F: Future>(&self, future: Pin<&mut F>) -> Poll<F::Output> {
        self.0.queued.store(false, Ordering::Relaxed);
        let waker = Waker::from(Arc::clone(&self.0));
        future.poll(&mut Context::from_waker(&waker))
    }
}
