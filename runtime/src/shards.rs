//! One pinned thread per shard, each with its own executor, ring and memory.

use std::io;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use crate::backend::{Backend, BackendChoice};
use crate::probe;
use crate::uring::{DurableWrite, Features, PreparedShard, UringEffects, Volume};

/// The process's exit code after a panic on a shard, where panics unwind: its siblings must not serve on without it. In a
/// release build a panic aborts the process at once.
pub const EXIT_SHARD_PANICKED: i32 = 70;

/// Rings are halved down to this size if they do not fit into the locked memory.
const RING_ENTRIES_MIN: u32 = 128;

/// The kernel returns the locked memory of closed rings asynchronously.
const RING_TEARDOWN: Duration = Duration::from_millis(200);

/// How one shard runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardOptions {
    /// The core to stay on; none: wherever the kernel puts the thread.
    pub core: Option<usize>,
    /// Entries of the submission queue; the completion queue has four times as many.
    pub ring_entries: u32,
    /// Aligned memory that the shard may use.
    pub buffer_budget_bytes: usize,
    /// How long to look for work before sleeping; zero: sleep at once.
    pub spin: Duration,
    /// Polls that take longer are counted as stalls.
    pub stall_threshold: Duration,
    /// How writes become durable.
    pub durable_write: DurableWrite,
}

impl Default for ShardOptions {
    fn default() -> Self {
        Self {
            core: None,
            ring_entries: 1024,
            buffer_budget_bytes: 512 << 20,
            spin: Duration::from_micros(50),
            stall_threshold: Duration::from_millis(1),
            durable_write: DurableWrite::default(),
        }
    }
}

/// Shards at work.
#[derive(Debug)]
pub struct RunningShards {
    threads: Vec<JoinHandle<()>>,
}

impl RunningShards {
    /// Wait until the main future of every shard has ended.
    pub fn join(self) {
        for thread in self.threads {
            // A shard that panics ends the process, so there is nothing to report here.
            let _ended = thread.join();
        }
    }
}

/// Start one thread per element of `options` and run `main(shard, effects)` on each until it ends. Return
/// when all of them are ready. They use io_uring if possible, and otherwise epoll.
///
/// # Errors
/// If a thread or its ring cannot be created; no `main` has run then. A shard that cannot be pinned logs a warning and runs.
pub fn run_shards<F, Fut>(options: Vec<ShardOptions>, main: F) -> io::Result<RunningShards>
where
    F: Fn(usize, UringEffects) -> Fut + Send + Clone + 'static,
    Fut: Future<Output = ()> + 'static,
{
    run_shards_on(None, options, main)
}

/// As [`run_shards`], with the backend that is `wanted`, if any. [`BackendChoice::in_use`] has the result.
///
/// # Errors
/// As [`run_shards`].
pub fn run_shards_on<F, Fut>(
    wanted: Option<Backend>,
    options: Vec<ShardOptions>,
    main: F,
) -> io::Result<RunningShards>
where
    F: Fn(usize, UringEffects) -> Fut + Send + Clone + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let start = |backend, fallback| {
        let mut options = options.clone();
        loop {
            // Rings can count as locked memory, whose limit does not grow with the cores.
            let may_shrink = options.iter().all(|it| it.ring_entries >= 2 * RING_ENTRIES_MIN);
            match start_shards(
                BackendChoice { backend, fallback: Clone::clone(&fallback) },
                options.clone(),
                &main,
            ) {
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory && may_shrink => {
                    options.iter_mut().for_each(|it| it.ring_entries /= 2);
                    std::thread::sleep(RING_TEARDOWN);
                }
                started => return started,
            }
        }
    };
    if wanted == Some(Backend::Epoll) {
        return start(Backend::Epoll, None);
    }
    match (probe::ring_refusal(), wanted) {
        (Some(refusal), Some(_)) => Err(io::Error::other(format!("cannot set up io_uring\n{refusal}"))),
        (Some(refusal), None) => start(Backend::Epoll, Some(refusal)),
        (None, _) => start(Backend::IoUring, None).or_else(|error| {
            // The limit on locked memory can allow the probe's ring, but not one for each shard.
            let refusal = probe::too_little_locked_memory();
            match (error.kind(), wanted) {
                (io::ErrorKind::OutOfMemory, None) => start(Backend::Epoll, Some(refusal)),
                (io::ErrorKind::OutOfMemory, Some(_)) => {
                    Err(io::Error::new(error.kind(), format!("{error}\n{refusal}")))
                }
                _ => Err(error),
            }
        }),
    }
}

