//! Runs the regular expressions of consumer groups, and the large assignments of streams groups, on the compute threads.

use std::rc::Rc;
use std::sync::Arc;

use runtime::Effects;
use runtime::sync::Semaphore;

use super::groups::{GroupCoordinator, MatchJob, MatchResult};
use super::runner::{CoordinatorLog, CoordinatorRunner};
use crate::config::{Matcher, PatternError, check_pattern};
use crate::metadata::MetadataImage;

/// A job ends at the first topic after this many slices, so that other groups get their turn.
const SLICES_PER_JOB: usize = 32;

/// Limits what the patterns of one shard take: one check and one compiled pattern at a time. Clones share the limits.
#[derive(Clone)]
pub(crate) struct PatternMatching<E: Effects> {
    effects: E,
    checking: Semaphore,
    matching: Semaphore,
}

impl<E: Effects> PatternMatching<E> {
    pub(super) fn new(effects: E) -> Self {
        Self { effects, checking: Semaphore::new(1), matching: Semaphore::new(1) }
    }

    /// Check a pattern that a client has sent.
    pub(crate) async fn check(&self, pattern: &str) -> Result<(), PatternError> {
        let (_turn, pattern) = (self.checking.acquire(1).await, pattern.to_owned());
        let checked = self.effects.compute(move || check_pattern(&pattern)).await;
        checked.unwrap_or(Err(PatternError::Syntax("the broker could not parse it")))
    }

    /// Run the jobs of one coordinator until it resigns.
    pub(super) async fn serve<L: CoordinatorLog>(
        self,
        runner: Rc<CoordinatorRunner<E, L, GroupCoordinator>>,
    ) {
        while runner.background_work().await {
            let _turn = self.matching.acquire(1).await;
            if let Some(job) = runner.act(|groups, _| (groups.take_match_job(), Vec::new())).flatten() {
                let result = self.run(&job).await;
                runner.act(|groups, now| ((), groups.finish_match_job(job, result, now)));
            }
            if let Some((id, job)) =
                runner.act(|groups, _| (groups.take_assignment_job(), Vec::new())).flatten()
            {
                let targets = self.effects.compute(move || job.run()).await.ok();
                runner.act(|groups, now| ((), groups.finish_assignment_job(&id, targets, now)));
            }
        }
    }

    async fn run(&self, job: &MatchJob) -> Option<MatchResult> {
        let mut scan = Box::new(TopicScan::new(job));
        loop {
            let slice = self.effects.compute(move || scan.advance());
            match slice.await.ok()? {
                Ok(Slice::Paused(paused)) => scan = paused,
                Ok(Slice::Done(result)) => return Some(result),
                Err(error) => {
                    tracing::warn!(%error, "a stored subscription pattern is invalid; it keeps its topics and gets no new ones");
                    return None;
                }
            }
        }
    }
}

/// The progress of one [`MatchJob`].
pub(super) struct TopicScan {
    matcher: Matcher,
    image: Arc<MetadataImage>,
    /// The topic to continue with.
    next: String,
    found: Vec<String>,
    slices: usize,
}

/// How a slice of a [`TopicScan`] has ended.
pub(super) enum Slice {
    Paused(Box<TopicScan>),
    Done(MatchResult),
}

impl TopicScan {
    pub(super) fn new(job: &MatchJob) -> Self {
        let (matcher, image) = (Matcher::new(&job.pattern), Arc::clone(&job.image));
        Self { matcher, image, next: job.from.clone(), found: Vec::new(), slices: 0 }
    }

    /// Do one slice of work. The last one also frees the compiled pattern, which keeps that off the shard.
    pub(super) fn advance(mut self: Box<Self>) -> Result<Slice, PatternError> {
        let (image, mut budget) = (Arc::clone(&self.image), Matcher::SLICE);
        let from = std::mem::take(&mut self.next);
        let mut names = image.topics_from(&from).map(|topic| &*topic.name);
        self.slices += 1;
        for name in names.by_ref() {
            let Some(is_match) = self.matcher.advance(name, &mut budget)? else {
                name.clone_into(&mut self.next);
                return Ok(Slice::Paused(self));
            };
            self.found.extend(is_match.then(|| name.to_owned()));
            if self.found.len() == MatchJob::MATCHES_MAX || self.slices > SLICES_PER_JOB {
                break;
            }
        }
        Ok(Slice::Done(MatchResult { topics: self.found, next: names.next().map(str::to_owned) }))
    }
}
