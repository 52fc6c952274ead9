//! The real effects: a thin reactor on io_uring, one ring per shard. Where io_uring is refused, [`epoll`] runs the same operations.
//!
//! Invariants: no borrowed memory ever reaches the ring ([`payload`]); a slot outlives its operation
//! ([`reactor`]); what may block runs on helper threads ([`helper`]).

mod address;
pub(crate) mod affinity;
pub(crate) mod clock;
mod coalescing;
mod compute;
mod device;
mod dir_sync;
mod disk;
mod durable_write;
mod epoll;
mod fd;
mod features;
mod file;
mod helper;
mod mounts;
mod nap;
mod net;
mod pace;
mod page_cache;
mod payload;
mod port;
mod priority;
mod queue;
mod reactor;
mod ring;
mod send_file;
mod slots;
mod timers;
mod volume;

use std::cell::RefCell;
use std::fmt;
use std::fs;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use affinity::{pin_to_core, unpin};
pub use clock::UringClock;
pub(crate) use compute::COMPUTE;
pub use disk::UringDisk;
pub(crate) use disk::space;
pub use durable_write::DurableWrite;
pub(crate) use fd::{check, exit_now};
pub(crate) use features::{DISABLE_VARIABLE, Feature, Features};
pub use file::UringFile;
pub use net::{UringListener, UringNet, UringStream};
pub use port::wait_for_port;
pub use priority::{run_in_background, stop_preempting};
pub use reactor::Sleep;
pub(crate) use ring::has_required_features;
pub(crate) use volume::Volume;

use crate::backend::Backend;
use crate::buffer::BufferPool;
use crate::effects::Effects;
use crate::executor::{self, Executor};
use crate::shards::ShardOptions;
use crate::stats::RuntimeStats;
use durable_write::DurableChooser;
use reactor::{Reactor, ReactorDriver};

/// All effects of one shard, for real. Clones are the same shard; it stays on its thread.
#[derive(Clone)]
pub struct UringEffects {
    shard: Rc<Shard>,
}

struct Shard {
    clock: UringClock,
    disk: UringDisk,
    net: UringNet,
    reactor: Rc<Reactor>,
    executor: Executor,
    buffers: BufferPool,
    random: RefCell<fastrand::Rng>,
}

impl UringEffects {
    /// The counters of this shard.
    #[must_use]
    pub fn stats(&self) -> RuntimeStats {
        let shard = &self.shard;
        let (sqes, enters) = shard.reactor.ring_counters();
        RuntimeStats {
            executor: shard.executor.stats(),
            sqes,
            cqes: shard.reactor.cqes.get(),
            enters,
            wakes: shard.reactor.wakes.get(),
            operations: shard.reactor.slots.borrow().in_flight(),
            helper_queue: Volume::queued_jobs() + COMPUTE.queue_len() + compute::BACKGROUND.queue_len(),
            buffers_used_bytes: shard.buffers.used_bytes(),
            buffers_budget_bytes: shard.buffers.budget_bytes(),
        }
    }

    /// Wait for `duration`.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        use crate::effects::Clock;
        self.shard.clock.sleep_until(self.shard.clock.now() + duration)
    }
}

impl fmt::Debug for UringEffects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UringEffects").field("reactor", &self.shard.reactor).finish_non_exhaustive()
    }
}

impl Effects for UringEffects {
    type Clock = UringClock;
    type Disk = UringDisk;
    type Net = UringNet;

    fn clock(&self) -> &UringClock {
        &self.shard.clock
    }

    fn disk(&self) -> &UringDisk {
        &self.shard.disk
    }

    fn net(&self) -> &UringNet {
        &self.shard.net
    }

    fn buffers(&self) -> &BufferPool {
        &self.shard.buffers
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.shard.executor.spawn(task);
    }

    fn random(&self) -> u64 {
        self.shard.random.borrow_mut().u64(..)
    }

    fn cpu_time(&self) -> Duration {
        clock::thread_cpu_time()
    }

    fn hold_open(&self, files: &[Arc<fs::File>]) -> io::Result<()> {
        self.shard.reactor.hold_open(files)
    }

    async fn compute<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        COMPUTE.run_cancellable(move || Ok(job())).await
    }

    fn compute_in_background<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        compute::in_background(job)
    }

    async fn send_file(
        &self,
        stream: &UringStream,
        file: &UringFile,
        offset: u64,
        length: u64,
    ) -> io::Result<()> {
        send_file::send_file(&self.shard.buffers, stream, file, offset, length).await
    }
}

/// A shard whose ring is set up, on its own thread, ready to run.
pub(crate) struct PreparedShard {
    effects: UringEffects,
    driver: ReactorDriver,
}

impl PreparedShard {
    /// Set up the ring of the current thread.
    pub(crate) fn new(backend: Backend, options: &ShardOptions, features: Features) -> io::Result<Self> {
        let reactor = Reactor::new(backend, options.ring_entries, features)?;
        let executor = Executor::new(reactor.unparker(), options.stall_threshold);
        let durable = Rc::new(DurableChooser::new(match (backend, options.durable_write) {
            // A blocking call syncs on its own thread, so a second call has nothing to gain.
            (Backend::Epoll, DurableWrite::Adaptive) => DurableWrite::Dsync,
            (_, setting) => setting,
        }));
        let context = file::DiskContext { reactor: Rc::clone(&reactor), durable, pace: Rc::default() };
        file::set_context(Some(context));
        let shard = Shard {
            clock: UringClock { reactor: Rc::clone(&reactor) },
            disk: UringDisk::new(),
            net: UringNet { reactor: Rc::clone(&reactor) },
            reactor: Rc::clone(&reactor),
            executor,
            buffers: BufferPool::new(options.buffer_budget_bytes),
            random: RefCell::new(fastrand::Rng::new()),
        };
        let driver = ReactorDriver { reactor, spin: options.spin };
        Ok(Self { effects: UringEffects { shard: Rc::new(shard) }, driver })
    }

    /// Run `main` to its end, then wait until the kernel is done with what it left behind.
    pub(crate) fn run<T: 'static, Fut: Future<Output = T> + 'static>(
        mut self,
        main: impl FnOnce(UringEffects) -> Fut,
    ) -> T {
        let _caching = crate::heap::Caching::begin();
        let executor = self.effects.shard.executor.clone();
        executor::run(&executor, &mut self.driver, main(self.effects.clone()))
    }
}

impl Drop for PreparedShard {
    fn drop(&mut self) {
        file::set_context(None);
        // After a panic the process ends, and what the kernel may still use is better left alone.
        if !std::thread::panicking() {
            self.driver.reactor.drain();
        }
    }
}

#[cfg(test)]
#[path = "uring_test.rs"]
mod tests;
