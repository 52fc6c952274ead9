//! How the other threads of the process share a core with a shard.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::time::Monotonic;

/// Beside a saturated shard, a background thread gets a tenth of the core.
const BACKGROUND_NICENESS: i32 = 10;

/// From Linux 6.12 on, a thread with a shorter slice preempts one with a longer slice when it wakes.
const BACKGROUND_SLICE_NS: u64 = 20_000_000;

/// The process has survived `sched_setattr`.
static MAY_SET_ATTRIBUTES: AtomicBool = AtomicBool::new(false);

/// Keep the current thread from preempting others when it wakes. Its share of the CPU stays the same.
pub fn stop_preempting() {
    // SAFETY: the struct has only integers, for which zero is valid.
    let parameters: libc::sched_param = unsafe { std::mem::zeroed() };
    // A direct call, because musl does not implement the wrapper. If it is refused, only latency suffers.
    // SAFETY: the kernel reads `parameters`, which outlives the call.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_BATCH, &raw const parameters) };
}

/// Let shards preempt the current thread at once. It gets the idle time of a core, and a small share of a busy one.
///
/// A seccomp filter may refuse `sched_setattr`, but must not kill for it.
pub fn run_in_background() {
    stop_preempting();
    // Relative to the main thread, because the parent may be a background thread too.
    // SAFETY: no memory is involved.
    let nice = unsafe { libc::getpriority(libc::PRIO_PROCESS, std::process::id()) } + BACKGROUND_NICENESS;
    let attributes = Attributes {
        size: 48,
        policy: libc::SCHED_BATCH,
        nice,
        runtime: BACKGROUND_SLICE_NS,
        ..Attributes::default()
    };
    // SAFETY: the kernel reads the 48 bytes of `attributes`, which outlives the call.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0 {
        // SAFETY: no memory is involved. On Linux, 0 is the current thread.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) };
    }
    MAY_SET_ATTRIBUTES.store(true, Relaxed);
}

/// As [`run_in_background`], unless a seccomp filter that was written for an earlier release might kill the process.
pub(super) fn run_in_background_if_safe() {
    // SAFETY: no memory is involved.
    let is_filtered = unsafe { libc::prctl(libc::PR_GET_SECCOMP) } != 0;
    if is_filtered && !MAY_SET_ATTRIBUTES.load(Relaxed) { stop_preempting() } else { run_in_background() }
}

/// The kernel's `sched_attr`.
#[derive(Default)]
#[repr(C)]
struct Attributes {
    size: u32,
    policy: i32,
    flags: u64,
    nice: i32,
    priority: u32,
    runtime: u64,
    deadline: u64,
    period: u64,
}

/// Decides when background jobs get too little CPU time, and must compete with the shards as equals. Pure.
pub(super) struct Starvation {
    elapsed: Duration,
    cpu_time: Duration,
    until: Monotonic,
}

impl Starvation {
    /// Jobs are judged together once they have taken so long.
    const WINDOW: Duration = Duration::from_millis(200);
    /// They starve if they take this many times their CPU time.
    const SLOWDOWN_MAX: u32 = 5;
    const LASTS: Duration = Duration::from_secs(10);

    pub(super) const fn new() -> Self {
        Self { elapsed: Duration::ZERO, cpu_time: Duration::ZERO, until: Monotonic(0) }
    }

    pub(super) fn note_job(&mut self, elapsed: Duration, cpu_time: Duration, now: Monotonic) {
        (self.elapsed, self.cpu_time) = (self.elapsed + elapsed, self.cpu_time + cpu_time);
        if self.elapsed >= Self::WINDOW {
            let is_slow = self.elapsed > self.cpu_time * Self::SLOWDOWN_MAX;
            *self = Self { until: if is_slow { now + Self::LASTS } else { self.until }, ..Self::new() };
        }
    }

    pub(super) fn is_starving(&self, now: Monotonic) -> bool {
        now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_starve_on_a_saturated_core_but_not_after_one_slow_job() {
        let (mut starvation, now, ms) = (Starvation::new(), Monotonic(1), Duration::from_millis);
        starvation.note_job(ms(50), ms(1), now);
        (0..100).for_each(|_| starvation.note_job(ms(4), ms(2), now));
        assert!(!starvation.is_starving(now));
        (0..20).for_each(|_| starvation.note_job(ms(20), ms(2), now));
        assert!(starvation.is_starving(now) && !starvation.is_starving(now + Starvation::LASTS));
    }

    #[test]
    fn background_threads_and_their_children_have_the_same_lower_priority() {
        // SAFETY: no memory is involved.
        let nice = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
        let lowered = move || {
            run_in_background();
            nice()
        };
        let found = std::thread::spawn(move || [lowered(), std::thread::spawn(lowered).join().unwrap()]);
        assert_eq!(found.join().unwrap(), [(nice() + BACKGROUND_NICENESS).min(19); 2]);
    }
}
