//! Publishes wills, and keeps a returning client from overtaking its own.
//!
//! Clients commonly pair a retained will such as "offline" with a retained "online" after each connect. A late will would leave the
//! wrong state for good.

use std::collections::{BTreeMap, VecDeque};

use queue_types::mqtt::WILLS;
use queue_types::{Catalog, QueueId, publisher_id};

use crate::state::entry::{Entry, FifoId};
use crate::state::mqtt::Will;
use crate::store::Store;
use crate::store::context::Context;

/// The longest time for which a will holds up its client. One unavailable store must not keep clients from connecting.
const HOLD_MS: u64 = 2000;

/// The clients whose wills may still be on their way.
#[derive(Debug)]
pub(super) struct RecentWills {
    /// A new leader does not know whose wills its predecessor published, so all clients count until this time.
    all_until: u64,
    /// By publisher id.
    until: BTreeMap<u64, u64>,
    in_order: VecDeque<(u64, u64)>,
}

impl RecentWills {
    pub(super) const fn new(now: u64) -> Self {
        Self { all_until: now + HOLD_MS, until: BTreeMap::new(), in_order: VecDeque::new() }
    }

    fn add(&mut self, client: u64, now: u64) {
        // Forgetting two for each new one bounds both the memory and the work.
        for _ in 0..2 {
            if let Some((old, until)) = self.in_order.pop_front_if(|(_, until)| *until <= now)
                && self.until.get(&old) == Some(&until)
            {
                self.until.remove(&old);
            }
        }
        self.until.insert(client, now + HOLD_MS);
        self.in_order.push_back((client, now + HOLD_MS));
    }
}

impl Store {
    /// Put a session's will into the outbox, without reading it. The caller removes it from the session in the same step.
    pub(super) fn publish_will(&mut self, id: QueueId, catalog: &dyn Catalog) {
        let session = &self.cx.common.mqtt.sessions[&id];
        let Some(Will { body, .. }) = session.will else { return };
        self.cx.mqtt.recent_wills.add(publisher_id(&session.client_id), self.cx.now.time);
        self.cx.mqtt.counters.wills += 1;
        if let Some(mut visit) = self.use_queue(WILLS, catalog) {
            visit.push(FifoId::OUTBOX, Entry { offset: body.offset, bytes: body.bytes, ..Entry::default() });
        }
    }

    pub(super) fn awaits_will(&self, client_id: &str) -> bool {
        let recent = &self.cx.mqtt.recent_wills;
        *recent.until.get(&publisher_id(client_id)).unwrap_or(&recent.all_until) > self.cx.now.time
            && self.has_wills_under_way()
    }

    pub(super) fn forget_arrived_wills(&mut self) {
        let recent = &self.cx.mqtt.recent_wills;
        if (recent.all_until > 0 || !recent.in_order.is_empty()) && !self.has_wills_under_way() {
            self.cx.mqtt.recent_wills = RecentWills { all_until: 0, ..RecentWills::new(0) };
        }
    }

    fn has_wills_under_way(&self) -> bool {
        self.queue_stats(WILLS).is_some_and(|stats| stats.outbox > 0)
    }
}

impl Context {
    pub(super) fn discard_will(&mut self, will: Option<Will>) {
        self.log.add_garbage(will.map_or(0, |will| will.body.stored()));
    }
}
