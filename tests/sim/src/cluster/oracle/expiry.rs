//! **Invariant**: a log starts where DeleteRecords or retention has let it start: never further on, and, once a deletion is
//! answered, never further back.
//!
//! Source: Kafka's DeleteRecords (KIP-107); docs/internals/storage-format.md (`log-start-offset-checkpoint`: at once for DeleteRecords).

/// What may have been taken from the beginning of a partition.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The highest offset that somebody has asked to delete up to.
    asked: i64,
    /// The highest that was answered.
    answered: i64,
}

impl Expiry {
    pub(super) fn ask(&mut self, offset: i64) {
        self.asked = self.asked.max(offset);
    }

    pub(super) fn answered(&mut self, offset: i64) {
        self.answered = self.answered.max(offset);
    }

    /// Where the log starts at least, for whoever asks from now on.
    pub(super) const fn least(&self) -> i64 {
        self.answered
    }

    /// `least` is what was known when this was asked for; with `expires` retention may take what it likes.
    pub(super) fn check(&self, log_start: i64, least: i64, expires: bool) -> Result<(), String> {
        if log_start > self.asked && !expires {
            return Err(format!("the log starts at {log_start}, and only {} was to be deleted", self.asked));
        }
        if log_start < least {
            return Err(format!("the log starts at {log_start} again, {least} was deleted"));
        }
        Ok(())
    }
}
