//! Sends messages to the client, as its Receive Maximum and its socket allow.

use std::collections::VecDeque;
use std::mem::take;

use queue_types::mqtt::{GATEWAY_PACKET_IDS, Stage, packet_id};
use queue_types::{Delivery, EntryId, Message, Settlement};

use super::in_flight::{Flight, first_stage};
use super::lazy::Empty;
use super::output::Outgoing;
use super::{Connection, Grant, Host, Origin, Pending, Phase, Report};
use crate::Reason;
use crate::mutant::{Mutant, planted};

/// Deliveries are added to a send until it has this size.
const SEND_BYTES: usize = 256 << 10;

/// Deliveries from queues that are not in the output yet, with their deadlines. The consumers' windows bound them.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    queue: VecDeque<(Origin, Delivery, u64)>,
    pub(super) bytes: usize,
}

impl Empty for Waiting {
    const EMPTY: &'static Self = &Self { queue: VecDeque::new(), bytes: 0 };
}

impl Waiting {
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Origin, EntryId)> {
        take(self).queue.into_iter().map(|(origin, delivery, _)| (origin, delivery.entry))
    }
}

impl Connection {
    /// Stop or resume adding messages to the output.
    pub const fn pause_deliveries(&mut self, is_paused: bool) {
        self.is_delivery_paused = is_paused;
    }

    /// Whether to call [`Connection::deliver_live`] now. A SUBACK and its retained messages precede new messages.
    #[must_use]
    pub fn accepts_live(&self) -> bool {
        let is_subscribing = self.retained.is_some() || matches!(self.pending, Some(Pending::Subscribe(_)));
        self.has_output_space() && (!is_subscribing || planted(Mutant::LiveBeforeRetained))
    }

    pub(super) const fn has_output_space(&self) -> bool {
        self.is_open() && !self.is_delivery_paused && self.out.bytes() < SEND_BYTES
    }

    /// Send a message that is in no queue, at QoS 0.
    pub fn deliver_live(
        &mut self,
        host: &mut dyn Host,
        message: &Message,
        retain_as_published: bool,
        ids: &[u32],
    ) {
        let message = message.to_mqtt();
        let mut publish = Outgoing::new(host, &message, self.unix_ms);
        publish.envelope.qos = 0;
        publish.envelope.retain &= retain_as_published;
        publish.subscription_ids = ids;
        if self.is_open() && self.admits(host, &publish) {
            self.send_publish(host, &publish);
        }
    }

    /// Take a delivery from the session's queue or from that of a shared subscription.
    pub fn deliver(&mut self, host: &mut dyn Host, origin: Origin, delivery: Delivery) {
        if self.phase == Phase::Closed {
            if origin.is_shared() {
                host.settle(origin, delivery.entry, Settlement::Unseen);
            }
        } else if self.waiting.queue.is_empty()
            && self.accepts_live()
            && self.try_send(host, origin, &delivery)
        {
            host.release_window(origin, delivery.message.as_bytes().len());
        } else {
            // A QoS 2 exchange that has begun must be finished, so `try_send` decides on redeliveries.
            let has_begun = delivery.redelivered && !origin.is_shared();
            let expires_ms = if has_begun { u64::MAX } else { self.expires_ms(host, &delivery.message) };
            self.waiting.bytes += delivery.message.as_bytes().len();
            self.waiting.queue.push_back((origin, delivery, expires_ms));
        }
    }

    /// The last monotonic time at which a message that a store has just handed over may be sent.
    pub(super) fn expires_ms(&self, host: &dyn Host, message: &Message) -> u64 {
        let Some(ttl_ms) = message.parts().0.ttl_ms else {
            return u64::MAX;
        };
        let since = message.to_mqtt().mqtt().map_or(0, |(envelope, _)| envelope.since_unix_ms);
        let unix_ms = host.time_for(since, self.unix_ms);
        let age_ms = if since == 0 { 0 } else { unix_ms.saturating_sub(since).max(0).cast_unsigned() };
        self.now_ms.saturating_add(ttl_ms.saturating_sub(age_ms))
    }

