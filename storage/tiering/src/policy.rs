//! When a segment is uploaded, leaves the disk, and leaves the bucket. Pure.

use model::Offset;
use serde::{Deserialize, Serialize};
use storage::SegmentSummary;

/// While the disk is nearly full, an active segment of this size is closed so that it can be uploaded.
const CLOSED_EARLY_BYTES: u64 = 8 << 20;

/// A limit on age and one on size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// `None` means no limit.
    pub ms: Option<u64>,
    /// `None` means no limit.
    pub bytes: Option<u64>,
}

impl Limits {
    /// From two settings, in which a negative value means no limit.
    pub fn new(ms: i64, bytes: i64) -> Self {
        Self { ms: ms.try_into().ok(), bytes: bytes.try_into().ok() }
    }

    /// Whether data of this age, with so many bytes after it, has reached either limit.
    pub(crate) fn are_reached(self, age_ms: i64, newer_bytes: u64) -> bool {
        self.ms.is_some_and(|ms| u64::try_from(age_ms).is_ok_and(|age| age >= ms))
            || self.bytes.is_some_and(|bytes| newer_bytes >= bytes)
    }
}

/// The settings of a tiered topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// For both tiers together.
    pub retention: Limits,
    /// For segments that are in the bucket too.
    pub local: Limits,
    /// How long an upload waits. `None` if nothing is uploaded.
    pub lag: Option<Limits>,
}

impl Policy {
    /// Whether a segment should leave the disk once it is uploaded.
    pub(crate) fn evicts(
        &self,
        segment: &SegmentSummary,
        newer_bytes: u64,
        now_ms: i64,
        is_disk_short: bool,
    ) -> bool {
        (is_disk_short && (!segment.is_active || segment.bytes >= CLOSED_EARLY_BYTES))
            || self.local.are_reached(now_ms.saturating_sub(segment.written_ms), newer_bytes)
    }

    /// Whether a segment should be uploaded now. An active one has to be closed first.
    pub(crate) fn uploads(
        &self,
        segment: &SegmentSummary,
        newer_bytes: u64,
        now_ms: i64,
        is_disk_short: bool,
    ) -> bool {
        self.lag.is_some_and(|lag| {
            (!segment.is_active && lag.are_reached(now_ms.saturating_sub(segment.written_ms), newer_bytes))
                || self.evicts(segment, newer_bytes, now_ms, is_disk_short)
        })
    }
}

/// An object or a segment, as retention sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) end: Offset,
    pub(crate) bytes: u64,
    pub(crate) newest_ms: i64,
}

/// One pass of retention, from the oldest piece on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Expiry {
    pub(crate) limits: Limits,
    pub(crate) now_ms: i64,
    /// Records from this offset on stay in any case.
    pub(crate) needed: Offset,
    /// The log start so far.
    pub(crate) start: Offset,
    /// At most the size of what is left, in both tiers.
    pub(crate) bytes: u64,
}

impl Expiry {
    /// Delete the next piece if it is due, and return whether it was.
    pub(crate) fn deletes(&mut self, piece: Piece) -> bool {
        let left = self.bytes.saturating_sub(piece.bytes);
        let is_due = piece.end <= self.start
            || (piece.end <= self.needed
                && self.limits.are_reached(self.now_ms.saturating_sub(piece.newest_ms), left));
        if is_due {
            (self.start, self.bytes) = (self.start.max(piece.end), left);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_keeps_its_time_its_size_and_what_is_needed() {
        for (ms, bytes, start, needed, expected) in [
            (-1, -1, 0, 40, 0),
            (-1, -1, 25, 0, 2),
            (25, -1, 0, 40, 2),
            (-1, 200, 0, 40, 2),
            (-1, 201, 0, 40, 1),
            (0, 0, 0, 19, 1),
        ] {
            let mut expiry = Expiry {
                limits: Limits::new(ms, bytes),
                now_ms: 50,
                needed: Offset(needed),
                start: Offset(start),
                bytes: 400,
            };
            let pieces = [10, 20, 30, 40].map(|end| Piece { end: Offset(end), bytes: 100, newest_ms: end });
            assert_eq!(
                pieces.into_iter().take_while(|it| expiry.deletes(*it)).count(),
                expected,
                "{ms} {bytes} {start}"
            );
        }
    }

    #[test]
    fn an_upload_waits_for_its_lag_unless_the_disk_is_short() {
        let policy =
            Policy { local: Limits::new(100, -1), lag: Some(Limits::new(50, 1_000)), ..Policy::default() };
        for (is_active, age_ms, newer_bytes, is_short, expected) in [
            (false, 49, 999, false, false),
            (false, 50, 0, false, true),
            (false, 0, 1_000, false, true),
            (false, 0, 0, true, true),
            (true, 99, 0, true, false),
            (true, 100, 0, false, true),
        ] {
            let mut segment = SegmentSummary::default();
            segment.is_active = is_active;
            assert_eq!(
                policy.uploads(&segment, newer_bytes, age_ms, is_short),
                expected,
                "{is_active} {age_ms}"
            );
            assert!(!Policy { lag: None, ..policy }.uploads(&segment, newer_bytes, age_ms, is_short));
        }
    }
}
