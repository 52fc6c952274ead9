//! Logs why a start or a stop hangs. The shards cannot, because they may be the threads that the kernel holds.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Time between two samples.
const INTERVAL: Duration = Duration::from_secs(5);

/// Samples between two warnings.
const SAMPLES_PER_WARNING: u64 = 12;

/// The watch ends when this is dropped.
pub(super) struct Watch {
    _end: mpsc::Sender<()>,
}

/// Warn while a thread of this process stays in one uninterruptible wait. `phase` is "start" or "stop".
pub(super) fn watch(phase: &'static str) -> Watch {
    let (_end, ended) = mpsc::channel();
    let run = move || {
        let (mut before, mut blocked_samples) = (BTreeMap::new(), 0);
        while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = waiting_threads();
            let threads = now.iter().filter(|(id, switches)| before.get(*id) == Some(*switches)).count();
            if threads > 0 && blocked_samples % SAMPLES_PER_WARNING == 0 {
                tracing::warn!(
                    threads,
                    at_least_seconds = (blocked_samples + 1) * INTERVAL.as_secs(),
                    "the {phase} is waiting for a disk that does not respond; check the devices of the log directories and dmesg"
                );
            }
            (before, blocked_samples) = (now, if threads > 0 { blocked_samples + 1 } else { 0 });
        }
    };
    if let Err(error) = std::thread::Builder::new().name("blocked-threads".into()).spawn(run) {
        tracing::warn!(%error, "cannot watch the {phase} for a hanging disk");
    }
    Watch { _end }
}

/// The threads that are in an uninterruptible wait, including io_uring's workers, each with the number of its waits so far.
fn waiting_threads() -> BTreeMap<OsString, u64> {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let waiting = tasks.filter_map(|task| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        field("State:").filter(|state| state.starts_with('D'))?;
        Some((task.file_name(), field("voluntary_ctxt_switches:")?.parse().ok()?))
    });
    waiting.collect()
}
