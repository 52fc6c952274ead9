//! Runs the copy of the retained messages over a bridge's connections.

use mqtt::{Options, Publish, RetainHandling, Version};

use super::client::{Client, Dialect, forwarding};
use super::direction::has_passed;
use super::retained::{BURST, Remote, Stage};
use super::rules::marker;
use super::values::{Value, Verdict};
use super::{Bridge, LOCAL, REMOTE, Subscriptions};
use crate::machine::{Machine, Phase, Turn};
use crate::{End, Result};

impl Bridge {
    pub(super) fn on_marker(&mut self, now_ms: u64, has_existed: bool) {
        if self.copy.stage == Stage::Unknown {
            self.copy.values.is_full = !has_existed;
            self.copy.enter(Stage::Backlog);
            self.copy.prolong(now_ms);
        }
    }

    /// Keep the marker in the local session unless a full copy is due. The first removal shows whether it was there.
    pub(super) fn update_marker(&mut self) {
        let has_copied = self.copy.stage != Stage::Unknown && !self.copy.values.is_full;
        if let Some(client) = self.clients[LOCAL].as_mut().filter(|it| it.is_connected())
            && self.is_marked.replace(has_copied) != Some(has_copied)
        {
            let marker = marker(&self.rules.sides);
            if has_copied { client.mark(&marker) } else { client.unsubscribe(&marker) }
        }
    }

    /// Decide on a message, which gets the topic `mapped` at the other end.
    pub(super) fn judge(&mut self, now_ms: u64, end: End, publish: &Publish<'_>, mapped: &str) -> Verdict {
        let has_passed = has_passed(publish, &self.id);
        if !publish.retain || self.copy.stage == Stage::Done {
            return Verdict::forward_if(!has_passed);
        }
        let topic = if end == LOCAL { publish.topic } else { mapped };
        let filters = self.rules.sides[end].matching(publish.topic).count();
        let is_outgoing = self.rules.sides[LOCAL].matching(topic).next().is_some();
        self.copy.compare(now_ms, end, Value::new(topic, publish, has_passed, filters, is_outgoing))
    }

    pub(super) fn receive_survey(&mut self, now_ms: u64, input: &mut &[u8]) -> Result {
        let Some(survey) = &mut self.survey else { return Ok(()) };
        while let Some(publish) = survey.next(now_ms, input)? {
            self.copy.survey(Value::new(publish.topic, &publish, has_passed(&publish, &self.id), 1, false));
        }
        Ok(())
    }

    pub(super) fn advance_survey(&mut self, turn: Turn) -> Result {
        let Some(survey) = &mut self.survey else { return Ok(()) };
        if survey.advance() {
            self.copy.end_survey();
        }
        if turn.is_stopping || !self.copy.is_surveying() {
            survey.client.close();
        }
        survey.client.run_timers(turn.now_ms, true)
    }

    pub(super) fn copy_retained(&mut self, turn: Turn) {
        let Turn { now_ms, bytes_max, .. } = turn;
        while let Some(end) = self.copy.source() {
            let (side, window) = (&self.rules.sides[end], &self.directions[end].window);
            let is_joined = self.clients.iter().all(|it| it.as_ref().is_some_and(Client::is_connected));
            let Some(client) = self.clients[end].as_mut().filter(|_| is_joined && !turn.is_stopping) else {
                return self.copy.suspend(now_ms);
            };
            if self.copy.begin(now_ms, end) {
                if self.copy.reads_own_values() && client.version == Version::V5 {
                    // The second subscription restores No Local, and does not change what the first one reads.
                    client.subscribe(
                        &side.filters,
                        Options { no_local: false, ..forwarding(RetainHandling::Always) },
                    );
                    client.follow(side, RetainHandling::Never);
                } else {
                    client.follow(side, RetainHandling::Always);
                }
                self.subscriptions[end] = Subscriptions::Sent(now_ms);
            }
            let is_copying = !self.copy.is_preparing();
            let awaits_response = is_copying && client.phase() != Phase::Ready && !self.copy.has_topics();
            // Only the end of a flood recovers an omitted acknowledgement, so live traffic must not prolong it.
            let is_busy =
                (window.count() >= BURST && !self.copy.is_flooding()) || window.bytes() >= bytes_max;
            if awaits_response || (is_busy && self.copy.stage != Stage::Survey) {
                self.copy.prolong(now_ms);
            }
            if is_copying && window.refusal().is_some() {
                self.copy.suspend(now_ms);
            }
            // A side without filters has nothing to wait for.
            let time_ms = if side.filters.is_empty() { u64::MAX } else { now_ms };
            let holds_retained = || window.messages().any(|it| it.retain);
            let remote = Remote {
                can_widen: self.dialect == Dialect::Five,
                is_subscribed: !matches!(self.subscriptions[REMOTE], Subscriptions::Deferred(_)),
                has_responded: self.phase(REMOTE) == Phase::Ready,
            };
            let Some(stage) = self.copy.next(time_ms, remote, holds_retained) else { return };
            self.copy.enter(stage);
            if stage == Stage::Survey && self.rules.inward_filters().is_empty() {
                self.copy.end_survey();
            }
        }
    }
}
