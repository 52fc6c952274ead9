//! The topics that members' regular expressions match.
//!
//! The coordinator never runs a regular expression itself. It hands out a [`MatchJob`], which is run on a compute thread,
//! and takes back its [`MatchResult`]. A pass over all topics takes one or more jobs. Groups take turns, one job each, so
//! a slow pattern delays the patterns of other groups but does not block them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::group::{Entry, Member, ModernGroup};
use crate::coordination::groups::api::{Action, NAME_BYTES};
use crate::coordination::groups::group_coordinator::GroupCoordinator;
use crate::coordination::groups::last_rebalance::{Cause, Rebalance};
use crate::coordination::groups::step_context::StepContext;
use crate::coordination::groups::timers::TimerKey;
use crate::coordination::runner::Now;
use crate::metadata::MetadataImage;

/// How long a group postpones its next assignment for the first result of a new pattern. Without the wait, a member that
/// changes its pattern would lose all its partitions for a moment.
const FIRST_PASS_WAIT_MS: u64 = 5_000;
/// The heartbeat interval during that wait, so that members get their partitions soon after it.
pub(super) const FIRST_PASS_HEARTBEAT_MS: u32 = 100;
/// Topic changes within this time start one pass together.
const TOPIC_CHANGE_DELAY_MS: u64 = 100;

/// A request to match a pattern against the topics of `image`, in the order of their names.
#[derive(Debug)]
pub(crate) struct MatchJob {
    group_id: String,
    pub(crate) pattern: String,
    pub(crate) image: Arc<MetadataImage>,
    /// The name at which to start.
    pub(crate) from: String,
}

impl MatchJob {
    /// A job ends when it has found this many topics.
    pub(crate) const MATCHES_MAX: usize = 256;
    const RESULT_BYTES_MAX: usize = Self::MATCHES_MAX * (NAME_BYTES + 249);
}

/// What a [`MatchJob`] has found.
#[derive(Debug, Default)]
pub(crate) struct MatchResult {
    pub(crate) topics: Vec<String>,
    /// The first topic that the job did not get to.
    pub(crate) next: Option<String>,
}

/// What a regular expression matches.
#[derive(Debug, Default)]
pub(super) struct Pattern {
    /// By the last whole pass.
    pub(super) topics: BTreeSet<String>,
    /// Of the topics when the last pass began.
    version: Option<u64>,
    /// Of a pass under way the next topic, and what it has found.
    pass: Option<(String, BTreeSet<String>)>,
    /// Until when the group waits for the first pass, on the monotonic clock.
    awaited_until_ms: u64,
}

impl Pattern {
    /// Whether there is more to match.
    fn is_due(&self, topics_version: u64) -> bool {
        self.pass.is_some() || self.version != Some(topics_version)
    }

    /// The lowest goes on: a pass under way, then what has waited longest.
    const fn turn(&self) -> (bool, Option<u64>) {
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

    /// Take the result of a job, and return whether `topics` has changed.
    fn absorb(&mut self, result: Option<MatchResult>) -> bool {
        // Without a pass, the pattern was dropped and added again while the job ran.
        let Some((_, mut found)) = self.pass.take() else { return false };
        let Some(MatchResult { topics, next }) = result else {
            self.awaited_until_ms = 0;
            return false;
        };
        found.extend(topics);
        if let Some(next) = next {
            self.pass = Some((next, found));
            return false;
        }
        self.awaited_until_ms = 0;
        std::mem::replace(&mut self.topics, found) != self.topics
    }
}

impl ModernGroup {
    /// Keep the patterns that members have, and no others.
    pub(super) fn gather_patterns(&mut self, now: Now) {
        let used: BTreeSet<&str> = self.members.values().filter_map(Member::pattern).collect();
        let mut unused = std::mem::take(&mut self.patterns);
        let new =
            || Pattern { awaited_until_ms: now.monotonic_ms + FIRST_PASS_WAIT_MS, ..Pattern::default() };
        self.patterns =
            used.into_iter().map(|text| (text.to_owned(), unused.remove(text).unwrap_or_else(new))).collect();
        self.unwritten.extend(unused.into_keys().map(Entry::Pattern));
    }

    /// Queue the group if one of its patterns has not seen the current topics.
    pub(super) fn queue_patterns(&self, context: &mut StepContext) {
        if self.patterns.values().any(|pattern| pattern.is_due(context.topics_version)) {
            context.match_queue.push(&self.id);
        }
    }

    /// Whether the next assignment waits for the first result of a pattern.
    pub(super) fn awaits_patterns(&self, now: Now) -> bool {
        self.patterns.values().any(|pattern| now.monotonic_ms < pattern.awaited_until_ms)
    }

    fn next_match_job(&mut self, context: &StepContext) -> Option<MatchJob> {
        let due = self.patterns.iter_mut().filter(|(_, pattern)| pattern.is_due(context.topics_version));
        let (text, pattern) = due.min_by_key(|(_, pattern)| pattern.turn())?;
        // The next heartbeat queues the group again.
        if !context.config.memory.has_room(0, MatchJob::RESULT_BYTES_MAX) {
            return None;
        }
        let (from, _) = pattern.pass.get_or_insert_with(|| {
            pattern.version = Some(context.topics_version);
            Default::default()
        });
        let image = Arc::clone(&context.config.image);
        Some(MatchJob { group_id: self.id.clone(), pattern: text.clone(), image, from: from.clone() })
    }
}

impl GroupCoordinator {
    /// The next job, if any. Its result must be handed in before another job is taken.
    pub(crate) fn take_match_job(&mut self) -> Option<MatchJob> {
        while let Some(id) = self.context.match_queue.pop() {
            if let Some(job) = self.modern.get_mut(&id).and_then(|group| group.next_match_job(&self.context))
            {
                return Some(job);
            }
        }
        None
    }

    /// Take the result of a job. Without one the pattern keeps the topics that it has: an earlier release may have
    /// stored a pattern that this one refuses.
    pub(crate) fn finish_match_job(
        &mut self,
        job: MatchJob,
        result: Option<MatchResult>,
        now: Now,
    ) -> Vec<Action> {
        self.context.now = now;
        if let Some(group) = self.modern.get_mut(&job.group_id) {
            // The first result of a pattern belongs to the join or subscription change that brought it.
            let running = group.last_rebalance.clone().filter(|_| group.awaits_patterns(now));
            if group.patterns.get_mut(&job.pattern).is_some_and(|pattern| pattern.absorb(result)) {
                group.unwritten.insert(Entry::Pattern(job.pattern));
                let change =
                    running.unwrap_or_else(|| Rebalance::new(Cause::TopicsChanged, None, now.wall_ms));
                group.refresh(Some(change), &mut self.context);
            }
            group.queue_patterns(&mut self.context);
            group.count_memory();
            self.write_modern(&job.group_id);
        }
        self.context.take_actions()
    }

    /// Match patterns again soon, so that the next heartbeats find the new topics.
    pub(in crate::coordination::groups) fn on_topics_changed(&mut self) {
        self.context.topics_version += 1;
        if !self.modern.is_empty() && !self.context.timers.is_set(&TimerKey::Patterns) {
            self.context.schedule(TimerKey::Patterns, TOPIC_CHANGE_DELAY_MS);
        }
    }

    pub(in crate::coordination::groups) fn on_patterns_timer(&mut self) {
        for group in self.modern.values() {
            group.queue_patterns(&mut self.context);
        }
    }
}