fn start_shards<F, Fut>(
    choice: BackendChoice,
    options: Vec<ShardOptions>,
    main: &F,
) -> io::Result<RunningShards>
where
    F: Fn(usize, UringEffects) -> Fut + Send + Clone + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let backend = choice.backend;
    let mut threads = Vec::new();
    let mut starts = Vec::new();
    for (shard, options) in options.into_iter().enumerate() {
        let main = main.clone();
        let (ready, is_ready) = mpsc::channel();
        let (start, may_start) = mpsc::channel::<()>();
        let work = move || {
            let _guard = AbortOnPanic;
            match prepare(backend, &options) {
                Ok(prepared) => {
                    // Both ends fail only if the starting thread has given up; then nothing is to be done.
                    if ready.send(Ok(())).is_ok() && may_start.recv().is_ok() {
                        prepared.run(|effects| main(shard, effects));
                    }
                }
                Err(error) => drop(ready.send(Err(error))),
            }
        };
        threads.push(Builder::new().name(format!("shard-{shard}")).spawn(work)?);
        is_ready.recv().map_err(|_| io::Error::other("a shard thread exited during setup"))??;
        starts.push(start);
    }
    Volume::reserve_threads(backend)?;
    choice.publish();
    for start in starts {
        start.send(()).map_err(|_| io::Error::other("a shard thread exited before it was started"))?;
    }
    Ok(RunningShards { threads })
}

fn prepare(backend: Backend, options: &ShardOptions) -> io::Result<PreparedShard> {
    if let Some(core) = options.core
        && let Err(error) = crate::uring::pin_to_core(core)
    {
        tracing::warn!(core, %error, "cannot pin a shard to its core; it runs unpinned, which may raise latency");
    }
    PreparedShard::new(backend, options, Features::usable(backend)?)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot set up {}: {error}", backend.name())))
}

/// Ends the process when it is dropped by a panic. With `panic = "abort"` the panic itself does.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // At once: destructors of a process in this state are not to be trusted.
            crate::uring::exit_now(EXIT_SHARD_PANICKED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Every shard runs, on the core it was given, and join waits for all of them.
    #[test]
    fn all_shards_run_to_their_end() {
        let count = Arc::new(AtomicUsize::new(0));
        let options = ShardOptions { core: Some(0), ring_entries: 8, ..ShardOptions::default() };
        let counter = Arc::clone(&count);
        let shards = run_shards(vec![options; 3], move |shard, effects| {
            let counter = Arc::clone(&counter);
            async move {
                effects.sleep(Duration::from_micros(10)).await;
                counter.fetch_add(shard + 1, Ordering::Relaxed);
            }
        });
        shards.unwrap().join();
        assert_eq!(count.load(Ordering::Relaxed), 6);
    }

    #[test]
    fn a_shard_that_cannot_be_pinned_runs_on_the_allowed_cores() {
        for core in [60_000, usize::MAX] {
            let (send, receive) = mpsc::channel();
            let options = ShardOptions { core: Some(core), ring_entries: 8, ..ShardOptions::default() };
            let shards = run_shards(vec![options], move |_, _| {
                send.send(crate::allowed_cores().unwrap()).unwrap();
                async {}
            });
            shards.unwrap().join();
            assert_eq!(receive.try_recv().unwrap(), crate::allowed_cores().unwrap());
        }
    }

    /// A panic on one shard ends the process while its sibling sleeps.
    #[test]
    fn a_panic_ends_the_process() {
        const MARK: &str = "MILLRACE_TEST_PANIC";
        if std::env::var_os(MARK).is_some() {
            let shards = run_shards(vec![ShardOptions::default(); 2], |shard, _| async move {
                assert_ne!(shard, 1, "as intended");
                std::future::pending().await
            });
            shards.unwrap().join();
        }
        let name = "shards::tests::a_panic_ends_the_process";
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--exact", name]).env(MARK, "1").output().unwrap();
        assert_eq!(output.status.code(), Some(EXIT_SHARD_PANICKED), "{output:?}");
    }
}
