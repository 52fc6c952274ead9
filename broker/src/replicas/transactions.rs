//! What a leader lets transactions do to its partition, so that none hangs and none is ended by the marker of another (KIP-890):
//!
//! - a transaction begins here only with a [`Ticket`] of its coordinator, which will end it; and not if a marker with a later one has come since;
//! - a marker is left out if a transaction with a later ticket has begun: it was sent again, and this is the first one.
//!
//! Tickets are only in memory. A new leader does without: whatever is on its way names the leader epoch that it was meant for.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{EndMarker, LeaderEpoch, Offset, Producer, ProducerId, Ticket};
use runtime::{Clock, Effects, Monotonic};
use storage::{AppendError, AppendOrigin};

use super::Partition;
use crate::mutant::{Mutant, planted};

/// A coordinator's word that a partition is in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    /// When it said so.
    pub ticket: Ticket,
    /// In which epoch the partition was led when it was asked.
    pub leader_epoch: LeaderEpoch,
    /// When that was.
    pub asked_at: Monotonic,
}

/// The newest ticket of each producer in one leader epoch, and when it came.
#[derive(Debug, Default)]
pub(super) struct Tickets {
    newest: BTreeMap<ProducerId, (Ticket, Monotonic)>,
    /// Old ones are forgotten when there are so many.
    sweep_at: usize,
}

/// How long a coordinator's word holds, and so how long markers are remembered.
const HOLDS_FOR: Duration = Duration::from_secs(30);

impl<E: Effects> Partition<E> {
    /// The ticket of the transaction that a producer has open here, if it has written in this leader epoch.
    #[must_use]
    pub fn open_ticket(&self, producer: Producer) -> Option<Ticket> {
        self.log.active_producer(producer.id).filter(|it| it.epoch == producer.epoch)?.transaction_start?;
        self.tickets.borrow().newest.get(&producer.id).map(|(ticket, _)| *ticket)
    }

    /// Admit a batch of a transaction, noting its ticket if it opens one. If it is refused, its coordinator has to be asked again.
    pub fn admit(&self, producer: Producer, Verified { ticket, leader_epoch, asked_at }: Verified) -> bool {
        let holds = leader_epoch == self.leader_epoch()
            && self.effects.clock().recently() < asked_at + HOLDS_FOR
            && self
                .log
                .active_producer(producer.id)
                .is_none_or(|it| it.coordinator_epoch <= ticket.coordinator_epoch)
            && (self.newest_ticket(producer.id) <= ticket || planted(Mutant::AppendsBehindMarker));
        if holds && self.open_ticket(producer).is_none() {
            self.note_ticket(producer.id, ticket);
        }
        holds || planted(Mutant::SkipsVerification)
    }

    /// End a transaction, unless that has been done; yield the offset below which it is. An operator has no `ticket`.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn append_marker(
        &self,
        mut marker: EndMarker,
        ticket: Option<Ticket>,
    ) -> Result<Offset, AppendError> {
        let (id, now_ms) = (marker.producer.id, self.effects.clock().unix_ms());
        if ticket.is_some_and(|ticket| ticket <= self.newest_ticket(id)) && !planted(Mutant::MarksLate) {
            return Ok(self.log.log_end_offset());
        }
        if ticket.is_none() {
            // An epoch that an operator has mistyped would fence the coordinator for good.
            let known = self.log.active_producer(id).map_or(0, |it| it.coordinator_epoch.max(0));
            marker.coordinator_epoch = marker.coordinator_epoch.min(known);
        }
        let end =
            self.append(&marker.to_batch(now_ms), AppendOrigin::Coordinator, self.leader_epoch(), now_ms)?;
        if let Some(ticket) = ticket {
            self.note_ticket(id, ticket);
        }
        Ok(end)
    }

    fn newest_ticket(&self, producer: ProducerId) -> Ticket {
        self.tickets.borrow().newest.get(&producer).map_or(Ticket::MIN, |(ticket, _)| *ticket)
    }

    fn note_ticket(&self, producer: ProducerId, ticket: Ticket) {
        let (Tickets { newest, sweep_at }, now) =
            (&mut *self.tickets.borrow_mut(), self.effects.clock().recently());
        if newest.len() >= *sweep_at {
            let is_open = |id| self.log.active_producer(id).is_some_and(|it| it.transaction_start.is_some());
            newest.retain(|id, (_, at)| now < *at + HOLDS_FOR || is_open(*id));
            *sweep_at = 2 * newest.len() + 16;
        }
        newest.insert(producer, (ticket, now));
    }
}
