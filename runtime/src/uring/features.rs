//! Optional kernel features: which of them this kernel has, and which the operator has disabled.
//!
//! Features are probed by using them, because distributions backport them and seccomp profiles hide them. Everything else that the
//! runtime uses is in Linux 5.11:
//!
//! | required | since |
//! |---|---|
//! | `WRITEV`, `FSYNC`, `POLL_ADD`, registered files | 5.1 |
//! | `SENDMSG`, `IOSQE_IO_LINK` | 5.3 |
//! | `ACCEPT`, `CONNECT`, `ASYNC_CANCEL`, `IORING_SETUP_CQSIZE`, `IORING_FEAT_NODROP` | 5.5 |
//! | `READ`, `RECV`, `IOSQE_ASYNC`, `IORING_SETUP_CLAMP`, `IORING_REGISTER_PROBE` | 5.6 |
//! | `IORING_FEAT_EXT_ARG` | 5.11 |
//! | `RWF_DSYNC`, `RWF_NOWAIT`, `preadv2`, `statx`, `syncfs` that reports errors | 4.7 to 5.8 |
//!
//! Before 5.18, `ACCEPT` on a non-blocking socket may fail with `EAGAIN` instead of waiting. No socket operation relies on that wait.

use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;

use io_uring::{IoUring, opcode, types};

use super::page_cache::has_cachestat;
use super::payload::POLL_FIRST;
use super::ring::{WORKERS, build_ring};
use crate::backend::Backend;

/// The environment variable that disables features: their names separated by commas, or `all`.
pub(crate) const DISABLE_VARIABLE: &str = "MILLRACE_KERNEL_DISABLE";

/// Something that the runtime uses if it can, and has a fallback for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Feature {
    /// `IORING_SETUP_SUBMIT_ALL`. Without it, the entries after a rejected one are submitted in the next turn.
    SubmitAll,
    /// `IORING_SETUP_COOP_TASKRUN`. Without it, completions interrupt the shard.
    CoopTaskrun,
    /// `IORING_SETUP_DEFER_TASKRUN` with `IORING_SETUP_SINGLE_ISSUER`. Without it, completions are not batched.
    DeferTaskrun,
    /// `IORING_RECVSEND_POLL_FIRST` with `IORING_CQE_F_SOCK_NONEMPTY`. Without it, a receive also tries an empty socket.
    PollFirst,
    /// `cachestat`. Without it, only both ends of a range are tested for being in the page cache.
    Cachestat,
    /// `STATX_DIOALIGN`. Without it, only a test write shows whether direct I/O works. Probed for each directory.
    StatxAlignment,
    /// `O_DIRECT`. Without it, logs use the page cache. Probed for each directory.
    DirectIo,
}

impl Feature {
    pub(crate) const ALL: [Self; 7] = [
        Self::SubmitAll,
        Self::CoopTaskrun,
        Self::DeferTaskrun,
        Self::PollFirst,
        Self::Cachestat,
        Self::StatxAlignment,
        Self::DirectIo,
    ];

    /// Its name in [`DISABLE_VARIABLE`] and in `doctor`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SubmitAll => "submit-all",
            Self::CoopTaskrun => "coop-taskrun",
            Self::DeferTaskrun => "defer-taskrun",
            Self::PollFirst => "poll-first",
            Self::Cachestat => "cachestat",
            Self::StatxAlignment => "statx-alignment",
            Self::DirectIo => "direct-io",
        }
    }

    /// The Linux version that introduced it.
    pub(crate) const fn since(self) -> &'static str {
        match self {
            Self::SubmitAll => "5.18",
            Self::CoopTaskrun | Self::PollFirst => "5.19",
            Self::DeferTaskrun | Self::StatxAlignment => "6.1",
            Self::Cachestat => "6.5",
            Self::DirectIo => "2.4",
        }
    }

    /// Whether the file system decides, and not the kernel alone.
    pub(crate) const fn is_per_directory(self) -> bool {
        matches!(self, Self::StatxAlignment | Self::DirectIo)
    }

    pub(crate) const fn applies_to(self, backend: Backend) -> bool {
        matches!(backend, Backend::IoUring) || matches!(self, Self::Cachestat) || self.is_per_directory()
    }

    fn probe(self) -> bool {
        match self {
            Self::SubmitAll | Self::CoopTaskrun | Self::DeferTaskrun => {
                build_ring(WORKERS, Features::from_iter([self])).is_ok()
            }
            // Some kernels ignore the field instead of rejecting it. They accept an undefined flag as well.
            Self::PollFirst => recv_accepts(POLL_FIRST) && !recv_accepts(1 << 15),
            Self::Cachestat => has_cachestat(),
            Self::StatxAlignment | Self::DirectIo => true,
        }
    }
}

