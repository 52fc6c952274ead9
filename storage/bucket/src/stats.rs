//! Counts of requests.

use std::sync::atomic::{AtomicU64, Ordering};

/// A kind of request, as providers price them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Stores an object or a part, or begins or completes an upload.
    Put,
    /// Reads a range.
    Get,
    /// Lists a directory.
    List,
    /// Deletes objects.
    Delete,
}

const NAMES: [&str; 4] = ["put", "get", "list", "delete"];

/// Shared by all shards. A request counts once, however often the library retries it.
#[derive(Debug, Default)]
pub struct Stats {
    requests: [AtomicU64; NAMES.len()],
    errors: [AtomicU64; NAMES.len()],
}

impl Stats {
    pub(crate) fn count(&self, operation: Operation, has_failed: bool) {
        self.requests[operation as usize].fetch_add(1, Ordering::Relaxed);
        self.errors[operation as usize].fetch_add(has_failed.into(), Ordering::Relaxed);
    }

    /// The name of each operation, with its requests and its errors.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let counters = NAMES.into_iter().zip(self.requests.iter().zip(&self.errors));
        counters.map(|(name, (requests, errors))| {
            (name, requests.load(Ordering::Relaxed), errors.load(Ordering::Relaxed))
        })
    }
}
