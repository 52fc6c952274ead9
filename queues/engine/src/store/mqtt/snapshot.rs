//! The part of MQTT in checkpoints and marks.

use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use queue_types::QueueId;

use crate::mutant::{Mutant, planted};
use crate::state::entry::Body;
use crate::state::mqtt::MqttChange;
use crate::store::context::Context;

/// What the running checkpoint saves next.
#[derive(Debug)]
pub(super) enum Cursor {
    Start,
    Sessions(QueueId),
    Retained(Bound<Arc<str>>),
}

impl Context {
    /// Save a slice of the state, and add its size to `bytes`. Returns whether all is saved; the next call then starts over.
    pub(in crate::store) fn save_mqtt(&mut self, bytes: &mut u64) -> bool {
        let limit = self.work + self.config.work_per_poll;
        while self.work < limit {
            let Some(change) = self.next_to_save() else { return true };
            // A checkpoint must not be the reason for the next one.
            let garbage = self.log.header.garbage;
            *bytes += self.log_mqtt(&change) as u64;
            self.log.header.garbage = garbage;
            self.end_step();
        }
        false
    }

    /// A store that MQTT has never used saves nothing, so brokers without MQTT can read its log.
    fn next_to_save(&mut self) -> Option<MqttChange> {
        let (state, cursor) = (&self.common.mqtt, &mut self.mqtt.snapshot);
        let after = match mem::replace(cursor, Cursor::Start) {
            Cursor::Start if state.epoch > 0 => {
                *cursor = Cursor::Sessions(QueueId(0));
                return Some(MqttChange::Counters { epoch: state.epoch, stores: state.stores });
            }
            Cursor::Start => Bound::Unbounded,
            Cursor::Sessions(from) => {
                if let Some((&id, session)) = state.sessions.range(from..).next() {
                    *cursor = Cursor::Sessions(QueueId(id.0 + 1));
                    return Some(MqttChange::Session(id, Some(session.clone())));
                }
                Bound::Unbounded
            }
            Cursor::Retained(after) => after,
        };
        let (topic, retained) = state.retained.range((after, Bound::Unbounded)).next()?;
        *cursor = Cursor::Retained(Bound::Excluded(Arc::clone(topic)));
        Some(MqttChange::Retained(Arc::clone(topic), Some(*retained)))
    }

    /// The records that wills and retained messages need.
    pub(in crate::store) fn mqtt_bodies(&self) -> impl Iterator<Item = Body> {
        let state = &self.common.mqtt;
        let wills =
            state.sessions.values().filter_map(|it| it.will).filter(|_| !planted(Mutant::WillsNotMarked));
        let retained = state.retained.values().filter(|_| !planted(Mutant::RetainedNotMarked));
        wills.map(|it| it.body).chain(retained.map(|it| it.body))
    }
}