/// A set of features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Features(u8);

impl Features {
    /// The features to use: supported and not disabled.
    ///
    /// # Errors
    /// As [`Features::disabled`].
    pub(crate) fn usable(backend: Backend) -> io::Result<Self> {
        Ok(Self::supported(backend).without(Self::disabled()?))
    }

    /// The features of this kernel, probed once. A disabled feature counts as supported and is not probed, because the probe
    /// could hit the kernel bug or seccomp filter that the operator wants to avoid.
    pub(crate) fn supported(backend: Backend) -> Self {
        static SUPPORTED: [OnceLock<Features>; 2] = [const { OnceLock::new() }; 2];
        *SUPPORTED[backend as usize].get_or_init(|| {
            let disabled = Self::disabled().unwrap_or_default();
            let relevant = Feature::ALL.into_iter().filter(|feature| feature.applies_to(backend));
            relevant.filter(|feature| disabled.has(*feature) || feature.probe()).collect()
        })
    }

    /// The features that [`DISABLE_VARIABLE`] names.
    ///
    /// # Errors
    /// It contains an unknown name.
    pub(crate) fn disabled() -> io::Result<Self> {
        Self::parse(&std::env::var_os(DISABLE_VARIABLE).unwrap_or_default().to_string_lossy())
    }

    fn parse(text: &str) -> io::Result<Self> {
        let mut features = Self::default();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            let named: Self =
                Feature::ALL.into_iter().filter(|it| name == "all" || name == it.name()).collect();
            if named == Self::default() {
                let known = Feature::ALL.map(Feature::name).join(", ");
                let message = format!("{DISABLE_VARIABLE}: unknown feature {name:?}; use all, {known}");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
            }
            features.0 |= named.0;
        }
        Ok(features)
    }

    pub(crate) const fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    pub(crate) const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        Self(features.into_iter().fold(0, |bits, feature| bits | (1 << feature as u8)))
    }
}

/// Whether a receive with these flags gets a byte that is already in the socket.
fn recv_accepts(flags: u16) -> bool {
    let attempt = || -> io::Result<bool> {
        let (mut sender, receiver) = UnixStream::pair()?;
        sender.write_all(&[0])?;
        let mut ring = IoUring::new(WORKERS)?;
        // Leaked, so that it stays valid if the wait below fails.
        let byte: *mut u8 = Box::leak(Box::new(0));
        let entry = opcode::Recv::new(types::Fd(receiver.as_raw_fd()), byte, 1).ioprio(flags).build();
        // SAFETY: the byte is never freed, and the kernel takes its own reference to the socket.
        unsafe { ring.submission().push(&entry) }.map_err(io::Error::other)?;
        while ring.completion().is_empty() {
            match ring.submit_and_wait(1) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(ring.completion().next().is_some_and(|done| done.result() == 1))
    };
    attempt().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed_and_a_typo_is_an_error() {
        let parse = |text| Features::parse(text).unwrap();
        assert_eq!(parse(""), Features::default());
        assert_eq!(parse("all"), Features::from_iter(Feature::ALL));
        assert_eq!(
            parse(" cachestat, poll-first,"),
            Features::from_iter([Feature::PollFirst, Feature::Cachestat])
        );
        let error = Features::parse("poll_first").unwrap_err().to_string();
        assert!(error.contains("\"poll_first\"") && error.contains("poll-first"), "{error}");
    }

    /// A probe that always failed would silently cost speed. `cachestat` is left out because seccomp profiles hide it.
    #[test]
    fn the_probes_find_what_this_kernel_version_has() {
        let version = |text: &str| -> Vec<u32> {
            text.trim().split(['.', '-']).take(2).map(|number| number.parse().unwrap()).collect()
        };
        let running = version(&std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap());
        for feature in Feature::ALL.into_iter().filter(|feature| *feature != Feature::Cachestat) {
            assert!(
                Features::supported(Backend::IoUring).has(feature) || running < version(feature.since()),
                "{feature:?}"
            );
        }
    }
}
