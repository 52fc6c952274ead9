//! The kernel interface that the shards use for I/O.

use std::fmt;
use std::sync::OnceLock;

use crate::probe::Finding;

/// A kernel interface for I/O. Both give the same durability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Backend {
    /// One ring for each shard, for sockets and files.
    IoUring,
    /// One epoll instance for each shard's sockets, and helper threads for files.
    Epoll,
}

impl Backend {
    /// Its name in settings and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }

    /// The backend with this [name](Backend::name).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::IoUring, Self::Epoll].into_iter().find(|backend| backend.name() == name)
    }
}

/// The backend that shards were started with.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackendChoice {
    /// The backend.
    pub backend: Backend,
    /// If it is a fallback: why io_uring cannot be used, and how to get it.
    pub fallback: Option<Finding>,
}

static IN_USE: OnceLock<BackendChoice> = OnceLock::new();

impl BackendChoice {
    /// The choice for the first shards of this process, once they have been set up.
    #[must_use]
    pub fn in_use() -> Option<&'static Self> {
        IN_USE.get()
    }

    pub(crate) fn publish(self) {
        IN_USE.get_or_init(|| self);
    }
}

impl fmt::Display for BackendChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.backend.name())?;
        let Some(Finding { detail, fix, .. }) = &self.fallback else { return Ok(()) };
        write!(f, ", as a fallback (io_uring: {detail}). To use io_uring, {fix}")
    }
}
