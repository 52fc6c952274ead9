//! The threads of the process beside its shards: they open, create, rename, unlink and prewrite files, and compute.
//!
//! Jobs go into lanes, each with threads of its own, so that what an acknowledgement waits for never stands behind what
//! takes long. Within a lane jobs begin in the order in which they came; several run at the same time, since a slow disk
//! makes each of them wait and file systems commit what waits together. A lane starts a thread when a job finds none free,
//! up to its limit. Each log directory has its own lanes ([`super::volume`]).
//!
//! Queues are bounded, and a caller waits while its queue is full. When a caller gives up, a queued job without effects is removed;
//! any other job runs to its end.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use super::affinity::{cores, unpin};
use super::clock;
use crate::time::Monotonic;

/// How long a pool waits before it asks again for a thread that was refused.
const SPAWN_PAUSE: Duration = Duration::from_secs(1);

/// Jobs that wait in a lane; [`Helper::detach`] may exceed it.
const JOBS_MAX: usize = 256;

/// What kind of work a job is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// What an acknowledgement, a reader or a start waits for: files are opened, directories synced and listed.
    Urgent,
    /// What a request for a change, a start or a stop waits for: directories are created, names changed, small files replaced,
    /// files cut.
    Change,
    /// What nobody waits for: zeros, removals, closing.
    Bulk,
    /// Reads of the epoll backend.
    Read,
    /// Writes and syncs of the epoll backend.
    Write,
}

/// How many threads a lane may have.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Threads {
    Fixed(usize),
    /// One for so many cores of the process, since the shards should have most of them.
    PerCores(usize),
}

type Job = Box<dyn FnOnce() + Send>;

/// A queue of jobs and its threads.
pub(crate) struct Helper {
    name: &'static str,
    threads_max: Threads,
    on_start: fn(),
    queue: Mutex<Queue>,
    arrived: Condvar,
}

struct Queue {
    /// Each with the ticket of its caller.
    jobs: VecDeque<(u64, Job)>,
    /// Callers that found the queue full, by ticket.
    waiting: BTreeMap<u64, Waker>,
    threads: usize,
    /// Threads that wait for a job.
    idle: usize,
    /// When the kernel last refused another thread.
    refused_at: Option<Monotonic>,
}

/// Lock although a job may have panicked: the queue is never left half changed.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Helper {
    pub(super) const fn new(name: &'static str, threads_max: Threads) -> Self {
        let queue =
            Queue { jobs: VecDeque::new(), waiting: BTreeMap::new(), threads: 0, idle: 0, refused_at: None };
        Self { name, threads_max, on_start: || {}, queue: Mutex::new(queue), arrived: Condvar::new() }
    }

    /// Have each thread call this first.
    pub(super) const fn on_start(mut self, on_start: fn()) -> Self {
        self.on_start = on_start;
        self
    }

    fn threads_max(&self) -> usize {
        match self.threads_max {
            Threads::Fixed(threads) => threads,
            Threads::PerCores(each) => cores().div_ceil(each),
        }
    }

    /// Run `job` and wait for its result. Once queued, it runs even if the future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        Caller::new(self, false).run(job).await
    }

    /// As [`Helper::run`] for a job without effects, which is discarded if the future is dropped before the job has started.
    pub(crate) async fn run_cancellable<T: Send + 'static>(
        &'static self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        Caller::new(self, true).run(job).await
    }

    /// Queue `job` even if the queue is full. For callers that cannot wait, and whose descriptors or buffers bound their jobs.
    pub(crate) fn detach(&'static self, job: impl FnOnce() + Send + 'static) {
        self.push(lock(&self.queue), NO_CALLER, Box::new(job));
    }

    /// Start the first thread now, before other pools can use up the process's limit on threads.
    pub(super) fn reserve_thread(&'static self) -> io::Result<()> {
        let mut queue = lock(&self.queue);
        if queue.threads == 0 { self.start_thread(&mut queue) } else { Ok(()) }
    }

    fn start_thread(&'static self, queue: &mut Queue) -> io::Result<()> {
        std::thread::Builder::new().name(self.name.to_owned()).spawn(|| self.work())?;
        queue.threads += 1;
        Ok(())
    }

    /// Jobs that wait.
    pub(crate) fn queue_len(&self) -> usize {
        lock(&self.queue).jobs.len()
    }

    fn work(&self) -> ! {
        // It was started by a shard, which stays on its core.
        unpin();
        (self.on_start)();
        loop {
            let mut queue = lock(&self.queue);
            let job = loop {
                match queue.jobs.pop_front() {
                    Some((_, job)) => break job,
                    None => {
                        queue.idle += 1;
                        queue = self.arrived.wait(queue).unwrap_or_else(PoisonError::into_inner);
                        queue.idle -= 1;
                    }
                }
            };
            // All of them: the first may give up before it takes the free place.
            let waiting = (!queue.waiting.is_empty()).then(|| std::mem::take(&mut queue.waiting));
            drop(queue);
            if let Some(waiting) = waiting {
                waiting.into_values().for_each(Waker::wake);
            }
            // A panic of a job reaches the one who waits, as an error, because the job's answer is dropped.
            let _reported = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
        }
    }

    fn push(&'static self, mut queue: MutexGuard<'_, Queue>, ticket: u64, job: Job) {
        queue.jobs.push_back((ticket, job));
        if queue.jobs.len() > queue.idle
            && queue.threads < self.threads_max()
            && queue.refused_at.is_none_or(|at| clock::now().since(at) >= SPAWN_PAUSE)
            && let Err(error) = self.start_thread(&mut queue)
        {
            // Where no further thread can be had, those that are there do the work.
            assert!(queue.threads > 0, "cannot start a thread: {error}");
            queue.refused_at = Some(clock::now());
        }
        // One that works looks for the next job by itself, and to wake nobody is a system call, too.
        if queue.idle > 0 {
            // A thread that is woken on this core would otherwise find the queue locked.
            drop(queue);
            self.arrived.notify_one();
        }
    }
}