    pub(super) fn deliver_waiting(&mut self, host: &mut dyn Host) {
        if self.waiting.queue.is_empty() {
            return;
        }
        let mut queue = take(&mut self.waiting.queue);
        while let Some((origin, delivery, expires_ms)) = queue.front() {
            if *expires_ms < self.now_ms && self.is_open() {
                host.report(Report::Expired);
                host.settle(*origin, delivery.entry, Settlement::Ack);
            } else if !self.accepts_live() || !self.try_send(host, *origin, delivery) {
                self.waiting.queue = queue;
                return;
            }
            self.waiting.bytes -= delivery.message.as_bytes().len();
            host.release_window(*origin, delivery.message.as_bytes().len());
            queue.pop_front();
        }
        self.waiting = super::Lazy::default();
    }

    /// Send a delivery or settle it unsent. Returns false if it has to wait.
    fn try_send(&mut self, host: &mut dyn Host, origin: Origin, delivery: &Delivery) -> bool {
        // While the subscriptions change, a delivery would miss `record_stages`.
        if self.pending.is_some() {
            return false;
        }
        let (entry, is_shared) = (delivery.entry, origin.is_shared());
        let stage = if is_shared { Stage::Queued } else { Stage::of(delivery.failures) };
        let mut flight =
            Flight { stage, source: Some((origin, entry)), follows_subscriptions: stage == Stage::Queued };
        if stage == Stage::AwaitsPubcomp {
            self.in_flight.insert(packet_id(entry), flight);
            self.send_pubrel(packet_id(entry));
            return true;
        }
        let message = delivery.message.to_mqtt();
        let mut publish = Outgoing::new(host, &message, self.unix_ms);
        let grant = host.grant(origin, publish.envelope.topic, publish.envelope.publisher);
        let Some(grant) = grant.or_else(|| (stage != Stage::Queued).then(Grant::default)) else {
            host.settle(origin, entry, if is_shared { Settlement::Unseen } else { Settlement::Ack });
            return true;
        };
        let qos = match stage {
            Stage::Queued => publish.envelope.qos.min(grant.qos),
            Stage::AwaitsPuback => 1,
            Stage::AwaitsPubrec | Stage::AwaitsPubcomp => 2,
        };
        if delivery.redelivered && qos < 2 && publish.expiry_s == Some(0) {
            host.report(Report::Expired);
            host.settle(origin, entry, Settlement::Ack);
            return true;
        }
        if !self.has_window(qos) {
            return false;
        }
        publish.id = if is_shared { self.next_id() } else { packet_id(entry) };
        publish.dup = delivery.redelivered && !is_shared;
        publish.subscription_ids = &grant.ids;
        publish.envelope.qos = qos;
        let is_from_retained = !is_shared && GATEWAY_PACKET_IDS.contains(&publish.id);
        publish.envelope.retain &= grant.retain_as_published || is_from_retained;
        let is_admitted = self.admits(host, &publish);
        if is_admitted {
            self.send_publish(host, &publish);
        }
        if is_admitted && qos > 0 {
            flight.stage = first_stage(qos);
            self.in_flight.insert(publish.id, flight);
        } else {
            host.settle(origin, entry, Settlement::Ack);
        }
        true
    }

    /// Whether the client may read a message and accepts its size. If not, it is reported as dropped.
    #[inline]
    pub(super) fn admits(&self, host: &mut dyn Host, publish: &Outgoing<'_>) -> bool {
        let reason = match host.may_deliver(publish.envelope.topic) {
            true if self.out.fits(publish) => return true,
            true => Reason::PACKET_TOO_LARGE,
            false => Reason::NOT_AUTHORIZED,
        };
        host.report(Report::Dropped(reason));
        false
    }

    #[inline]
    pub(super) fn send_publish(&mut self, host: &mut dyn Host, publish: &Outgoing<'_>) {
        self.out.publish(publish);
        host.report(Report::Delivered { qos: publish.envelope.qos, payload_bytes: publish.payload.len() });
    }
}
