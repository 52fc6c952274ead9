//! Retains, routes and acknowledges the client's messages, in their order.

use std::collections::{BTreeMap, VecDeque};
use std::mem::replace;
use std::ops::RangeInclusive;

use queue_types::Message;
use queue_types::mqtt::{MqttCommand, store_of};

use super::lazy::Empty;
use super::{Connection, Host, RECEIVE_MAX, Report, Tag};
use crate::mutant::{Mutant, planted};
use crate::packet::kind::PUBACK;
use crate::{Ack, Error, Packet, Properties, Publish, Reason, Version};

/// Beyond either limit the socket is not read. Many clients ignore Receive Maximum, so QoS 1 is slowed and not refused.
const RECEIPTS_MAX: usize = 4096;
const UNROUTED_BYTES_MAX: usize = 1 << 20;
/// This much waits for a blocked store while the client's later pings and acknowledgements are handled.
const BLOCKED_BYTES_MAX: usize = 32 << 10;
/// An empty queue keeps no more than this while the client owes a PUBREL.
const IDLE_CAPACITY_MAX: usize = 16;

/// How far a message has come.
#[derive(Debug)]
enum Step {
    /// A store is replacing the retained message. Routing follows, so a new subscriber gets at least one of the two.
    Retaining(Message),
    /// It waits for its turn to be routed, with this delay.
    Ready(Message, u64),
    Storing,
    Done(Reason),
    Refused(Error),
}

#[derive(Debug)]
struct Receipt {
    qos: u8,
    id: u16,
    step: Step,
}

/// The state of an inbound QoS 2 packet id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exchange {
    /// The client is owed a PUBREC or a PUBCOMP.
    Storing,
    AwaitsPubrel,
}

/// The messages that are not acknowledged yet. Their numbers start again at 1 when none is left.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    queue: VecDeque<Receipt>,
    finished: u64,
    /// How many at the front of the queue have had their turn to be routed.
    routed: usize,
    unrouted_bytes: usize,
    exchanges: BTreeMap<u16, Exchange>,
    /// Exchanges of earlier connections do not count toward Receive Maximum.
    resumed: usize,
    /// An invalid packet, which closes the connection once the messages before it are acknowledged.
    failure: Option<Error>,
}

impl Empty for Receipts {
    const EMPTY: &'static Self = &Self {
        queue: VecDeque::new(),
        finished: 0,
        routed: 0,
        unrouted_bytes: 0,
        exchanges: BTreeMap::new(),
        resumed: 0,
        failure: None,
    };
}

impl Receipts {
    pub(super) fn resume(ids: &[u16]) -> Self {
        let exchanges = ids.iter().map(|&id| (id, Exchange::AwaitsPubrel)).collect();
        Self { exchanges, resumed: ids.len(), ..Self::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.unrouted_bytes + self.queue.len() * size_of::<Receipt>() + self.exchanges.len() * 8
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.queue.len() >= RECEIPTS_MAX || self.unrouted_bytes >= UNROUTED_BYTES_MAX
    }

    /// Whether a publish can wait here for a blocked store. A retained one cannot, because it is sent to a store at once.
    pub(super) fn can_hold(&self, publish: &Publish<'_>) -> bool {
        let bytes = publish.topic.len() + publish.properties.0.len() + publish.payload.len();
        !publish.retain && self.bytes() + bytes <= BLOCKED_BYTES_MAX
    }

    pub(super) fn has_unrouted(&self) -> bool {
        self.routed < self.queue.len()
    }

    pub(super) fn is_storing(&self, id: u16) -> bool {
        self.exchanges.get(&id) == Some(&Exchange::Storing)
    }

    pub(super) fn is_unused(&self) -> bool {
        self.queue.is_empty() && self.exchanges.is_empty()
    }

    pub(super) const fn has_failure(&self) -> bool {
        self.failure.is_some()
    }

    const fn number_at(&self, index: usize) -> u64 {
        self.finished + 1 + index as u64
    }

    fn find(&mut self, number: u64) -> Option<&mut Receipt> {
        self.queue.get_mut(usize::try_from(number.checked_sub(self.finished + 1)?).ok()?)
    }

    pub(super) fn answered(&mut self, host: &mut dyn Host, number: u64, is_stored: bool) {
        let Some(receipt) = self.find(number) else {
            return;
        };
        let full = || Reason::QUOTA_EXCEEDED.because("the memory for sessions and retained messages is full");
        match replace(&mut receipt.step, Step::Done(Reason::SUCCESS)) {
            Step::Retaining(message) if is_stored || receipt.qos == 0 => {
                if !is_stored {
                    host.report(Report::Refused(&full()));
                }
                receipt.step = Step::Ready(message, 0);
            }
            Step::Retaining(message) => {
                receipt.step = Step::Refused(full());
                self.unrouted_bytes -= message.as_bytes().len();
            }
            _ if is_stored => {}
            _ => receipt.step = Step::Refused(full()),
        }
    }
}

impl Connection {
    /// Confirm publishes, in any order. Call [`Connection::receive`] afterwards, which acknowledges them.
    pub fn confirm(&mut self, numbers: RangeInclusive<u64>, is_stored: bool) {
        for number in numbers {
            if let Some(Receipt { step: step @ Step::Storing, .. }) = self.receipts.find(number) {
                *step = if is_stored {
                    Step::Done(Reason::SUCCESS)
                } else {
                    Step::Refused(
                        Reason::QUOTA_EXCEEDED.because("a bound queue or stream refused the message"),
                    )
                };
            }
        }
    }

