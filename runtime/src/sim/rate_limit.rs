//! A disk with a budget of operations for each period, like a cloud volume or a cgroup with `io.max`.

/// What is left of the budget.
#[derive(Debug, Clone, Copy)]
pub(super) struct RateLimit {
    operations: u64,
    period_ns: u64,
    period_end_ns: u64,
    used: u64,
}

impl RateLimit {
    pub(super) fn new(operations: u64, period_ns: u64) -> Self {
        Self { operations: operations.max(1), period_ns: period_ns.max(1), period_end_ns: 0, used: 0 }
    }

    /// Charge one operation, or return when the budget is renewed.
    pub(super) fn charge(&mut self, now_ns: u64) -> Result<(), u64> {
        if now_ns >= self.period_end_ns {
            (self.period_end_ns, self.used) = ((now_ns / self.period_ns + 1) * self.period_ns, 0);
        }
        if self.used == self.operations {
            return Err(self.period_end_ns);
        }
        self.used += 1;
        Ok(())
    }
}
