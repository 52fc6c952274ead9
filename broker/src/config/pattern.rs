//! Regular expressions that clients send: subscriptions (KIP-848), transactional ids (KIP-1152), client metrics (KIP-714).
//!
//! The syntax is that of RE2/J, the library that Kafka uses. Parsing and matching take linear time, and the limits below
//! bound their memory.

mod classes;
mod matcher;
#[cfg(test)]
mod pattern_test;
mod syntax;

use std::fmt;

use regex_lite::{Regex, RegexBuilder};

pub(crate) use self::matcher::Matcher;

/// Elements (characters, classes, operators) in a pattern once its counted repetitions are written out. A pattern without
/// any always fits, since the protocol limits a string to 32,767 bytes.
const SIZE_MAX: usize = 1 << 17;
/// Levels of nested sequences, alternations and repetitions. The compiler recurses on them, with 12 KB of stack for each
/// in a debug build.
const DEPTH_MAX: usize = 100;
/// What a pattern for [`whole_pattern`] may take as it is written, and compiled.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Why a pattern is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PatternError {
    /// RE2/J refuses it too.
    Syntax(&'static str),
    TooLarge,
    TooDeep,
}

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(reason) => f.write_str(reason),
            Self::TooLarge => {
                write!(
                    f,
                    "it has more than {SIZE_MAX} elements once repetitions such as {{1,1000}} are expanded"
                )
            }
            Self::TooDeep => write!(f, "it is nested more than {DEPTH_MAX} levels deep"),
        }
    }
}

/// Check the syntax and the size of a pattern. A [`Matcher`] of a pattern that passes never fails on an ASCII text.
pub(crate) fn check_pattern(pattern: &str) -> Result<(), PatternError> {
    syntax::parse(pattern, classes::Alphabet::Ascii).map(drop)
}

/// A small pattern in the syntax of `regex-lite` that has to match a whole text; `None` if it is invalid or too large.
#[must_use]
pub fn whole_pattern(pattern: &str) -> Option<Regex> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(SMALL_BYTES_MAX).build().ok();
    // By itself first: its brackets must not close ours.
    (pattern.len() <= SMALL_BYTES_MAX)
        .then_some(pattern)
        .and_then(build)
        .and_then(|_| build(&format!("^(?:{pattern})$")))
}