/// Where a job leaves its result.
struct Answer<T> {
    state: Mutex<State<T>>,
}

enum State<T> {
    Waiting(Option<Waker>),
    Done(io::Result<T>),
}

/// The job's end of an [`Answer`]; if it is dropped without a result, the waiting side gets an error.
struct Reply<T>(Arc<Answer<T>>);

impl<T> Reply<T> {
    fn set(&self, result: io::Result<T>) {
        let before = std::mem::replace(&mut *lock(&self.0.state), State::Done(result));
        if let State::Waiting(Some(waker)) = before {
            waker.wake();
        }
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        if matches!(*lock(&self.0.state), State::Waiting(_)) {
            self.set(Err(io::Error::other("a job panicked on a helper thread")));
        }
    }
}

/// The ticket of jobs that have no caller.
const NO_CALLER: u64 = 0;

/// One call of a helper. If it is dropped before it has its result, it takes back what it has left in the queue.
struct Caller {
    helper: &'static Helper,
    ticket: u64,
    is_cancellable: bool,
    is_done: bool,
}

impl Caller {
    fn new(helper: &'static Helper, is_cancellable: bool) -> Self {
        static NEXT_TICKET: AtomicU64 = AtomicU64::new(NO_CALLER + 1);
        Self { helper, ticket: NEXT_TICKET.fetch_add(1, Ordering::Relaxed), is_cancellable, is_done: false }
    }

    async fn run<T: Send + 'static>(
        mut self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let answer = Arc::new(Answer { state: Mutex::new(State::Waiting(None)) });
        let reply = Reply(Arc::clone(&answer));
        let mut job: Option<Job> = Some(Box::new(move || {
            let result = job();
            // The reply moves in here and is dropped after it was used, or by the unwinding of a panic.
            reply.set(result);
        }));
        poll_fn(|context| {
            let mut queue = lock(&self.helper.queue);
            if queue.jobs.len() >= JOBS_MAX {
                queue.waiting.insert(self.ticket, context.waker().clone());
                return Poll::Pending;
            }
            queue.waiting.remove(&self.ticket);
            if let Some(job) = job.take() {
                self.helper.push(queue, self.ticket, job);
            }
            Poll::Ready(())
        })
        .await;
        let result = poll_fn(|context| {
            let mut state = lock(&answer.state);
            match std::mem::replace(&mut *state, State::Waiting(Some(context.waker().clone()))) {
                State::Done(result) => Poll::Ready(result),
                State::Waiting(_) => Poll::Pending,
            }
        })
        .await;
        self.is_done = true;
        result
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let mut queue = lock(&self.helper.queue);
        queue.waiting.remove(&self.ticket);
        if self.is_cancellable
            && let Some(index) = queue.jobs.iter().position(|(ticket, _)| *ticket == self.ticket)
        {
            let (job, waiting) = (queue.jobs.remove(index), std::mem::take(&mut queue.waiting));
            drop(queue);
            // Outside the lock: the job may own a file, and closing that queues another job.
            drop(job);
            waiting.into_values().for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::pin::{Pin, pin};
    use std::sync::mpsc;
    use std::task::Context;

    use super::super::compute::{BACKGROUND, COMPUTE};
    use super::super::volume::Volume;
    use super::*;

    fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    /// A job that ends when the sender is dropped, begun.
    fn block(helper: &'static Helper) -> mpsc::Sender<()> {
        let (release, released) = mpsc::channel::<()>();
        let (begun, begins) = mpsc::channel();
        let _pending = poll_once(pin!(helper.run(move || {
            begun.send(()).map_err(io::Error::other)?;
            let _ended = released.recv();
            Ok(())
        })));
        begins.recv().expect("the job begins although nobody waits for its end");
        release
    }

    fn volume(name: &str) -> &'static Volume {
        Volume::register(Path::new(name), true);
        Volume::of(Path::new(name))
    }

