//! Regular expressions that clients send.

use regex_lite::{Regex, RegexBuilder};

/// What one may take as it is written, and compiled.
const BYTES_MAX: usize = 16 << 10;

/// A pattern that has to match a whole text, as Java's `matches`; `None` if it is none, or too large.
#[must_use]
pub fn whole_pattern(pattern: &str) -> Option<Regex> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(BYTES_MAX).build().ok();
    // By itself first: its brackets must not close ours.
    (pattern.len() <= BYTES_MAX)
        .then_some(pattern)
        .and_then(build)
        .and_then(|_| build(&format!("^(?:{pattern})$")))
}

#[cfg(test)]
mod tests {
    use super::whole_pattern;

    #[test]
    fn ordinary_patterns_fit_and_large_ones_do_not() {
        let pattern = whole_pattern(r"(?i)\w{8}-\w+-A.").unwrap();
        assert!(pattern.is_match("12345678-x-aé") && !pattern.is_match("12345678-x-abc"));
        for refused in [&r"\w".repeat(8000), "(a{1000}){1000}", "a)|(b"] {
            assert!(whole_pattern(refused).is_none());
        }
    }
}
