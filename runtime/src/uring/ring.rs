//! One io_uring instance: set up with the best flags that the kernel knows, filled and emptied by the reactor.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use io_uring::types::{SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, squeue};

use super::features::{Feature, Features};

/// The kernel threads of a shard for file operations that block, such as syncs and writes into new blocks. By default, Linux allows no more
/// than the entries of the first ring that the thread has created, so rings that only probe the kernel have this size too.
pub(super) const WORKERS: u32 = 64;

/// The queue pair and the entries that did not fit.
pub(crate) struct Ring {
    ring: IoUring,
    backlog: VecDeque<squeue::Entry>,
    /// Completions appear only when we enter the kernel, and a flag says when there are some.
    flags_taskrun: bool,
    pub(crate) sqes: u64,
    pub(crate) enters: u64,
    /// How often the kernel has taken some of the queued entries only: it forgets that the last one was linked to the next.
    pub(crate) cuts: u64,
}

/// Create a ring with the setup flags of these features.
pub(super) fn build_ring(entries: u32, features: Features) -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    builder.dontfork().setup_clamp().setup_cqsize(entries.saturating_mul(4));
    if features.has(Feature::SubmitAll) {
        builder.setup_submit_all();
    }
    if features.has(Feature::CoopTaskrun) {
        builder.setup_coop_taskrun().setup_taskrun_flag();
    }
    if features.has(Feature::DeferTaskrun) {
        builder.setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag();
    }
    builder.build(entries)
}

/// Whether the ring has the features for which there is no fallback.
pub(crate) fn has_required_features(ring: &IoUring) -> bool {
    ring.params().is_feature_ext_arg() && ring.params().is_feature_nodrop()
}

impl Ring {
    /// A ring of the current thread, which alone may use it.
    pub(crate) fn new(entries: u32, features: Features) -> io::Result<Self> {
        let ring = build_ring(entries.next_power_of_two(), features)?;
        if !has_required_features(&ring) {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "this kernel's io_uring is older than that of Linux 5.11",
            ));
        }
        // Before Linux 5.15, there are at most four for each core.
        let _optional = ring.submitter().register_iowq_max_workers(&mut [WORKERS, 0]);
        let flags_taskrun = features.has(Feature::CoopTaskrun) || features.has(Feature::DeferTaskrun);
        Ok(Self { ring, backlog: VecDeque::new(), flags_taskrun, sqes: 0, enters: 0, cuts: 0 })
    }

    /// Register files, which the kernel lets go only when the ring is torn down behind its last operation.
    pub(crate) fn hold_open(&self, files: &[Arc<fs::File>]) -> io::Result<()> {
        let descriptors: Vec<_> = files.iter().map(|file| file.as_raw_fd()).collect();
        self.ring.submitter().register_files(&descriptors)
    }

    /// Queue an entry. If the queue is full, it is handed to the kernel first.
    ///
    /// # Safety
    /// All memory and descriptors that the entry names must stay valid until its last completion was taken.
    pub(crate) unsafe fn push(&mut self, entry: squeue::Entry) {
        self.sqes += 1;
        if self.backlog.is_empty() && self.ring.submission().is_full() {
            // An error shows again at the next turn; the entry waits in the backlog.
            let _retried = self.enter();
        }
        self.backlog.push_back(entry);
        self.move_backlog();
    }

    /// Whether the next `count` entries reach the kernel together.
    pub(crate) fn has_room(&mut self, count: usize) -> bool {
        let queue = self.ring.submission();
        self.backlog.is_empty() && queue.len() + count <= queue.capacity()
    }

    fn move_backlog(&mut self) {
        let mut queue = self.ring.submission();
        while let Some(entry) = self.backlog.front() {
            // SAFETY: the caller of `push` has promised that what the entry names stays valid.
            if unsafe { queue.push(entry) }.is_err() {
                break;
            }
            self.backlog.pop_front();
        }
    }

    /// Hand all queued entries over and let the kernel post completions, without waiting.
    pub(crate) fn turn(&mut self) -> io::Result<()> {
        loop {
            let before = self.backlog.len();
            self.move_backlog();
            let queue = self.ring.submission();
            let idle = queue.is_empty() && self.flags_taskrun && !queue.taskrun() && !queue.cq_overflow();
            drop(queue);
            if idle {
                return Ok(());
            }
            self.enter()?;
            // A kernel that takes nothing wants its completions to be taken first: that is the caller's next step.
            if self.backlog.is_empty() || self.backlog.len() == before {
                return Ok(());
            }
        }
    }

    fn enter(&mut self) -> io::Result<()> {
        let pending = u32::try_from(self.ring.submission().len()).expect("at most 32768 entries");
        self.enters += 1;
        let submitter = self.ring.submitter();
        let flags = EnterFlags::GETEVENTS.bits();
        // SAFETY: what the entries name is valid by the contract of `push`; no argument is passed.
        let entered = tolerate(unsafe { submitter.enter::<libc::sigset_t>(pending, 0, flags, None) });
        self.note_cut();
        entered
    }

    /// As [`Ring::turn`], but waits for a completion, at most `limit`.
    pub(crate) fn wait(&mut self, limit: Option<Duration>) -> io::Result<()> {
        self.move_backlog();
        if !self.backlog.is_empty() {
            return self.turn();
        }
        self.enters += 1;
        let submitter = self.ring.submitter();
        let entered = match limit {
            None => tolerate(submitter.submit_and_wait(1)),
            Some(limit) => {
                let time = Timespec::from(limit);
                tolerate(submitter.submit_with_args(1, &SubmitArgs::new().timespec(&time)))
            }
        };
        self.note_cut();
        entered
    }

    fn note_cut(&mut self) {
        self.cuts += u64::from(!self.ring.submission().is_empty());
    }

    /// Take the completions that are there: user data, result, flags.
    pub(crate) fn reap(&mut self, into: &mut Vec<(u64, i32, u32)>) {
        into.extend(self.ring.completion().map(|entry| (entry.user_data(), entry.result(), entry.flags())));
    }
}

/// Errors that only mean "come again": a signal, the time limit, or completions that must be taken first.
fn tolerate(result: io::Result<usize>) -> io::Result<()> {
    match result {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::EINTR | libc::ETIME | libc::EAGAIN | libc::EBUSY) => Ok(()),
            _ => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probing_the_kernel_does_not_limit_the_workers() {
        let ring = Ring::new(256, Features::usable(crate::Backend::IoUring).unwrap()).unwrap();
        let mut limits = [0, 0];
        match ring.ring.submitter().register_iowq_max_workers(&mut limits) {
            Ok(()) => assert_eq!(limits[0], WORKERS),
            Err(before_5_15) => assert_eq!(before_5_15.raw_os_error(), Some(libc::EINVAL)),
        }
    }
}
