//! The life of a session: connect, takeover, disconnect and expiry.

use std::sync::Arc;

use queue_types::mqtt::{Claim, Connect, Connected, IN_FLIGHT_MAX, MqttOutcome, session_id};
use queue_types::{Catalog, FromStore, PipeId, QueueId, StoreId};

use crate::loss_mutant;
use crate::mutant::{Mutant, planted};
use crate::state::mqtt::{MqttChange, MqttSession, Owner, Presence, Will};
use crate::store::Store;
use crate::store::context::{Context, Held};

/// How long a takeover waits for the acknowledgements and the DISCONNECT of the previous connection.
const EVICTION_MS: u64 = 500;
/// The largest will that may be written into the reserve of a full disk.
const RESERVE_WILL_BYTES: usize = 4 << 10;
/// Transient sessions may exceed the memory for sessions by this fraction, so that abandoned persistent ones do not lock them out.
const TRANSIENT_SHARE: usize = 8;

impl Store {
    pub(super) fn connect(
        &mut self,
        pipe: PipeId,
        connect: &Connect,
        catalog: &dyn Catalog,
    ) -> Result<Connected, MqttOutcome> {
        let StoreId::Shared(home) = self.cx.config.id else { return Err(MqttOutcome::Stale) };
        let will_bytes = connect.will.as_ref().map_or(0, |(message, _)| message.as_bytes().len());
        if will_bytes > RESERVE_WILL_BYTES && self.cx.is_disk_full() {
            return Err(MqttOutcome::Full);
        }
        self.vacate(connect, catalog)?;
        if self.awaits_will(&connect.client_id) {
            return Err(MqttOutcome::Retry);
        }
        let epoch = self.cx.next_epoch();
        let cx = &self.cx;
        let resumed = cx.find_session(&connect.client_id);
        let prefetch = connect.prefetch.clamp(1, IN_FLIGHT_MAX);
        let mut session = Box::new(MqttSession {
            client_id: Arc::clone(&connect.client_id),
            user: Arc::clone(&connect.user),
            is_persistent: resumed.is_some() || connect.expiry_s > 0,
            expiry_s: connect.expiry_s,
            presence: Presence::Online(Owner { key: (pipe, connect.consumer), epoch, prefetch }),
            will: None,
            received: Vec::new(),
        });
        if let Some(id) = resumed {
            let old = &cx.common.mqtt.sessions[&id];
            if !planted(Mutant::ForgetsPacketIds) {
                session.received.clone_from(&old.received);
            }
            self.cx.discard_will(old.will);
        } else if !cx.has_memory_for(&session) {
            return Err(MqttOutcome::Full);
        }
        if let Some((ref message, delay_s)) = connect.will {
            let delay_s = if planted(Mutant::IgnoresWillDelay) { 0 } else { delay_s };
            session.will = Some(Will { body: self.cx.log.add_cold_body(message), delay_s });
        }

        let id = resumed.unwrap_or(session_id(home, epoch));
        let mut connected = Connected {
            claim: Claim { session: id, epoch },
            consumer: connect.consumer,
            is_present: resumed.is_some(),
            is_persistent: session.is_persistent,
            received: session.received.clone(),
            tracked: Vec::new(),
        };
        self.cx.change_mqtt(MqttChange::Counters { epoch, stores: connect.stores });
        self.cx.change_mqtt(MqttChange::Session(id, Some(session)));
        if let Some(mut visit) = self.visit(id, catalog) {
            visit.attach_owner();
            visit.continue_later();
            connected.tracked = visit.tracked_ids();
        }
        Ok(connected)
    }

    /// Make way for a connection. Afterwards its client has no session, or one that is offline and may be resumed.
    fn vacate(&mut self, connect: &Connect, catalog: &dyn Catalog) -> Result<(), MqttOutcome> {
        let Some(id) = self.cx.find_session(&connect.client_id) else { return Ok(()) };
        self.catch_up(id, catalog);
        let Some(session) = self.cx.common.mqtt.sessions.get(&id) else { return Ok(()) };
        if session.user != connect.user {
            return Err(MqttOutcome::OtherUser);
        }
        if self.cx.cancel_owner(id) {
            let now = self.cx.now.time;
            if *self.cx.mqtt.evictions.entry(id).or_insert(now + EVICTION_MS) > now {
                return Err(MqttOutcome::Retry);
            }
            self.disconnect(id, true, None, catalog);
        }
        if connect.clean_start && !planted(Mutant::CleanStartResumes) {
            self.end_session(id, catalog);
        }
        Ok(())
    }

    /// End the connection of a session, if it has one.
    pub(super) fn disconnect(
        &mut self,
        id: QueueId,
        sends_will: bool,
        expiry_s: Option<u32>,
        catalog: &dyn Catalog,
    ) {
        let Some(owner) = self.cx.common.mqtt.owner(id) else { return };
        let mut session = self.cx.common.mqtt.sessions[&id].clone();
        session.presence = Presence::Offline { since: self.cx.now.time };
        session.expiry_s = expiry_s.filter(|_| session.is_persistent).unwrap_or(session.expiry_s);
        self.cx.discard_will(session.will.take_if(|_| !sends_will));
        self.cx.change_mqtt(MqttChange::Session(id, Some(session)));
        self.cx.mqtt.evictions.remove(&id);
        if let Some(mut visit) = self.visit(id, catalog) {
            visit.detach_owner(owner);
        }
        self.catch_up(id, catalog);
    }

