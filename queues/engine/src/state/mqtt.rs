//! The MQTT sessions and retained messages of a store.
//!
//! Most changes replace a whole session or retained message, so a checkpoint consists of the same changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use queue_types::QueueId;
use serde::{Deserialize, Serialize};

use super::consumers::ConsumerKey;
use super::entry::{Body, Expiry};
use crate::clock::NEVER;

/// The memory for the indexes and string headers of a session or a retained message.
const INDEX_BYTES: usize = 160;
/// This much of a session's queue is not charged as queue state: it cannot be paged, so idle sessions would block publishers.
/// A persistent session is charged for it instead, and transient ones are bounded by the limit on connections.
pub(crate) const QUEUE_RESERVE_BYTES: usize = 960;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum MqttChange {
    /// The highest epoch so far, and the number of stores that share the retained messages.
    Counters {
        epoch: u64,
        stores: u16,
    },
    /// Add, replace or remove a session.
    Session(QueueId, Option<Box<MqttSession>>),
    /// An inbound packet id awaits PUBREL.
    Received(QueueId, u16),
    Released(QueueId, u16),
    /// Add, replace or remove the retained message of a topic.
    Retained(Arc<str>, Option<Retained>),
}

/// The connection that has a session.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) key: ConsumerKey,
    pub(crate) epoch: u64,
    pub(crate) prefetch: u16,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Presence {
    Online(Owner),
    Offline { since: u64 },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Will {
    pub(crate) body: Body,
    pub(crate) delay_s: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MqttSession {
    pub(crate) client_id: Arc<str>,
    pub(crate) user: Arc<str>,
    /// Whether its queue is in this store.
    pub(crate) is_persistent: bool,
    pub(crate) expiry_s: u32,
    pub(crate) presence: Presence,
    pub(crate) will: Option<Will>,
    /// The inbound packet ids that await PUBREL, ascending.
    pub(crate) received: Vec<u16>,
}

impl MqttSession {
    pub(crate) const fn owner(&self) -> Option<Owner> {
        if let Presence::Online(owner) = self.presence { Some(owner) } else { None }
    }

    /// When it will have been offline for this long.
    pub(crate) fn offline_for(&self, seconds: u32) -> u64 {
        match (self.presence, seconds) {
            (Presence::Online(_), _) | (_, u32::MAX) => NEVER,
            (Presence::Offline { since }, 0) => since,
            // `since` is rounded down, so the extra millisecond keeps the result from being early.
            (Presence::Offline { since }, _) => since.saturating_add(u64::from(seconds) * 1000 + 1),
        }
    }

    pub(crate) fn expires_at(&self) -> u64 {
        self.offline_for(self.expiry_s)
    }

    /// When it expires or its will is due, whichever is first.
    pub(crate) fn deadline(&self) -> u64 {
        self.offline_for(self.will.map_or(u32::MAX, |will| will.delay_s).min(self.expiry_s))
    }

    pub(crate) fn memory(&self) -> usize {
        let reserve = if self.is_persistent { QUEUE_RESERVE_BYTES } else { 0 };
        let lists = self.client_id.len() + self.user.len() + self.received.len() * 2 * size_of::<u16>();
        size_of::<Self>() + INDEX_BYTES + reserve + lists
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Retained {
    pub(crate) body: Body,
    pub(crate) payload_bytes: u32,
    pub(crate) qos: u8,
    pub(crate) expiry: Expiry,
}

/// What follows from the sessions and retained messages.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    pub(crate) by_client: BTreeMap<Arc<str>, QueueId>,
    pub(crate) deadlines: BTreeSet<(u64, QueueId)>,
    pub(crate) expiries: BTreeSet<(u64, Arc<str>)>,
    pub(crate) online: u64,
    pub(crate) session_memory: usize,
    pub(crate) retained_memory: usize,
    pub(crate) wills: u64,
    /// The bytes that wills and retained messages take in the log.
    pub(crate) will_bytes: u64,
    pub(crate) retained_bytes: u64,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Mqtt {
    pub(crate) epoch: u64,
    /// It is 0 until the first client connects to this store.
    pub(crate) stores: u16,
    pub(crate) sessions: BTreeMap<QueueId, Box<MqttSession>>,
    pub(crate) retained: BTreeMap<Arc<str>, Retained>,
    #[serde(skip)]
    pub(crate) indexes: Indexes,
}

impl Mqtt {
    /// Every change fits. One to a missing session is skipped, because a checkpoint that is being restored has yet to bring the session.
    pub(crate) fn apply(&mut self, change: MqttChange) {
        match change {
            MqttChange::Counters { epoch, stores } => (self.epoch, self.stores) = (epoch, stores),
            MqttChange::Session(id, session) => self.replace_session(id, session),
            MqttChange::Received(id, packet_id) => self.set_received(id, packet_id, true),
            MqttChange::Released(id, packet_id) => self.set_received(id, packet_id, false),
            MqttChange::Retained(topic, retained) => self.replace_retained(topic, retained),
        }
    }

    fn replace_session(&mut self, id: QueueId, new: Option<Box<MqttSession>>) {
        let indexes = &mut self.indexes;
        if let Some(old) = self.sessions.remove(&id) {
            indexes.by_client.remove(&old.client_id);
            indexes.deadlines.remove(&(old.deadline(), id));
            indexes.online -= u64::from(old.owner().is_some());
            indexes.session_memory -= old.memory();
            indexes.wills -= u64::from(old.will.is_some());
            indexes.will_bytes -= old.will.map_or(0, |will| will.body.stored());
        }
        if let Some(new) = new {
            indexes.by_client.insert(Arc::clone(&new.client_id), id);
            indexes.deadlines.extend((new.deadline() != NEVER).then(|| (new.deadline(), id)));
            indexes.online += u64::from(new.owner().is_some());
            indexes.session_memory += new.memory();
            indexes.wills += u64::from(new.will.is_some());
            indexes.will_bytes += new.will.map_or(0, |will| will.body.stored());
            self.sessions.insert(id, new);
        }
    }

    fn set_received(&mut self, id: QueueId, packet_id: u16, is_set: bool) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        self.indexes.session_memory -= session.memory();
        let ids = &mut session.received;
        match ids.binary_search(&packet_id) {
            Err(index) if is_set => ids.insert(index, packet_id),
            Ok(index) if !is_set => drop(ids.remove(index)),
            _ => {}
        }
        if ids.capacity() > 4 * (ids.len() + 16) {
            ids.shrink_to(2 * ids.len());
        }
        self.indexes.session_memory += session.memory();
    }

    fn replace_retained(&mut self, topic: Arc<str>, new: Option<Retained>) {
        let (indexes, memory) = (&mut self.indexes, INDEX_BYTES + topic.len());
        if let Some((topic, old)) = self.retained.remove_entry(&topic) {
            indexes.expiries.remove(&(old.expiry.get(), topic));
            indexes.retained_memory -= memory;
            indexes.retained_bytes -= old.body.stored();
        }
        if let Some(new) = new {
            if new.expiry.get() != NEVER {
                indexes.expiries.insert((new.expiry.get(), Arc::clone(&topic)));
            }
            indexes.retained_memory += memory;
            indexes.retained_bytes += new.body.stored();
            self.retained.insert(topic, new);
        }
    }

    pub(crate) fn owner(&self, session: QueueId) -> Option<Owner> {
        self.sessions.get(&session)?.owner()
    }

    /// The next time at which a will is due, or a session or a retained message expires.
    pub(crate) fn next_deadline(&self) -> u64 {
        let Indexes { deadlines, expiries, .. } = &self.indexes;
        deadlines.first().map_or(NEVER, |it| it.0).min(expiries.first().map_or(NEVER, |it| it.0))
    }
}