    /// Take a message and its delay, or the reason why it is refused. The host has just allowed a publish, or is blocked.
    #[inline]
    pub(super) fn accept(
        &mut self,
        host: &mut dyn Host,
        (qos, id): (u8, u16),
        retain: bool,
        message: Result<(Message, u64), Error>,
    ) -> Result<(), Error> {
        let is_repeated = qos == 2 && self.begin_exchange(id)?;
        let number = self.receipts.number_at(self.receipts.queue.len());
        let is_next = !self.receipts.has_unrouted() || qos == 0 && planted(Mutant::OvertakesRetain);
        let step = match message {
            _ if is_repeated && !planted(Mutant::RoutesRepeatedPublish) => Step::Done(Reason::SUCCESS),
            Err(error) => Step::Refused(error),
            Ok((message, 0)) if retain => {
                let store = store_of(message.parts().0.routing_key, self.session.stores);
                host.send(store, MqttCommand::Retain(message.clone()), Some(Tag::Publish(number).encode()));
                Step::Retaining(message)
            }
            Ok((message, delay_ms)) if is_next && !host.is_store_blocked() => {
                self.route(host, number, id, message, delay_ms)
            }
            Ok((message, delay_ms)) => Step::Ready(message, delay_ms),
        };
        match &step {
            Step::Done(_) if qos == 0 => return Ok(()),
            Step::Retaining(message) | Step::Ready(message, _) => {
                self.receipts.unrouted_bytes += message.as_bytes().len()
            }
            _ => {}
        }
        self.receipts.queue.push_back(Receipt { qos, id, step });
        self.continue_publishes(host);
        Ok(())
    }

    /// Returns whether the packet id is already known.
    fn begin_exchange(&mut self, id: u16) -> Result<bool, Error> {
        let is_known = self.receipts.exchanges.insert(id, Exchange::Storing).is_some();
        let limit = self.receipts.resumed + usize::from(RECEIVE_MAX);
        if self.version() == Version::V5 && self.receipts.exchanges.len() > limit {
            let text = format!("more than {RECEIVE_MAX} QoS 2 messages are unfinished");
            return Err(Reason::RECEIVE_MAXIMUM_EXCEEDED.because(text));
        }
        Ok(is_known)
    }

    #[inline]
    fn route(
        &self,
        host: &mut dyn Host,
        number: u64,
        packet_id: u16,
        message: Message,
        delay_ms: u64,
    ) -> Step {
        let qos = message.qos();
        if qos == 2 && self.session.is_persistent {
            let command = MqttCommand::Receive { claim: self.session.claim, packet_id, message, delay_ms };
            self.session.send_home(host, command, Some(Tag::Publish(number)));
            return if planted(Mutant::PubrecBeforeCommit) {
                Step::Done(Reason::SUCCESS)
            } else {
                Step::Storing
            };
        }
        match host.publish(message, delay_ms, (qos > 0).then_some(number)) {
            Ok(true) if qos > 0 && !planted(Mutant::PubackBeforeCommit) => Step::Storing,
            Ok(false) if qos == 1 => Step::Done(Reason::NO_MATCHING_SUBSCRIBERS),
            Ok(_) => Step::Done(Reason::SUCCESS),
            Err(error) => Step::Refused(error),
        }
    }

