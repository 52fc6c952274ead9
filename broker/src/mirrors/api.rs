//! The commands and the status of `millrace link`, which travel as JSON.

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use crate::config::Settings;
use crate::metadata::ControllerError;
use crate::metadata::decide::mirrors::refused;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Command {
    Create(Options),
    Alter(Options),
    Pause,
    Resume,
    Delete,
    Promote { topics: Option<String>, fence: bool, timeout_ms: u32 },
    Failover { topics: Option<String> },
    Resync { topics: String },
}

/// `None` leaves a value as it is.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    pub(crate) source: Option<String>,
    pub(crate) security: Option<Settings>,
    pub(crate) topics: Option<String>,
    pub(crate) groups: Option<String>,
    pub(crate) acls: Option<bool>,
    /// 0 removes it.
    pub(crate) throttle: Option<u64>,
    pub(crate) adopt: bool,
    pub(crate) dry_run: bool,
}

impl Command {
    pub(crate) fn without_secrets(&self) -> Self {
        let mut command = self.clone();
        if let Self::Create(options) | Self::Alter(options) = &mut command {
            options.security.iter_mut().for_each(Settings::clear);
        }
        command
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// How many topics the command applies to.
    pub(crate) topics: usize,
    /// The first of them, in a dry run.
    pub(crate) names: Vec<String>,
    /// What cannot be copied, and why.
    pub(crate) problems: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    /// `None` selects all links.
    pub(crate) link: Option<String>,
    /// Copy the group offsets first, so that `copied` is true at the time of the query.
    pub(crate) refresh: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LinkStatus {
    pub(crate) link: String,
    pub(crate) source: String,
    pub(crate) source_cluster_id: String,
    pub(crate) topic_pattern: Option<String>,
    pub(crate) group_pattern: Option<String>,
    pub(crate) acls: bool,
    pub(crate) throttle: Option<u64>,
    pub(crate) paused: bool,
    pub(crate) errors: Vec<String>,
    pub(crate) missing_users: Vec<String>,
    pub(crate) topics: Vec<TopicStatus>,
    pub(crate) groups: Vec<GroupStatus>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct TopicStatus {
    pub(crate) topic: String,
    pub(crate) state: TopicState,
    /// `None` while the source's end is unknown. After a promotion, the lag at that time.
    pub(crate) lag_records: Option<i64>,
    pub(crate) lag_seconds: Option<i64>,
    pub(crate) error: Option<String>,
    pub(crate) cancelled_promotion: Option<String>,
    pub(crate) missed: Option<String>,
    pub(crate) throttled_by_source: bool,
    /// The link has denied writes at the source.
    pub(crate) fenced: bool,
    pub(crate) promotion_offsets: Vec<i64>,
    pub(crate) aborted_transactions: usize,
    pub(crate) late_records: i64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TopicState {
    /// It matches the link, but has no mirror.
    #[default]
    Skipped,
    Adopting,
    Mirroring,
    Paused,
    Stopped,
    Promoting,
    Promoted,
}

impl TopicState {
    pub(crate) const fn is_mirror(self) -> bool {
        !matches!(self, Self::Skipped | Self::Promoted)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    pub(crate) group: String,
    pub(crate) state: GroupState,
    /// Why it is not `copied`, if that is no error.
    pub(crate) note: Option<String>,
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GroupState {
    /// It has no members at the source, and the same offsets here.
    Copied,
    /// It has members at the source, so its offsets may change.
    Active,
    /// An offset lies beyond the mirror's end, or has not been read lately.
    Behind,
    /// It runs in this cluster, so its offsets are not copied.
    Local,
    Failed,
}

/// Selects topics or groups by their whole names.
#[derive(Clone)]
pub(crate) struct Pattern(Option<Regex>);

const PATTERN_BYTES_MAX: usize = 4_096;
const COMPILED_BYTES_MAX: usize = 256 << 10;

impl Pattern {
    /// `None` selects everything.
    pub(crate) fn new(text: Option<&str>) -> Result<Self, ControllerError> {
        let Some(text) = text else { return Ok(Self(None)) };
        if text.len() > PATTERN_BYTES_MAX || text.contains(char::is_control) {
            return Err(refused(format!(
                "a pattern has at most {PATTERN_BYTES_MAX} bytes, and no control characters"
            )));
        }
        let compile = |text: &str| RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
        let whole = compile(text).and_then(|_| compile(&format!("^(?:{text})$")));
        whole.map(|it| Self(Some(it))).map_err(|error| {
            refused(format!("{text} is not a regular expression, such as 'orders|logs.*': {error}"))
        })
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|it| it.is_match(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let pattern = Pattern::new(Some("a|b.*")).unwrap();
        assert_eq!(["a", "ab", "bc", "cb"].map(|name| pattern.matches(name)), [true, false, true, false]);
        assert!(["*", "a)|(b", "(a{1000}){1000}"].iter().all(|text| Pattern::new(Some(text)).is_err()));
    }
}
