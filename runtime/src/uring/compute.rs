//! The threads for work that only computes, and takes longer than a shard may be held.

use std::io;
use std::sync::Mutex;

use super::clock;
use super::helper::{Helper, Threads, lock};
use super::priority::{Starvation, run_in_background_if_safe, stop_preempting};

/// For jobs that a client waits for. A job must not take the core from the shard that has just queued it.
pub(crate) static COMPUTE: Helper = Helper::new("compute", Threads::PerCores(4)).on_start(stop_preempting);

/// For the others. They are separate threads, because only root can raise a priority again.
pub(super) static BACKGROUND: Helper =
    Helper::new("background", Threads::PerCores(4)).on_start(run_in_background_if_safe);

static STARVATION: Mutex<Starvation> = Mutex::new(Starvation::new());

pub(super) async fn in_background<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let is_starving = lock(&STARVATION).is_starving(clock::now());
    let pool = if is_starving || BACKGROUND.reserve_thread().is_err() { &COMPUTE } else { &BACKGROUND };
    let timed = move || {
        let (began, used) = (clock::now(), clock::thread_cpu_time());
        Ok((job(), clock::now().since(began), clock::thread_cpu_time().saturating_sub(used)))
    };
    let (outcome, elapsed, cpu_time) = pool.run_cancellable(timed).await?;
    lock(&STARVATION).note_job(elapsed, cpu_time, clock::now());
    Ok(outcome)
}