    /// Close the connection because of an invalid packet. The messages before it are acknowledged first, or the client
    /// would send them again.
    pub(super) fn fail(&mut self, host: &mut dyn Host, error: Error) {
        if self.receipts.is_empty() || host.is_store_blocked() {
            self.close(host, &error);
        } else {
            self.receipts.failure = Some(error);
            self.is_stalled = true;
        }
    }

    pub(super) fn continue_failure(&mut self, host: &mut dyn Host) {
        if self.receipts.has_failure()
            && let Some(error) = self.receipts.failure.take()
            && !self.has_ended()
        {
            self.fail(host, error);
        }
    }

    /// Route the messages whose turn has come, and acknowledge those that are stored.
    pub(super) fn continue_publishes(&mut self, host: &mut dyn Host) {
        if self.receipts.is_empty() {
            return;
        }
        while let Some(receipt) = self.receipts.queue.get(self.receipts.routed) {
            let index = self.receipts.routed;
            match &receipt.step {
                Step::Ready(message, delay_ms) if host.may_publish() => {
                    let step = self.route(
                        host,
                        self.receipts.number_at(index),
                        receipt.id,
                        message.clone(),
                        *delay_ms,
                    );
                    let bytes = message.as_bytes().len();
                    self.receipts.unrouted_bytes -= bytes;
                    self.receipts.queue[index].step = step;
                }
                Step::Ready(..) | Step::Retaining(_) => break,
                _ => {}
            }
            self.receipts.routed += 1;
        }
        let is_decided = |receipt: &mut Receipt| matches!(receipt.step, Step::Done(_) | Step::Refused(_));
        while let Some(receipt) = self.receipts.queue.pop_front_if(is_decided) {
            self.receipts.finished += 1;
            self.receipts.routed -= 1;
            self.acknowledge(host, &receipt);
        }
        if self.receipts.is_empty() && self.receipts.queue.capacity() > IDLE_CAPACITY_MAX {
            self.receipts.queue = VecDeque::new();
        }
    }

    fn acknowledge(&mut self, host: &mut dyn Host, receipt: &Receipt) {
        let Receipt { qos, id, .. } = *receipt;
        let (reason, text) = match &receipt.step {
            Step::Done(reason) => (*reason, None),
            Step::Refused(error) => {
                host.report(Report::Refused(error));
                // Before MQTT 5 an acknowledgement can only say that the message is stored.
                if qos == 0 || self.version() == Version::V5 {
                    (error.reason.for_packet(PUBACK), self.peer.wants_reason_strings.then_some(&*error.text))
                } else if error.reason == Reason::NOT_AUTHORIZED && host.hides_denials() {
                    (Reason::SUCCESS, None)
                } else {
                    return self.close(host, error);
                }
            }
            _ => return,
        };
        match qos {
            _ if qos == 0 || !self.is_open() => return,
            2 if reason.is_error() => _ = self.receipts.exchanges.remove(&id),
            2 => _ = self.receipts.exchanges.insert(id, Exchange::AwaitsPubrel),
            _ => {}
        }
        self.out.explain(text, |out, properties: Properties<'_>| {
            let ack = Ack { id, reason, properties };
            out.reply(&if qos == 1 { Packet::PubAck(ack) } else { Packet::PubRec(ack) })
        });
    }

    pub(super) fn receive_pubrel(&mut self, host: &mut dyn Host, id: u16) {
        match self.receipts.exchanges.get_mut(&id) {
            Some(exchange) if self.session.is_persistent => {
                *exchange = Exchange::Storing;
                let command = MqttCommand::Release { claim: self.session.claim, packet_id: id };
                self.session.send_home(host, command, Some(Tag::Release(id)));
            }
            // An unknown id also succeeds, as in Mosquitto: the client has missed the first PUBCOMP.
            _ => self.released(id),
        }
    }

    pub(super) fn released(&mut self, id: u16) {
        self.receipts.exchanges.remove(&id);
        self.out.reply(&Packet::PubComp(id.into()));
    }
}
