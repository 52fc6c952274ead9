//! The work that no command asks for. Each kind gets a slice of a poll, however many sessions it concerns.

use queue_types::mqtt::session_id;
use queue_types::{Catalog, QueueId, StoreId, TableVersion};

use crate::store::Store;
use crate::store::context::Context;

/// The pause between two searches of the routing table for the subscriptions of ended sessions.
const SWEEP_PAUSE_MS: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Scans {
    /// The next session to check for a closed pipe, and the store's `pipe_epoch` at the start of that pass.
    orphans_from: Option<QueueId>,
    pipe_epoch: u64,
    /// The next session to look up in the routing table.
    sweep_from: Option<QueueId>,
    sweep_at: u64,
    /// The table at the start of the last sweep, unless a session has been reported since.
    pub(super) swept_table: Option<TableVersion>,
}

impl Store {
    pub(in crate::store) fn run_mqtt(&mut self, catalog: &dyn Catalog) {
        if self.cx.common.mqtt.epoch > 0 {
            self.forget_arrived_wills();
            self.in_slice(|store| store.check_next_owner(catalog));
            self.in_slice(|store| store.handle_next_deadline(catalog));
            self.in_slice(|store| store.cx.sweep_next_session(catalog));
        }
        self.in_slice(|store| store.cx.expire_next_retained());
        self.cx.wake(self.cx.common.mqtt.next_deadline());
    }

    /// Repeat a step until it returns `None` or has used its share of the poll.
    fn in_slice(&mut self, mut step: impl FnMut(&mut Self) -> Option<()>) {
        let limit = self.cx.work + self.cx.config.work_per_poll;
        while step(self).is_some() {
            self.cx.end_step();
            self.cx.work += 1;
            if self.cx.work >= limit {
                return self.cx.poll_again();
            }
        }
    }

    fn check_next_owner(&mut self, catalog: &dyn Catalog) -> Option<()> {
        let scans = &mut self.cx.mqtt.scans;
        if scans.orphans_from.is_none() && scans.pipe_epoch != self.cx.pipe_epoch {
            (scans.orphans_from, scans.pipe_epoch) = (Some(QueueId(0)), self.cx.pipe_epoch);
        }
        if let Some((&id, _)) = self.cx.common.mqtt.sessions.range(scans.orphans_from.take()?..).next() {
            scans.orphans_from = Some(QueueId(id.0 + 1));
            self.catch_up(id, catalog);
        }
        Some(())
    }

    fn handle_next_deadline(&mut self, catalog: &dyn Catalog) -> Option<()> {
        let &(at, id) = self.cx.common.mqtt.indexes.deadlines.first()?;
        (at <= self.cx.now.time).then(|| self.catch_up(id, catalog))
    }
}

impl Context {
    fn expire_next_retained(&mut self) -> Option<()> {
        let (_, topic) =
            self.common.mqtt.indexes.expiries.first().filter(|it| it.0 <= self.now.time)?.clone();
        self.replace_retained(topic, None);
        Some(())
    }

    /// Subscriptions outlive their session if its removal was lost, or overtook a SUBSCRIBE.
    fn sweep_next_session(&mut self, catalog: &dyn Catalog) -> Option<()> {
        let StoreId::Shared(home) = self.config.id else { return None };
        let Scans { sweep_from, sweep_at, swept_table, .. } = self.mqtt.scans;
        let starts = sweep_from.is_none() && swept_table != Some(self.table) && self.is_due(sweep_at);
        let scans = &mut self.mqtt.scans;
        if starts {
            (scans.sweep_from, scans.swept_table) = (Some(session_id(home, 0)), Some(self.table));
        }
        // A deposed leader must not take its successor's sessions for ended.
        let newest = session_id(home, self.common.mqtt.epoch);
        let found = catalog.next_session(scans.sweep_from?).filter(|&id| id <= newest);
        scans.sweep_from = found.map(|id| QueueId(id.0 + 1));
        scans.sweep_at = self.now.time + SWEEP_PAUSE_MS;
        if let Some(id) = found.filter(|id| !self.common.mqtt.sessions.contains_key(id)) {
            self.report_ended(id);
        }
        Some(())
    }
}
