//! The topics that a member's regular expression matches, found in passes of a few topics in each step.

use std::collections::BTreeSet;

use crate::config::whole_pattern;
use crate::coordination::groups::api::NAME_BYTES;
use crate::metadata::MetadataImage;

/// Topics that are matched in one step.
const TOPICS_PER_STEP: usize = 64;
/// What their names may take.
pub(super) const STEP_BYTES_MAX: usize = TOPICS_PER_STEP * (NAME_BYTES + 249);

/// What a regular expression matches.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// By the last whole pass.
    pub(super) topics: BTreeSet<String>,
    /// Of the topics when the last pass began.
    version: Option<u64>,
    /// Of a pass under way the next topic, and what it has found.
    pass: Option<(String, BTreeSet<String>)>,
}

impl Pattern {
    /// Whether there is more to match.
    pub(super) fn is_due(&self, topics_version: u64) -> bool {
        self.pass.is_some() || self.version != Some(topics_version)
    }

    /// The lowest goes on: a pass under way, then what has waited longest.
    pub(super) const fn turn(&self) -> (bool, Option<u64>) {
        (self.pass.is_none(), self.version)
    }

    /// About what it takes in memory.
    pub(super) fn bytes(&self) -> usize {
        self.topics
            .iter()
            .chain(self.pass.iter().flat_map(|(_, found)| found))
            .map(|name| NAME_BYTES + name.len())
            .sum()
    }

    /// Go on with a pass or begin one; say whether `topics` has changed.
    pub(super) fn step(&mut self, text: &str, image: &MetadataImage, topics_version: u64) -> bool {
        let (from, mut found) = self.pass.take().unwrap_or_else(|| {
            self.version = Some(topics_version);
            Default::default()
        });
        let (regex, mut names) =
            (whole_pattern(text), image.topics_from(&from).map(|topic| topic.name.to_string()));
        found.extend(
            names
                .by_ref()
                .take(TOPICS_PER_STEP)
                .filter(|name| regex.as_ref().is_some_and(|it| it.is_match(name))),
        );
        match names.next() {
            Some(next) => {
                self.pass = Some((next, found));
                false
            }
            None => std::mem::replace(&mut self.topics, found) != self.topics,
        }
    }
}
