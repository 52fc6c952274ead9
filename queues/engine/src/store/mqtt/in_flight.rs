//! The handshakes of a persistent session that must survive its connection.

use queue_types::mqtt::{
    Claim, DELAYED, GATEWAY_PACKET_IDS, IN_FLIGHT_MAX, MqttOutcome, RECEIVED, Stage, Track, packet_id,
    tracked_entry,
};
use queue_types::{Catalog, EntryId, FromStore, Message, PipeId};

use crate::mutant::{Mutant, planted};
use crate::state::entry::{Body, Entry, FifoId};
use crate::state::mqtt::MqttChange;
use crate::state::queue::Change;
use crate::store::Store;
use crate::store::context::{Context, Held, Pressure};
use crate::store::enqueue::Arrival;
use crate::store::visit::Visit;

/// The FIFO to which tracked entries return.
pub(super) const TRACKED: FifoId = FifoId::of(tracked_entry(0).0);

impl Store {
    /// Record the packet id and take the message in one step, so that a repeated PUBLISH finds either both or neither.
    pub(super) fn receive_once(
        &mut self,
        claim: Claim,
        packet_id: u16,
        message: &Message,
        delay_ms: u64,
        catalog: &dyn Catalog,
    ) -> Result<(), MqttOutcome> {
        let owner = self.cx.check_claim(claim)?;
        let state = &self.cx.common.mqtt;
        let received = &state.sessions[&claim.session].received;
        if received.binary_search(&packet_id).is_ok() {
            return Ok(());
        }
        if received.len() >= IN_FLIGHT_MAX.into()
            && state.indexes.session_memory > self.cx.mqtt.session_memory_max
        {
            return Err(MqttOutcome::Full);
        }
        self.cx.change_mqtt(MqttChange::Received(claim.session, packet_id));
        let queue = if delay_ms > 0 { DELAYED } else { RECEIVED };
        let mut arrival = Arrival { message, body: None, is_transfer: false };
        self.publish(&[queue], &mut arrival, delay_ms, catalog, &mut Vec::new());
        self.cx.answer_early_if(Mutant::PubrecBeforeCommit, owner.key.0);
        Ok(())
    }

    pub(super) fn advance_entry(
        &mut self,
        claim: Claim,
        entry: EntryId,
        stage: Stage,
        catalog: &dyn Catalog,
    ) -> Result<(), MqttOutcome> {
        let owner = self.cx.check_claim(claim)?;
        if let Some(mut visit) = self.visit(claim.session, catalog)
            && visit.queue.open.get(&entry.0).is_some_and(|open| open.entry.failures < stage as u32)
            && !planted(Mutant::ForgetsPubrec)
        {
            visit.change(&Change::Stage(entry.0, stage));
        }
        self.cx.answer_early_if(Mutant::PubrelBeforeCommit, owner.key.0);
        Ok(())
    }

    pub(super) fn track(&mut self, track: &Track, catalog: &dyn Catalog) -> Result<(), MqttOutcome> {
        let owner = self.cx.check_claim(track.claim)?;
        let mut visit = self.use_queue(track.claim.session, catalog).ok_or(MqttOutcome::Full)?;
        let id = tracked_entry(track.packet_id).0;
        let queue = &visit.queue;
        let is_free = GATEWAY_PACKET_IDS.contains(&track.packet_id)
            && !queue.open.contains_key(&id)
            && !queue.fifo(TRACKED).is_some_and(|fifo| fifo.returned.contains_key(&id));
        let in_flight = queue.open.len() as u64 + queue.length(TRACKED);
        // The command needs no credit, so the limits that withhold credit are checked here.
        let has_space = !visit.cx.is_disk_full() && visit.cx.pressure < Pressure::Full;
        if !is_free || !has_space || in_flight >= 2 * u64::from(IN_FLIGHT_MAX) {
            return Err(MqttOutcome::Full);
        }
        let Body { offset, bytes } = visit.cx.log.add_body(&track.message);
        let entry = Entry { id, offset, bytes, failures: track.stage as u32, ..Entry::default() };
        visit.change(&Change::Return(entry));
        visit.change(&Change::Take(entry, owner.key.0, None));
        Ok(())
    }
}

impl Visit<'_> {
    /// The packet ids of the tracked entries that wait to be delivered again.
    pub(super) fn tracked_ids(&self) -> Vec<u16> {
        let entries = self.queue.fifo(TRACKED).into_iter().flat_map(|fifo| fifo.returned.keys());
        entries.map(|&id| packet_id(EntryId(id))).collect()
    }
}

impl Context {
    pub(super) fn release_packet_id(&mut self, claim: Claim, packet_id: u16) -> Result<(), MqttOutcome> {
        self.check_claim(claim)?;
        self.change_mqtt(MqttChange::Released(claim.session, packet_id));
        Ok(())
    }

    /// With this bug planted, answer the current command before its commit, unless that would skip other answers.
    fn answer_early_if(&mut self, bug: Mutant, pipe: PipeId) {
        if planted(bug)
            && let Some(pipe) = self.common.pipes.open.get(&pipe)
            && pipe.session.seen == pipe.session.applied
        {
            let answer = FromStore::Answered { through: pipe.session.applied + 1, outcomes: Vec::new() };
            self.held.push_front((0, Held::Events(pipe.sender, vec![answer])));
        }
    }
}
