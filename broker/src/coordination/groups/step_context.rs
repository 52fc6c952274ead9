//! What a step does to the outside, collected while it runs: replies, appends and timers.

use std::collections::BTreeMap;

use model::Producer;

use super::api::{Action, GroupError, JoinResponse, Response};
use super::completion::{Change, Completion};
use super::config::GroupConfig;
use super::group_queue::GroupQueue;
use super::timers::{TimerKey, Timers};
use crate::coordination::runner::{AppendToken, LogRecord, Now, RequestToken};
use crate::mutant::{Mutant, planted};
use crate::replicas::Verified;

/// The settings, the time of the running step, and what it has decided so far.
#[derive(Debug)]
pub(super) struct StepContext {
    pub(super) config: GroupConfig,
    pub(super) now: Now,
    /// Rises when topics or partitions come or go.
    pub(super) topics_version: u64,
    /// Consumer groups that have patterns to match.
    pub(super) match_queue: GroupQueue,
    /// Streams groups that have a large assignment to compute.
    pub(super) assignment_queue: GroupQueue,
    pub(super) timers: Timers,
    pub(super) under_way: BTreeMap<AppendToken, Completion>,
    appended: u64,
    actions: Vec<Action>,
}

impl StepContext {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            config,
            now: Now::default(),
            topics_version: 0,
            match_queue: GroupQueue::default(),
            assignment_queue: GroupQueue::default(),
            timers: Timers::default(),
            under_way: BTreeMap::new(),
            appended: 0,
            actions: Vec::new(),
        }
    }

    /// Hand out what the step decided.
    pub(super) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub(super) fn reply(&mut self, token: RequestToken, response: Response) {
        self.actions.push(Action::Reply { token, response });
    }

    /// Reply to a request that may not be there.
    pub(super) fn reply_to(&mut self, token: Option<RequestToken>, response: impl FnOnce() -> Response) {
        if let Some(token) = token {
            self.reply(token, response());
        }
    }

    /// Answer a request that the same member has sent again, which its client does when the connection broke.
    pub(super) fn supersede_join(&mut self, token: Option<RequestToken>, member_id: &str) {
        self.reply_to(token, || JoinResponse::refused(member_id, GroupError::RebalanceInProgress));
    }

    /// The token that the next append will have.
    pub(super) const fn next_append(&self) -> AppendToken {
        AppendToken(self.appended + 1)
    }

    /// Append records, of which there must be some, and note what follows.
    pub(super) fn append(&mut self, records: Vec<LogRecord>, completion: Completion) -> AppendToken {
        self.append_behind(false, records, completion)
    }

    /// The same; if it `continues` the append before it, it fails with that.
    pub(super) fn append_behind(
        &mut self,
        continues: bool,
        records: Vec<LogRecord>,
        completion: Completion,
    ) -> AppendToken {
        debug_assert!(!records.is_empty(), "an append has records");
        let token = self.note_append(completion);
        self.actions.push(Action::Append { token, records, continues });
        token
    }

    /// Append records of a transaction, and note what follows.
    pub(super) fn append_pending(
        &mut self,
        records: Vec<LogRecord>,
        transaction: (Producer, Verified),
        completion: Completion,
    ) {
        let token = self.note_append(completion);
        self.actions.push(Action::AppendPending { token, records, transaction });
    }

    fn note_append(&mut self, completion: Completion) -> AppendToken {
        self.appended += 1;
        self.under_way.insert(AppendToken(self.appended), completion);
        AppendToken(self.appended)
    }

    /// Reply once the records are durable; at once if there are none.
    pub(super) fn append_then_reply(
        &mut self,
        records: Vec<LogRecord>,
        change: Change,
        token: RequestToken,
        response: Response,
    ) {
        if records.is_empty() {
            self.reply(token, response);
        } else if planted(Mutant::AnswersCommitEarly) {
            self.reply(token, response);
            self.append(records, Completion { reply: None, change });
        } else {
            self.append(records, Completion { reply: Some((token, response)), change });
        }
    }

    /// Set a timer to `delay_ms` from now.
    pub(super) fn schedule(&mut self, key: TimerKey, delay_ms: u64) {
        self.timers.set(key, self.now.monotonic_ms.saturating_add(delay_ms));
    }

    /// Start a member's session anew.
    pub(super) fn schedule_session(&mut self, group: &str, member: &str, timeout_ms: i32) {
        let key = TimerKey::Session { group: group.to_owned(), member: member.to_owned() };
        self.schedule(key, u64::try_from(timeout_ms).unwrap_or(0));
    }

    /// End a member's session.
    pub(super) fn cancel_session(&mut self, group: &str, member: &str) {
        self.timers.cancel(&TimerKey::Session { group: group.to_owned(), member: member.to_owned() });
    }
}
