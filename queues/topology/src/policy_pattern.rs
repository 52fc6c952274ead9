//! The regular expressions of policies, matched in bounded time.

use regex_lite::{Regex, RegexBuilder};

const PATTERN_BYTES_MAX: usize = 1024;
const COMPILED_BYTES_MAX: usize = 64 << 10;
const BACKTRACKS_MAX: usize = 10_000;

#[derive(Debug, Clone)]
pub(crate) enum Pattern {
    /// It has no lookaround, except for a leading `^(?!…)` as in `^(?!amq\.).*`.
    Linear { required: Regex, excluded: Option<Regex> },
    /// It does not match a name for which it reaches [`BACKTRACKS_MAX`].
    Backtracking(Box<fancy_regex::Regex>),
}

impl Pattern {
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(format!("it exceeds {PATTERN_BYTES_MAX} bytes"));
        }
        match Self::linear(text) {
            Err(_) if ["(?=", "(?!", "(?<=", "(?<!"].iter().any(|mark| text.contains(mark)) => {
                fancy_regex::RegexBuilder::new(text)
                    .backtrack_limit(BACKTRACKS_MAX)
                    .delegate_size_limit(4 * COMPILED_BYTES_MAX)
                    .build()
                    .map(|regex| Self::Backtracking(Box::new(regex)))
                    .map_err(|error| error.to_string())
            }
            outcome => outcome,
        }
    }

    fn linear(text: &str) -> Result<Self, String> {
        let compile = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
        // The lookahead ends at the first parenthesis that makes it a valid group.
        let lookahead = text.strip_prefix("^(?!").and_then(|rest| {
            let mut splits = rest.match_indices(')').map(|(at, _)| rest.split_at(at + 1));
            splits
                .find_map(|(group, tail)| Some((compile(&format!("^(?:{group}")).ok()?, format!("^{tail}"))))
        });
        let (excluded, tail) = lookahead.unzip();
        let required = compile(tail.as_deref().unwrap_or(text)).map_err(|error| error.to_string())?;
        Ok(Self::Linear { required, excluded })
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        match self {
            Self::Linear { required, excluded } => {
                required.is_match(name) && !excluded.as_ref().is_some_and(|excluded| excluded.is_match(name))
            }
            Self::Backtracking(regex) => regex.is_match(name).unwrap_or(false),
        }
    }
}
