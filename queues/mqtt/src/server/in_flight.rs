//! The deliveries that the client has not acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};

use queue_types::mqtt::{Connected, GATEWAY_PACKET_IDS, IN_FLIGHT_MAX, MqttCommand, Stage};
use queue_types::{EntryId, Settlement};

use super::lazy::Empty;
use super::{Connection, Host, Origin, Tag};
use crate::mutant::{Mutant, planted};
use crate::reason::require;
use crate::{Error, Packet, Reason};

const WRONG_ACK: &str = "the acknowledgement does not match the QoS or the state of the delivery";

#[derive(Debug)]
pub(super) struct Flight {
    /// `Queued` while a store has to answer before the next packet is sent.
    pub(super) stage: Stage,
    /// A retained message may be in no queue.
    pub(super) source: Option<(Origin, EntryId)>,
    /// Whether a resend would still take its QoS from the session's subscriptions.
    pub(super) follows_subscriptions: bool,
}

impl Flight {
    fn session_entry(&self) -> Option<EntryId> {
        self.source.filter(|(origin, _)| !origin.is_shared()).map(|(_, entry)| entry)
    }
}

/// The stage of a delivery that was just sent at QoS 1 or 2.
pub(super) const fn first_stage(qos: u8) -> Stage {
    if qos == 1 { Stage::AwaitsPuback } else { Stage::AwaitsPubrec }
}

#[derive(Debug, Default)]
pub(super) struct InFlight {
    flights: BTreeMap<u16, Flight>,
    /// The ids of an earlier connection whose messages the store will deliver again.
    reserved: BTreeSet<u16>,
}

impl Empty for InFlight {
    const EMPTY: &'static Self = &Self { flights: BTreeMap::new(), reserved: BTreeSet::new() };
}

impl InFlight {
    pub(super) fn insert(&mut self, id: u16, flight: Flight) {
        self.reserved.remove(&id);
        self.flights.insert(id, flight);
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Origin, EntryId)> {
        take(&mut self.flights).into_values().filter_map(|flight| flight.source)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.flights.is_empty() && self.reserved.is_empty()
    }
}

impl Connection {
    pub(super) fn resume_flights(&mut self, session: &Connected) {
        // Some clients acknowledge on a new connection what they got on the old one, so each starts at another id.
        self.last_id = ((session.claim.epoch & 0xFFFF) as u16).wrapping_mul(IN_FLIGHT_MAX + 1);
        self.in_flight.reserved.extend(&session.tracked);
    }

    /// An unused id for a message that is not in the session's queue.
    pub(super) fn next_id(&mut self) -> u16 {
        loop {
            let id = self.last_id.wrapping_add(1) | (GATEWAY_PACKET_IDS.start() - 1);
            self.last_id = id;
            if GATEWAY_PACKET_IDS.contains(&id)
                && !self.in_flight.flights.contains_key(&id)
                && !self.in_flight.reserved.contains(&id)
            {
                return id;
            }
        }
    }

    /// Whether the client's Receive Maximum allows another delivery at this QoS.
    pub(super) fn has_window(&self, qos: u8) -> bool {
        qos == 0 || self.in_flight.flights.len() < self.peer.window.into()
    }

    /// Handle the last acknowledgement of a delivery. An unknown id may be from an earlier connection.
    pub(super) fn finish_delivery(
        &mut self,
        host: &mut dyn Host,
        id: u16,
        expected: Stage,
    ) -> Result<(), Error> {
        let std::collections::btree_map::Entry::Occupied(flight) = self.in_flight.flights.entry(id) else {
            return Ok(());
        };
        require(flight.get().stage == expected, Reason::PROTOCOL_ERROR, WRONG_ACK)?;
        if let Some((origin, entry)) = flight.remove().source {
            host.settle(origin, entry, Settlement::Ack);
        }
        Ok(())
    }

    pub(super) fn receive_pubrec(&mut self, host: &mut dyn Host, id: u16) -> Result<(), Error> {
        let Some(flight) = self.in_flight.flights.get_mut(&id) else {
            // A resumed session may be about to resend this message. After a PUBREL, the client would take it as new.
            if !self.session.is_resumed {
                self.send_pubrel(id);
            }
            return Ok(());
        };
        match (flight.stage, flight.session_entry()) {
            (Stage::AwaitsPuback, _) => return Err(Reason::PROTOCOL_ERROR.because(WRONG_ACK)),
            (Stage::Queued, _) => {}
            (Stage::AwaitsPubrec, Some(entry)) if self.session.is_persistent => {
                (flight.stage, flight.follows_subscriptions) = (Stage::Queued, false);
                let command =
                    MqttCommand::Advance { claim: self.session.claim, entry, stage: Stage::AwaitsPubcomp };
                let waits = !planted(Mutant::PubrelBeforeCommit);
                self.session.send_home(host, command, waits.then_some(Tag::Advance(id)));
                if !waits {
                    self.send_pubrel(id);
                }
            }
            _ => self.send_pubrel(id),
        }
        Ok(())
    }

    pub(super) fn send_pubrel(&mut self, id: u16) {
        if let Some(flight) = self.in_flight.flights.get_mut(&id) {
            flight.stage = Stage::AwaitsPubcomp;
        }
        self.out.reply(&Packet::PubRel(id.into()));
    }

    /// Record the QoS of each delivery before the subscriptions change, so that a resend has the same.
    pub(super) fn record_stages(&mut self, host: &mut dyn Host) {
        if !self.session.is_persistent {
            return;
        }
        for flight in self.in_flight.flights.values_mut() {
            if let (Some(entry), true) =
                (flight.session_entry(), replace(&mut flight.follows_subscriptions, false))
            {
                let command = MqttCommand::Advance { claim: self.session.claim, entry, stage: flight.stage };
                self.session.send_home(host, command, None);
            }
        }
    }
}
