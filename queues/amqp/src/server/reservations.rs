//! The global prefetch of a channel with several consumers.
//!
//! Queues know only limits for single consumers. So each consumer gets the global limit, and the excess waits in the connection. If the
//! client stays busy, that excess returns to its queues, where other clients can get it, and those consumers pause until there is credit.

use std::mem::take;

use super::channel::Channel;
use super::consuming::give_back;
use super::{Connection, Host, Origin, Shared};

/// How long a delivery waits for the channel's credit before it returns to its queue.
pub(super) const RESERVATION_MS: u64 = 200;
/// How long new credit is kept for the paused consumer that has waited longest, so that a busy queue cannot starve another.
pub(super) const TURN_MS: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Reservations {
    /// When the waiting deliveries return, unless one is sent before.
    return_at_ms: Option<u64>,
    paused: Vec<Origin>,
    /// The consumer that gets the next delivery, and until when.
    turn: Option<(Origin, u64)>,
}

impl Shared {
    fn check_reservations_by(&mut self, due_ms: u64) {
        self.reservation_check_ms = Some(self.reservation_check_ms.map_or(due_ms, |it| it.min(due_ms)));
    }
}

impl Channel {
    /// Whether a delivery for this consumer may be sent now.
    pub(super) fn may_deliver(&self, origin: Origin, no_ack: bool) -> bool {
        // Paused consumers are resumed before the next output, and may have the turn then.
        let has_turn =
            |it: &Reservations| it.paused.is_empty() && it.turn.is_none_or(|(next, _)| next == origin);
        self.has_credit(no_ack) && (no_ack || self.reservations.as_deref().is_none_or(has_turn))
    }

    /// Note that a delivery waits for the channel's credit.
    pub(super) fn reserve(&mut self, shared: &mut Shared) {
        let reservations = self.reservations.get_or_insert_default();
        let due_ms = *reservations.return_at_ms.get_or_insert(shared.now_ms + RESERVATION_MS);
        shared.check_reservations_by(due_ms);
    }

    /// Note a delivery that takes credit.
    pub(super) fn note_served(&mut self, shared: &mut Shared, origin: Origin) {
        let Some(reservations) = &mut self.reservations else { return };
        (reservations.return_at_ms, reservations.turn) = (None, None);
        if let Some(consumer) = shared.consumers.get_mut(&origin) {
            consumer.last_turn = self.last_tag;
        }
    }

    fn return_reserved(&mut self, shared: &mut Shared, host: &mut dyn Host) {
        let Some(reservations) = &mut self.reservations else { return };
        for &origin in self.consumers.values() {
            let Some(consumer) = shared.consumers.get_mut(&origin) else { continue };
            if consumer.waiting.is_empty() || consumer.subscription.no_ack || !host.pause(origin) {
                continue;
            }
            for delivery in take(&mut consumer.waiting) {
                shared.waiting_bytes.remove(origin, &delivery);
                give_back(host, origin, &delivery);
            }
            if reservations.paused.is_empty() {
                shared.pausing_channels.push(self.id.number());
            }
            if !reservations.paused.contains(&origin) {
                reservations.paused.push(origin);
            }
        }
    }

    fn resume(&mut self, shared: &mut Shared, host: &mut dyn Host) {
        let Some(reservations) = &mut self.reservations else { return };
        let mut longest = None;
        for origin in take(&mut reservations.paused) {
            let Some(consumer) = shared.consumers.get(&origin).filter(|it| !it.is_cancelled) else {
                continue;
            };
            host.set_prefetch(origin, consumer.subscription.prefetch);
            longest = longest.into_iter().chain([(consumer.last_turn, origin)]).min();
        }
        reservations.turn = longest.map(|(_, origin)| (origin, shared.now_ms + TURN_MS));
        shared.check_reservations_by(shared.now_ms + TURN_MS);
    }
}

impl Connection {
    /// Let the paused consumers continue whose channels have credit again.
    pub(super) fn resume_consumers(&mut self, host: &mut dyn Host) {
        for number in take(&mut self.shared.pausing_channels) {
            match self.channels.get_mut(&number) {
                Some(channel) if channel.has_credit(false) => channel.resume(&mut self.shared, host),
                Some(_) => self.shared.pausing_channels.push(number),
                None => {}
            }
        }
    }

    /// End the turns and the reservations that are over.
    pub(super) fn check_reservations(&mut self, host: &mut dyn Host) {
        let (now_ms, shared) = (self.shared.now_ms, &mut self.shared);
        shared.reservation_check_ms = None;
        for channel in self.channels.values_mut() {
            let Some(reservations) = &mut channel.reservations else { continue };
            reservations.turn.take_if(|(_, end_ms)| *end_ms <= now_ms);
            let is_over = reservations.return_at_ms.take_if(|due_ms| *due_ms <= now_ms).is_some();
            let next_ms = reservations.return_at_ms.into_iter().chain(reservations.turn.map(|it| it.1)).min();
            next_ms.into_iter().for_each(|due_ms| shared.check_reservations_by(due_ms));
            if is_over && !channel.has_credit(false) {
                channel.return_reserved(shared, host);
            }
        }
        // A consumer is in line only while deliveries wait for it.
        self.waiting.retain(|origin| shared.consumers.get(origin).is_some_and(|it| !it.waiting.is_empty()));
    }
}
