//! Describes sessions and retained messages for operators.

use std::ops::Bound;
use std::sync::Arc;

use queue_types::mqtt::{Page, RetainedInfo, SessionInfo};
use queue_types::{QueueId, Sender};

use super::BYTES_PER_WORK;
use crate::clock::NEVER;
use crate::store::Store;
use crate::store::context::Context;

impl Store {
    pub(super) fn list_sessions(&mut self, from: &str) -> Page<SessionInfo> {
        let (mut items, limit) = (Vec::new(), self.cx.work + self.cx.config.work_per_queue());
        let by_client = &self.cx.common.mqtt.indexes.by_client;
        for (client_id, &id) in by_client.range::<str, _>((Bound::Included(from), Bound::Unbounded)) {
            if self.cx.work >= limit {
                return Page { items, next: Some(Arc::clone(client_id)) };
            }
            let info = self.describe_session(id);
            self.cx.work += 1 + (info.client_id.len() + info.user.len()) / BYTES_PER_WORK;
            items.push(info);
        }
        Page { items, next: None }
    }

    fn describe_session(&self, id: QueueId) -> SessionInfo {
        let (session, stats) = (&self.cx.common.mqtt.sessions[&id], self.queue_stats(id).unwrap_or_default());
        let pipe = session.owner().and_then(|owner| self.cx.common.pipes.open.get(&owner.key.0));
        SessionInfo {
            id,
            client_id: Arc::clone(&session.client_id),
            user: Arc::clone(&session.user),
            node: pipe
                .and_then(|pipe| if let Sender::Gateway(it) = pipe.sender { Some(it.node) } else { None }),
            is_persistent: session.is_persistent,
            expires_in_ms: self.cx.time_until(session.expires_at()),
            has_will: session.will.is_some(),
            queued: stats.ready,
            in_flight: stats.unacked,
            dropped: stats.dropped,
        }
    }
}

impl Context {
    pub(super) fn list_retained(&mut self, filter: &str, from: &str) -> Page<RetainedInfo> {
        let Page { items, next } = self.find_retained(filter, from, u64::MAX);
        let items = items.into_iter().map(|(topic, it)| RetainedInfo {
            topic,
            qos: it.qos,
            payload_bytes: it.payload_bytes,
            expires_in_ms: self.time_until(it.expiry.get()),
        });
        Page { items: items.collect(), next }
    }

    fn time_until(&self, time: u64) -> Option<u64> {
        (time != NEVER).then(|| time.saturating_sub(self.now.time))
    }
}
