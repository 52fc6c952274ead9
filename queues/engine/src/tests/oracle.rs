//! Checks what the clients of a walk observe.

use std::collections::{BTreeMap, BTreeSet};

use queue_types::{Delivery, Message, QueueId, Settlement, death};

use super::fixtures::number_of;

pub(super) const QUORUM: QueueId = QueueId(0);
pub(super) const REJECTING: QueueId = QueueId(1);
pub(super) const REJECTING_TO_DEAD: QueueId = QueueId(2);
/// Routes to `QUORUM` and `REJECTING`.
pub(super) const HIDDEN: QueueId = QueueId(3);
/// Every dead letter goes to both of these, and to a topic.
pub(super) const DEAD: [QueueId; 2] = [QueueId(4), QueueId(5)];
/// Each failover may hold store time back by a few milliseconds.
const CLOCK_SLACK_MS: u64 = 100;

/// A message's number, its queue, and the queue where it died if it is a dead letter.
pub(super) type CopyId = (u64, QueueId, Option<QueueId>);

#[derive(Debug, Default)]
struct CopyState {
    was_seen: bool,
    was_returned: bool,
    /// Pipes are identified by their attempt.
    holder: Option<u64>,
    /// An ack was sent, which may have been lost with its pipe.
    may_be_acked: bool,
    finished: Option<Settlement>,
}

#[derive(Debug)]
pub(super) struct Publish {
    pub(super) pipe: u64,
    pub(super) queues: Vec<QueueId>,
    pub(super) at: u64,
    pub(super) delay_ms: u64,
    /// When it was answered, and the queues that refused it.
    pub(super) answer: Option<(u64, Vec<QueueId>)>,
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) publishes: BTreeMap<u64, Publish>,
    /// Purged and deleted queues, which may lose messages.
    pub(super) emptied: BTreeSet<QueueId>,
    pub(super) closed_pipes: BTreeSet<u64>,
    /// Pipes whose entries have gone to others, so they must turn out to be closed.
    must_close: BTreeSet<u64>,
    has_unrequested_redelivery: bool,
    copies: BTreeMap<CopyId, CopyState>,
    /// The last first delivery for each consumer, publishing pipe and priority.
    order: BTreeMap<(u64, u64, Option<u8>), u64>,
    topic: BTreeSet<(u64, QueueId)>,
}

/// A consumer or a get.
#[derive(Debug, Clone, Copy)]
pub(super) struct Receiver {
    pub(super) id: u64,
    pub(super) pipe: u64,
    pub(super) queue: QueueId,
    pub(super) since: u64,
}

fn origin(message: &Message) -> Option<QueueId> {
    death::origin(message).map(|name| QueueId(name.parse().unwrap()))
}

impl Oracle {
    pub(super) fn delivered(&mut self, to: Receiver, delivery: &Delivery, now: u64) -> CopyId {
        let (number, envelope) = (number_of(&delivery.message), delivery.message.parts().0);
        let id = (number, to.queue, origin(&delivery.message));
        let (publish, copy) = (&self.publishes[&number], self.copies.entry(id).or_default());
        assert_eq!(copy.finished, None, "{id:?} is delivered after it was settled");
        assert!(delivery.redelivered || !copy.was_seen, "{id:?} has two first deliveries");
        assert!(id.2.is_some() || now >= publish.at + publish.delay_ms, "{id:?} is early");
        copy.was_seen = true;
        self.must_close.extend(copy.holder.replace(to.pipe));
        self.has_unrequested_redelivery |= delivery.redelivered && !copy.was_returned;
        if publish.queues.contains(&to.queue) && publish.delay_ms == 0 {
            if let (Some(ttl), Some((confirmed, _))) = (envelope.ttl_ms, &publish.answer) {
                assert!(to.since <= confirmed + ttl + CLOCK_SLACK_MS, "{id:?} was taken after its TTL");
            }
            if !delivery.redelivered && !copy.was_returned {
                let earlier = self.order.insert((to.id, publish.pipe, envelope.priority), number);
                assert!(earlier < Some(number), "{id:?} is delivered after {earlier:?}");
            }
        }
        id
    }

    pub(super) fn settling(&mut self, id: CopyId, pipe: u64, how: Settlement) {
        let copy = self.copies.get_mut(&id).unwrap();
        if copy.holder.take_if(|holder| *holder == pipe).is_some() {
            copy.may_be_acked |= how == Settlement::Ack;
            copy.was_returned |= !matches!(how, Settlement::Ack | Settlement::Reject);
            copy.was_seen &= how != Settlement::Unseen;
        }
    }

    pub(super) fn settled(&mut self, id: CopyId, how: Settlement) {
        if matches!(how, Settlement::Ack | Settlement::Reject) {
            let copy = self.copies.get_mut(&id).unwrap();
            assert_eq!((copy.finished.replace(how), copy.holder), (None, None), "{id:?} had two holders");
        }
    }

    pub(super) fn appended(&mut self, message: &Message) {
        assert!(
            self.topic.insert((number_of(message), origin(message).unwrap())),
            "the topic has a duplicate"
        );
    }

    /// Call it when all queues are drained.
    pub(super) fn check_end(&self) {
        assert!(self.must_close.is_subset(&self.closed_pipes), "an entry had two holders");
        assert!(!self.has_unrequested_redelivery || !self.closed_pipes.is_empty(), "a failover redelivered");
        for (&number, publish) in &self.publishes {
            let queues = if publish.queues == [HIDDEN] { &[QUORUM, REJECTING] } else { &publish.queues[..] };
            for &queue in queues {
                self.check_fate(
                    number,
                    queue,
                    publish.answer.as_ref().map(|(_, refused)| refused.contains(&queue)),
                );
            }
        }
    }

    fn check_fate(&self, number: u64, queue: QueueId, is_refused: Option<bool>) {
        let id = (number, queue, None);
        let (copy, is_dead) = (self.copies.get(&id), self.topic.contains(&(number, queue)));
        for dead in DEAD {
            let arrived = self.copies.get(&(number, dead, Some(queue))).is_some_and(|it| it.may_be_acked);
            assert_eq!(arrived, is_dead, "the dead letter {id:?} reached only some targets");
        }
        let finished = copy.and_then(|copy| copy.finished);
        assert!(!is_dead || finished != Some(Settlement::Ack), "{id:?} is acknowledged and dead");
        if is_refused == Some(true) {
            assert!(copy.is_none() && is_dead == (queue == REJECTING_TO_DEAD), "{id:?} was refused");
        } else if (is_refused.is_some() || copy.is_some()) && !self.emptied.contains(&queue) {
            assert!(is_dead || copy.is_some_and(|copy| copy.may_be_acked), "{id:?} is lost");
        }
    }
}
