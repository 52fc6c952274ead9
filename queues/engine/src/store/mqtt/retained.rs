//! Retained messages. Their topics are in memory, and their bodies in the log.

use std::ops::Bound;
use std::sync::Arc;
use std::task::Poll;

use queue_types::Message;
use queue_types::mqtt::{MqttOutcome, Page};

use super::BYTES_PER_WORK;
use super::filter::{Verdict, compare};
use crate::clock::NEVER;
use crate::state::entry::Expiry;
use crate::state::mqtt::{MqttChange, Retained};
use crate::store::context::Context;
use crate::store::enqueue::Arrival;

/// A page of messages ends with the one that reaches this size.
const PAGE_BYTES: u64 = 64 << 10;

impl Context {
    /// Replacing and removing always succeed. Only a new topic needs memory.
    pub(super) fn retain(&mut self, arrival: &mut Arrival<'_>) -> Result<(), MqttOutcome> {
        let Some((envelope, payload)) = arrival.message.mqtt() else { return Ok(()) };
        let (state, name) = (&self.common.mqtt, String::from_utf8_lossy(envelope.topic));
        let topic = match state.retained.get_key_value(&*name) {
            Some((topic, _)) => Arc::clone(topic),
            None if payload.is_empty() => return Ok(()),
            None if state.indexes.retained_memory >= self.mqtt.retained_memory_max => {
                return Err(MqttOutcome::Full);
            }
            None => name.into(),
        };
        let retained = (!payload.is_empty()).then(|| Retained {
            body: arrival.write(&mut self.log),
            payload_bytes: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            qos: envelope.qos,
            expiry: Expiry::new(envelope.ttl_ms.unwrap_or(NEVER).saturating_add(self.now.time)),
        });
        self.replace_retained(topic, retained);
        Ok(())
    }

    pub(super) fn replace_retained(&mut self, topic: Arc<str>, new: Option<Retained>) {
        self.log.add_garbage(self.common.mqtt.retained.get(&topic).map_or(0, |old| old.body.stored()));
        self.change_mqtt(MqttChange::Retained(topic, new));
    }

    /// The next matches, as far as a bounded amount of work finds them, and until their messages reach `bytes_max`.
    pub(super) fn find_retained(
        &mut self,
        filter: &str,
        from: &str,
        bytes_max: u64,
    ) -> Page<(Arc<str>, Retained)> {
        let (all, limit) = (&self.common.mqtt.retained, self.work + self.config.work_per_queue());
        let (mut items, mut bytes, mut next) = (Vec::new(), 0, from.to_owned());
        while let Some((topic, retained)) =
            all.range::<str, _>((Bound::Included(&*next), Bound::Unbounded)).next()
        {
            if self.work >= limit || bytes >= bytes_max {
                return Page { items, next: Some(Arc::clone(topic)) };
            }
            self.work += 1 + (topic.len() + filter.len()) / BYTES_PER_WORK;
            match compare(filter, topic, &mut next) {
                Verdict::Match if retained.expiry.get() > self.now.time => {
                    bytes += retained.body.stored();
                    items.push((Arc::clone(topic), *retained));
                }
                Verdict::Match | Verdict::Miss => {}
                Verdict::End => break,
            }
        }
        Page { items, next: None }
    }

    /// Pending while the first message is read. An unreadable one is skipped, or it would hold up the pipe's other clients.
    pub(super) fn read_retained(&mut self, filter: &str, from: &str) -> Poll<Page<Message>> {
        let mut found = self.find_retained(filter, from, PAGE_BYTES);
        found.items.retain(|(_, it)| !self.log.cache.is_unreadable(it.body.offset));
        let bodies = found.items.iter().map(|(_, it)| it.body);
        let items: Vec<_> = bodies.clone().map_while(|body| self.log.message(body, None)).collect();
        let Some((missing, _)) = found.items.get(items.len()) else {
            return Poll::Ready(Page { items, next: found.next });
        };
        // Reads of ascending offsets can be merged.
        let mut wanted: Vec<_> = bodies.skip(items.len()).collect();
        wanted.sort_unstable_by_key(|body| body.offset);
        self.log.cache.read_ahead(wanted.into_iter());
        if items.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(Page { items, next: Some(Arc::clone(missing)) })
        }
    }
}
