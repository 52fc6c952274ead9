//! **Invariant**: to one reader the high watermark, the last stable offset and the log start of a partition never go back, and
//! log start ≤ last stable offset ≤ high watermark.
//!
//! Source: docs/internals/storage-format.md (the last stable offset is never above the high watermark).

/// What a fetch response says of a partition beside its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Watermarks {
    pub(crate) log_start: i64,
    pub(crate) last_stable: i64,
    pub(crate) high: i64,
}

/// What one reader was told last.
#[derive(Debug, Default)]
pub(crate) struct Floor {
    last: Option<Watermarks>,
    /// Power cuts that may have taken records away, as of then.
    losses: u32,
}

impl Floor {
    pub(super) fn check(&mut self, told: Watermarks, losses: u32) -> Result<(), String> {
        if told.log_start > told.last_stable || told.last_stable > told.high {
            return Err(format!("{told:?} are out of order"));
        }
        let before = self.last.replace(told).filter(|_| self.losses == losses);
        self.losses = losses;
        match before {
            Some(before)
                if before.log_start > told.log_start
                    || before.last_stable > told.last_stable
                    || before.high > told.high =>
            {
                Err(format!("{before:?} became {told:?}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_of_them_goes_back_unless_that_was_agreed() {
        let told = |log_start, last_stable, high| Watermarks { log_start, last_stable, high };
        for (before, now, holds) in [
            (told(0, 5, 5), told(1, 5, 6), true),
            (told(1, 5, 5), told(0, 5, 5), false),
            (told(0, 5, 5), told(0, 4, 5), false),
            (told(0, 5, 5), told(0, 4, 4), false),
            (told(0, 5, 5), told(0, 7, 6), false),
        ] {
            let mut floor = Floor::default();
            floor.check(before, 0).expect("the first is right");
            assert_eq!(floor.check(now, 0).is_ok(), holds, "{now:?}");
        }
        let mut floor = Floor::default();
        floor.check(told(0, 5, 5), 0).expect("the first is right");
        floor.check(told(0, 1, 1), 1).expect("the power was cut");
    }
}
