//! Regular expressions that clients send.

use regex::{Regex, RegexBuilder};

/// What one may take when it is compiled, and while it runs.
const BYTES_MAX: usize = 256 << 10;

/// A pattern that has to match a whole text, as Java's `matches`; `None` if it is none, or too large.
#[must_use]
pub fn whole_pattern(pattern: &str) -> Option<Regex> {
    let build = |pattern: &str| {
        RegexBuilder::new(pattern).size_limit(BYTES_MAX).dfa_size_limit(BYTES_MAX).build().ok()
    };
    // By itself first: its brackets must not close ours.
    build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")))
}
