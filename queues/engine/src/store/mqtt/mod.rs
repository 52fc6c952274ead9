//! The leader's decisions about MQTT sessions and retained messages. `docs/internals/mqtt.md` describes them.

mod background;
mod backlogs;
mod filter;
mod in_flight;
mod listing;
mod queues;
mod retained;
mod sessions;
mod snapshot;
mod wills;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, ready};

use queue_types::mqtt::{MqttCommand, MqttOutcome, Page};
use queue_types::{Catalog, PipeId, QueueId};

use super::Store;
use super::commands::Reply;
use super::context::Context;
use super::enqueue::Arrival;
use crate::Config;
use crate::clock::Stamp;
use crate::state::Effect;
use crate::state::mqtt::MqttChange;

/// Encoding or comparing this many bytes counts as one unit of work.
const BYTES_PER_WORK: usize = 64;
/// A session's id has 44 bits for its epoch. A wrong clock takes at most half of them.
const FIRST_EPOCH_MAX: i64 = 1 << 43;

/// The size of a store's MQTT state, and its counters since its leader was elected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MqttStats {
    /// Sessions that have this home store.
    pub sessions: u64,
    /// Those that have a connection.
    pub connected: u64,
    /// Retained messages.
    pub retained: u64,
    /// The memory that is charged for sessions and retained messages.
    pub memory_bytes: u64,
    /// Wills that were published.
    pub wills: u64,
    /// Sessions whose client did not return in time.
    pub expired_sessions: u64,
    /// Messages that were over a session's backlog limit, or that the store routed and had no memory to retain.
    pub dropped: u64,
}

/// What only the leader knows about MQTT.
#[derive(Debug)]
pub(super) struct MqttLeader {
    /// The time of its election. It is above the epochs and session ids that the log may have lost, and that the topology still has.
    first_epoch: u64,
    session_memory_max: usize,
    retained_memory_max: usize,
    backlog_messages: u64,
    backlog_bytes: u64,
    definitions: queues::Definitions,
    /// The sessions that are being taken over, and when their connection's time to close runs out.
    evictions: BTreeMap<QueueId, u64>,
    recent_wills: wills::RecentWills,
    scans: background::Scans,
    snapshot: snapshot::Cursor,
    counters: MqttStats,
}

impl MqttLeader {
    pub(super) fn new(config: &Config, now: Stamp) -> Self {
        Self {
            first_epoch: now.wall_ms.clamp(0, FIRST_EPOCH_MAX).cast_unsigned(),
            session_memory_max: config.memory_bytes,
            retained_memory_max: config.memory_bytes,
            backlog_messages: 1_000_000,
            backlog_bytes: 1 << 30,
            definitions: queues::Definitions::new(),
            evictions: BTreeMap::new(),
            recent_wills: wills::RecentWills::new(now.time),
            scans: background::Scans::default(),
            snapshot: snapshot::Cursor::Start,
            counters: MqttStats::default(),
        }
    }
}

impl Store {
    /// Limit the messages, and their payload bytes, that wait for one MQTT session. Further ones are dropped.
    pub const fn set_session_backlog(&mut self, messages: u64, bytes: u64) {
        (self.cx.mqtt.backlog_messages, self.cx.mqtt.backlog_bytes) = (messages, bytes);
    }

    /// Limit the bytes of memory for MQTT sessions, and for the topics of retained messages.
    pub const fn set_mqtt_memory(&mut self, sessions: usize, retained: usize) {
        (self.cx.mqtt.session_memory_max, self.cx.mqtt.retained_memory_max) = (sessions, retained);
    }

    /// The size of the MQTT state.
    #[must_use]
    pub fn mqtt_stats(&self) -> MqttStats {
        let state = &self.cx.common.mqtt;
        MqttStats {
            sessions: state.sessions.len() as u64,
            connected: state.indexes.online,
            retained: state.retained.len() as u64,
            memory_bytes: (state.indexes.session_memory + state.indexes.retained_memory) as u64,
            ..self.cx.mqtt.counters
        }
    }

    pub(super) fn execute_mqtt(
        &mut self,
        pipe: PipeId,
        command: &MqttCommand,
        catalog: &dyn Catalog,
    ) -> Poll<Reply> {
        let result = match *command {
            MqttCommand::Connect(ref connect) => {
                let outcome = match self.connect(pipe, connect, catalog) {
                    Ok(connected) => MqttOutcome::Connected(Box::new(connected)),
                    Err(refusal) => refusal,
                };
                return Poll::Ready(outcome.into());
            }
            MqttCommand::Disconnect { claim, sends_will, expiry_s, .. } => self
                .cx
                .check_claim(claim)
                .map(|_| self.disconnect(claim.session, sends_will, expiry_s, catalog)),
            MqttCommand::Receive { claim, packet_id, ref message, delay_ms } => {
                self.receive_once(claim, packet_id, message, delay_ms, catalog)
            }
            MqttCommand::Release { claim, packet_id } => self.cx.release_packet_id(claim, packet_id),
            MqttCommand::Advance { claim, entry, stage } => self.advance_entry(claim, entry, stage, catalog),
            MqttCommand::Track(ref track) => self.track(track, catalog),
            MqttCommand::Retain(ref message) => {
                self.cx.retain(&mut Arrival { message, body: None, is_transfer: false })
            }
            MqttCommand::EndSession { ref client_id } => self.end_for_operator(client_id, catalog),
            MqttCommand::ReadRetained { ref filter, ref from } => {
                return listed(MqttOutcome::Retained, ready!(self.cx.read_retained(filter, from)), from);
            }
            MqttCommand::ListRetained { ref filter, ref from } => {
                return listed(MqttOutcome::Topics, self.cx.list_retained(filter, from), from);
            }
            MqttCommand::ListSessions { ref from } => {
                return listed(MqttOutcome::Sessions, self.list_sessions(from), from);
            }
        };
        Poll::Ready(result.map_or_else(Reply::from, |()| Reply::Done))
    }
}

/// A page is not logged. A gateway that misses it gets an empty one, which makes it ask again.
fn listed<T>(outcome: fn(Box<Page<T>>) -> MqttOutcome, page: Page<T>, from: &Arc<str>) -> Poll<Reply> {
    let empty = Page { items: Vec::new(), next: Some(Arc::clone(from)) };
    Poll::Ready(Reply::Page { full: outcome(Box::new(page)).into(), empty: outcome(Box::new(empty)).into() })
}

impl From<MqttOutcome> for Reply {
    fn from(outcome: MqttOutcome) -> Self {
        queue_types::Outcome::from(outcome).into()
    }
}

impl Context {
    /// Returns the encoded size of the change.
    fn log_mqtt(&mut self, change: &MqttChange) -> usize {
        let before = self.log.open_bytes();
        self.log.add_effect(&Effect::Mqtt(Cow::Borrowed(change)));
        let bytes = self.log.open_bytes() - before;
        self.work += 1 + bytes / BYTES_PER_WORK;
        bytes
    }

    fn change_mqtt(&mut self, change: MqttChange) {
        self.log_mqtt(&change);
        self.common.mqtt.apply(change);
    }
}