    #[test]
    fn only_compute_threads_stop_preempting() {
        let policy = |helper: &'static Helper| {
            let (sender, receiver) = mpsc::channel();
            // SAFETY: no memory is involved.
            helper.detach(move || sender.send(unsafe { libc::sched_getscheduler(0) }).unwrap());
            receiver.recv().unwrap()
        };
        assert_eq!([&COMPUTE, &BACKGROUND].map(policy), [libc::SCHED_BATCH; 2]);
        assert_ne!(policy(volume("helper-test-policy").helper(Lane::Urgent)), libc::SCHED_BATCH);
    }

    /// With a lane stuck, the others go on; and one stuck job does not hold the others of its lane.
    #[test]
    fn lanes_and_jobs_do_not_wait_for_each_other() {
        let volume = volume("helper-test-lanes");
        let stuck = [Lane::Bulk, Lane::Bulk, Lane::Urgent].map(|lane| block(volume.helper(lane)));
        let computing = block(&COMPUTE);
        for lane in [Lane::Urgent, Lane::Change] {
            drop(block(volume.helper(lane)));
        }
        drop((stuck, computing));
    }

    #[test]
    fn a_directory_that_hangs_takes_no_threads_from_another() {
        let (hangs, works) = (volume("helper-test-hangs"), volume("helper-test-works"));
        for lane in [Lane::Urgent, Lane::Change, Lane::Bulk] {
            let helper = hangs.helper(lane);
            let stuck: Vec<_> = (0..helper.threads_max()).map(|_| block(helper)).collect();
            drop(block(works.helper(lane)));
            drop(stuck);
        }
    }

    #[test]
    fn abandoned_jobs_stay_queued_only_if_they_have_effects() {
        static HELPER: Helper = Helper::new("test", Threads::Fixed(1));
        let stuck = block(&HELPER);
        for _ in 0..2 * JOBS_MAX {
            assert!(poll_once(pin!(HELPER.run_cancellable(|| Ok(())))).is_pending());
        }
        assert_eq!(HELPER.queue_len(), 0);
        let (done, count) = mpsc::channel();
        for _ in 0..2 * JOBS_MAX {
            let done = done.clone();
            assert!(
                poll_once(pin!(HELPER.run(move || done.send(()).map_err(io::Error::other)))).is_pending()
            );
        }
        assert_eq!(HELPER.queue_len(), JOBS_MAX);
        assert!(lock(&HELPER.queue).waiting.is_empty(), "callers that gave up left wakers");
        drop((stuck, done));
        assert_eq!(count.iter().count(), JOBS_MAX);
    }

    /// A thread that a pinned one has started runs wherever the process may.
    #[test]
    fn helpers_are_not_pinned() {
        static HELPER: Helper = Helper::new("test", Threads::Fixed(1));
        let (send, receive) = mpsc::channel();
        std::thread::spawn(move || {
            let before = crate::allowed_cores().expect("can be asked");
            crate::uring::pin_to_core(before[0]).expect("there is a core");
            let _pending =
                poll_once(pin!(HELPER.run(move || {
                    send.send((before, crate::allowed_cores()?)).map_err(io::Error::other)
                })));
        });
        let (before, after) = receive.recv().expect("the job runs");
        assert_eq!(before, after);
    }
}