    /// Act on the loss of a session's gateway, its expiry, or the end of its will's delay.
    pub(super) fn catch_up(&mut self, id: QueueId, catalog: &dyn Catalog) {
        let Some(session) = self.cx.common.mqtt.sessions.get(&id) else { return };
        if session.owner().is_some_and(|owner| !self.cx.common.pipes.open.contains_key(&owner.key.0)) {
            self.disconnect(id, !planted(Mutant::NoWillForLostGateway), None, catalog);
        } else if session.expires_at() <= self.cx.now.time {
            self.cx.mqtt.counters.expired_sessions += u64::from(session.expiry_s > 0);
            self.end_session(id, catalog);
        } else if session.deadline() <= self.cx.now.time {
            let session = Box::new(MqttSession { will: None, ..MqttSession::clone(session) });
            self.publish_will(id, catalog);
            self.cx.change_mqtt(MqttChange::Session(id, Some(session)));
        }
    }

    /// Remove an offline session and its queue. A delayed will is published now.
    fn end_session(&mut self, id: QueueId, catalog: &dyn Catalog) {
        let Some(is_persistent) = self.cx.common.mqtt.sessions.get(&id).map(|it| it.is_persistent) else {
            return;
        };
        self.publish_will(id, catalog);
        if let Some(mut visit) = self.visit(id, catalog) {
            visit.close();
            self.drop_queue(id);
        }
        self.cx.change_mqtt(MqttChange::Session(id, None));
        if is_persistent {
            self.cx.report_ended(id);
        }
    }

    pub(super) fn end_for_operator(
        &mut self,
        client_id: &str,
        catalog: &dyn Catalog,
    ) -> Result<(), MqttOutcome> {
        let id = self.cx.find_session(client_id).ok_or(MqttOutcome::Stale)?;
        self.cx.cancel_owner(id);
        self.disconnect(id, true, None, catalog);
        self.end_session(id, catalog);
        Ok(())
    }
}

impl Context {
    fn next_epoch(&mut self) -> u64 {
        let next = self.common.mqtt.epoch + 1;
        if next >= self.mqtt.first_epoch || loss_mutant::planted(loss_mutant::Mutant::ReusesSessionIds) {
            return next;
        }
        // The subscriptions of lost sessions now count as those of ended ones.
        self.mqtt.scans.swept_table = None;
        self.mqtt.first_epoch
    }

    /// Forget all inbound packet ids, because their PUBREL may be lost. A new message with such an id would count as a repeat.
    pub(in crate::store) fn release_all_packet_ids(&mut self) {
        if loss_mutant::planted(loss_mutant::Mutant::KeepsLostPacketIds) {
            return;
        }
        let receiving = self.common.mqtt.sessions.iter().filter(|(_, it)| !it.received.is_empty());
        for (id, mut session) in receiving.map(|(id, it)| (*id, it.clone())).collect::<Vec<_>>() {
            session.received = Vec::new();
            self.change_mqtt(MqttChange::Session(id, Some(session)));
        }
    }

    fn has_memory_for(&self, session: &MqttSession) -> bool {
        let limit = self.mqtt.session_memory_max;
        let extra = if session.is_persistent { 0 } else { limit / TRANSIENT_SHARE };
        self.common.mqtt.indexes.session_memory + session.memory() <= limit.saturating_add(extra)
    }

    fn find_session(&self, client_id: &str) -> Option<QueueId> {
        self.common.mqtt.indexes.by_client.get(client_id).copied()
    }

    /// The connection that made the claim, if it still has its session.
    pub(super) fn check_claim(&self, claim: Claim) -> Result<Owner, MqttOutcome> {
        let is_current =
            |owner: &Owner| owner.epoch == claim.epoch || planted(Mutant::AcceptsOldSessionEpoch);
        self.common.mqtt.owner(claim.session).filter(is_current).ok_or(MqttOutcome::Stale)
    }

    /// Tell a session's gateway to close the connection. Returns whether there is one.
    fn cancel_owner(&mut self, id: QueueId) -> bool {
        let Some(Owner { key: (pipe, consumer), .. }) = self.common.mqtt.owner(id) else { return false };
        if let Some(pipe) = self.common.pipes.open.get_mut(&pipe) {
            pipe.session.send(FromStore::Cancelled { consumer });
        }
        true
    }

    /// Ask for the removal of a session's subscriptions, and check later that they are gone.
    pub(super) fn report_ended(&mut self, id: QueueId) {
        self.hold(Held::EndedSession(id));
        self.mqtt.scans.swept_table = None;
    }
}
