//! The latest lines of the log, kept in memory for `millrace support-bundle`.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// The oldest lines make way beyond this size.
const BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct RecentLines(Mutex<VecDeque<u8>>);

impl RecentLines {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Add whole lines. Text that would replace everything else is left out.
    pub(super) fn add(&self, text: &[u8]) {
        if text.len() > BYTES_MAX / 2 {
            return;
        }
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(excess) = (kept.len() + text.len()).checked_sub(BYTES_MAX + 1) {
            let line_end = kept.range(excess..).position(|byte| *byte == b'\n');
            let end = line_end.map_or(kept.len(), |at| excess + at + 1);
            kept.drain(..end);
        }
        if kept.len() + text.len() > kept.capacity() {
            let more = (kept.len() + text.len()).next_power_of_two() - kept.len();
            kept.reserve_exact(more);
        }
        kept.extend(text);
    }

    pub(super) fn text(&self) -> String {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        String::from_utf8_lossy(&Vec::from(kept)).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_lines_are_kept_in_bounded_memory() {
        let recent = RecentLines::new();
        (0..5_000).for_each(|number| recent.add(format!("{number:0>998}\n").as_bytes()));
        recent.add(&vec![b'x'; BYTES_MAX]);
        let text = recent.text();
        assert!(text.lines().all(|line| line.len() == 998) && text.ends_with("04999\n"));
        assert_eq!(text.lines().count(), BYTES_MAX / 999);
        assert!(recent.0.lock().unwrap().capacity() <= BYTES_MAX);
    }
}
