//! How fast a log grows. Pure.

const PERIOD_MS: u64 = 500;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AppendRate {
    since_ms: u64,
    bytes: u64,
    bytes_per_s: Option<u64>,
}

impl AppendRate {
    /// The rate in the last complete period.
    pub(crate) const fn bytes_per_s(self) -> Option<u64> {
        self.bytes_per_s
    }

    #[must_use]
    pub(crate) fn with(self, bytes: u64, now_ms: u64) -> Self {
        match now_ms.saturating_sub(self.since_ms) {
            _ if self.bytes == 0 => Self { since_ms: now_ms, bytes, ..self },
            ..PERIOD_MS => Self { bytes: self.bytes + bytes, ..self },
            elapsed => Self { since_ms: now_ms, bytes, bytes_per_s: Some(self.bytes * 1_000 / elapsed) },
        }
    }
}
