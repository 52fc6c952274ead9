//! Where two logs of a partition agree (KIP-101, KIP-279).

use model::{LeaderEpoch, Offset};
use rkyv::{Archive, Deserialize, Serialize};

use crate::AttachAt;

/// What a log holds, as far as its leader epochs tell.
///
/// Invariant: epochs rise strictly, their starts do not fall, and none starts behind the log's end.
#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct LogExtent {
    /// The first offset.
    pub start: Offset,
    /// One past the last record.
    pub end: Offset,
    /// Where each epoch starts, the oldest first.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl LogExtent {
    /// Find where a follower's log has to go on when this is its leader's: behind the last record that both have, however often
    /// the leader has changed since. One question is enough, since the whole list is at hand.
    #[must_use]
    pub fn attach_at(&self, follower: &Self) -> AttachAt {
        let common = self.common_end(follower);
        if common < self.start || common < follower.start {
            AttachAt::LogStart(self.start)
        } else {
            AttachAt::End(common)
        }
    }

    /// Whether a follower would be sent this log's first batch, which may begin before the log does.
    #[must_use]
    pub fn is_copied_from_start(&self, follower: &Self) -> bool {
        let reaches_start = match self.attach_at(follower) {
            AttachAt::LogStart(_) => true,
            AttachAt::End(end) => end == self.start && end > Offset::ZERO,
        };
        reaches_start && self.start < self.end
    }

    /// Include all of the first batch, which begins at `first`: records may have been deleted up to its middle.
    pub fn start_with_batch(&mut self, first: Offset) {
        if let Some((_, epoch_start)) = self.epochs.first_mut().filter(|(_, start)| *start <= self.start) {
            *epoch_start = first.min(*epoch_start);
        }
        self.start = first.min(self.start);
    }

    /// Two logs that have records of the same epoch are the same up to the end of the shorter of the two runs.
    fn common_end(&self, follower: &Self) -> Offset {
        // A log without records knows no epochs, wherever it begins.
        let mut end = follower.end.min(self.end);
        for &(epoch, start) in follower.epochs.iter().rev() {
            let behind = self.epochs.partition_point(|(known, _)| *known <= epoch);
            let ends_at = self.epochs.get(behind).map_or(self.end, |(_, start)| *start);
            match behind.checked_sub(1).map(|place| self.epochs[place].0) {
                // Only this log's deleted records can have been of that epoch, or earlier.
                None => return end.min(ends_at),
                Some(known) if known == epoch => return end.min(ends_at),
                // Earlier records are of earlier epochs, which end there at the latest.
                Some(_) => end = start.min(ends_at),
            }
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(start: i64, end: i64, epochs: &[(i32, i64)]) -> LogExtent {
        let epochs = epochs.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))).collect();
        LogExtent { start: Offset(start), end: Offset(end), epochs }
    }

    #[test]
    fn logs_agree_up_to_their_last_common_epoch() {
        let leader = extent(0, 50, &[(1, 0), (3, 20), (6, 40)]);
        for (follower, at) in [
            (extent(0, 0, &[]), AttachAt::End(Offset(0))),
            (extent(0, 50, &[(1, 0), (3, 20), (6, 40)]), AttachAt::End(Offset(50))),
            (extent(0, 60, &[(1, 0), (3, 20), (6, 40)]), AttachAt::End(Offset(50))),
            (extent(0, 45, &[(1, 0), (3, 20)]), AttachAt::End(Offset(40))),
            (extent(0, 30, &[(1, 0), (3, 20)]), AttachAt::End(Offset(30))),
            // Epoch 2 was never the leader's, nor was 4; epoch 1 ended earlier there.
            (extent(0, 30, &[(1, 0), (2, 15)]), AttachAt::End(Offset(15))),
            (extent(0, 60, &[(1, 0), (2, 25), (4, 30)]), AttachAt::End(Offset(20))),
            (extent(50, 50, &[]), AttachAt::End(Offset(50))),
            (extent(51, 51, &[]), AttachAt::LogStart(Offset(0))),
        ] {
            assert_eq!(leader.attach_at(&follower), at, "{follower:?}");
        }
    }

    /// The leader's first batch has the offsets 90 to 109.
    #[test]
    fn no_follower_goes_on_in_the_middle_of_the_first_batch() {
        for (follower, at) in [
            (extent(0, 0, &[]), AttachAt::LogStart(Offset(90))),
            (extent(0, 90, &[(2, 0)]), AttachAt::End(Offset(90))),
            (extent(0, 100, &[(2, 0)]), AttachAt::End(Offset(90))),
            (extent(0, 130, &[(2, 0)]), AttachAt::End(Offset(90))),
            (extent(0, 110, &[(2, 0), (3, 90)]), AttachAt::End(Offset(110))),
        ] {
            let mut leader = extent(100, 150, &[(3, 100), (6, 140)]);
            if leader.is_copied_from_start(&follower) {
                leader.start_with_batch(Offset(90));
            }
            assert_eq!(leader.attach_at(&follower), at, "{follower:?}");
        }
    }

    #[test]
    fn logs_without_a_common_record_start_over() {
        let leader = extent(100, 150, &[(3, 100), (6, 140)]);
        for (follower, at) in [
            (extent(0, 0, &[]), AttachAt::LogStart(Offset(100))),
            (extent(0, 80, &[(1, 0)]), AttachAt::LogStart(Offset(100))),
            (extent(120, 130, &[(4, 120)]), AttachAt::End(Offset(120))),
            (extent(145, 150, &[(5, 145)]), AttachAt::LogStart(Offset(100))),
            // What came before epoch 3 has been deleted here: as far as the log went then, they agree.
            (extent(0, 100, &[(2, 0)]), AttachAt::End(Offset(100))),
        ] {
            assert_eq!(leader.attach_at(&follower), at, "{follower:?}");
        }
    }
}
