//! Sends messages to consumers, as fast as the socket takes them.

use std::borrow::Cow;
use std::rc::Rc;

use queue_types::{Delivery, Envelope, Message, Value};

use super::channel::{Channel, State};
use super::consuming::give_back;
use super::unacked::Held;
use super::{Connection, Host, Origin, Shared, Source};
use crate::Method;

/// In the first byte of the property flags.
const HEADERS_FLAG: u8 = 0x20;
/// No delivery is added to an output of this size.
const OUTPUT_BYTES: usize = 256 << 10;

/// The size of the deliveries that wait for all consumers of a connection.
#[derive(Debug, Default)]
pub(super) struct WaitingBytes {
    pub(super) total: usize,
    pub(super) replies: usize,
}

impl WaitingBytes {
    fn of(origin: Origin, delivery: &Delivery) -> Self {
        let total = size_of::<Delivery>() + delivery.message.as_bytes().len();
        Self { total, replies: if matches!(origin, Origin::Replies(_)) { total } else { 0 } }
    }

    fn add(&mut self, origin: Origin, delivery: &Delivery) {
        let Self { total, replies } = Self::of(origin, delivery);
        self.total += total;
        self.replies += replies;
    }

    pub(super) fn remove(&mut self, origin: Origin, delivery: &Delivery) {
        let Self { total, replies } = Self::of(origin, delivery);
        self.total -= total;
        self.replies -= replies;
    }
}

impl Connection {
    /// Take a delivery for a consumer. It returns to its queue if the consumer is gone.
    ///
    /// Direct replies have no flow control, so the caller must limit their [`Connection::waiting_bytes`].
    pub fn deliver(&mut self, host: &mut dyn Host, origin: Origin, delivery: Delivery) {
        let may_send = self.waiting.is_empty() && self.takes_deliveries();
        let Some(consumer) = self.shared.consumers.get_mut(&origin) else {
            return give_back(host, origin, &delivery);
        };
        let number = consumer.channel;
        if may_send
            && self
                .channels
                .get(&number)
                .is_some_and(|it| it.may_deliver(origin, consumer.subscription.no_ack))
        {
            return self.send(host, number, origin, &delivery);
        }
        if consumer.waiting.is_empty() {
            self.waiting.push_back(origin);
        }
        self.shared.waiting_bytes.add(origin, &delivery);
        consumer.waiting.push_back(delivery);
        // Cancelled consumers would stay in line for as long as the client does not read.
        if self.waiting.len() > 2 * self.shared.consumers.len() {
            self.waiting.retain(|origin| self.shared.consumers.contains_key(origin));
        }
    }

    /// End a consumer whose queue is gone.
    pub fn cancelled(&mut self, host: &mut dyn Host, origin: Origin) {
        if let Some(consumer) = self.shared.consumers.get(&origin).filter(|consumer| !consumer.is_cancelled)
            && let Some(channel) = self.channels.get_mut(&consumer.channel)
            && let Some(tag) = channel.remove_consumer(&mut self.shared, host, origin)
            && self.shared.peer.can("consumer_cancel_notify")
        {
            channel.cancelled_tags.push(tag);
            channel.notify_cancels(&mut self.shared);
        }
    }

    /// Hold back deliveries, or let them continue. Other frames are still sent.
    pub const fn pause_deliveries(&mut self, is_paused: bool) {
        self.is_delivery_paused = is_paused;
    }

    fn takes_deliveries(&self) -> bool {
        self.shared.out.bytes() < OUTPUT_BYTES && !self.is_delivery_paused
    }

    /// Fill the output. Consumers take turns, and one without credit keeps its place.
    pub(super) fn deliver_waiting(&mut self, host: &mut dyn Host) {
        let mut without_credit = Vec::new();
        while self.takes_deliveries()
            && let Some(origin) = self.waiting.pop_front()
        {
            let Some(consumer) = self.shared.consumers.get_mut(&origin) else { continue };
            let number = consumer.channel;
            let channel = self.channels.get_mut(&number);
            if !channel.as_ref().is_some_and(|it| it.may_deliver(origin, consumer.subscription.no_ack)) {
                channel.into_iter().for_each(|it| it.reserve(&mut self.shared));
                without_credit.push(origin);
                continue;
            }
            let Some(delivery) = consumer.waiting.pop_front() else { continue };
            self.shared.waiting_bytes.remove(origin, &delivery);
            if consumer.waiting.is_empty() {
                consumer.waiting.shrink_to(16);
            } else {
                self.waiting.push_back(origin);
            }
            self.send(host, number, origin, &delivery);
        }
        without_credit.into_iter().rev().for_each(|origin| self.waiting.push_front(origin));
        if let Some((origin, bytes)) = self.unreported.take() {
            host.release_window(origin, bytes);
        }
    }

    fn send(&mut self, host: &mut dyn Host, number: u16, origin: Origin, delivery: &Delivery) {
        let Some(channel) = self.channels.get_mut(&number) else { return };
        let before = self.shared.out.bytes();
        channel.send_delivery(&mut self.shared, origin, delivery);
        self.delivery_bytes += self.shared.out.bytes() - before;
        if let Some((other, bytes)) = self.unreported.take_if(|(latest, _)| *latest != origin) {
            host.release_window(other, bytes);
        }
        self.unreported.get_or_insert((origin, 0)).1 += delivery.message.as_bytes().len();
    }
}

/// Windows count the bytes that the store sent, so a message of another protocol is converted only as it is written out.
#[inline]
fn in_amqp_form(delivery: &Delivery) -> Cow<'_, Delivery> {
    match delivery.message.to_amqp() {
        Cow::Borrowed(_) => Cow::Borrowed(delivery),
        Cow::Owned(message) => Cow::Owned(Delivery { message, ..*delivery }),
    }
}

impl Channel {
    /// Notifications follow the reply to the method in progress, as in RabbitMQ. py-amqp fails a `queue.delete` if
    /// the `basic.cancel` that it causes comes first.
    pub(super) fn notify_cancels(&mut self, shared: &mut Shared) {
        if self.pending.is_none() && self.state == State::Open {
            for tag in self.cancelled_tags.drain(..) {
                shared
                    .out
                    .method(self.id.number(), &Method::BasicCancel { consumer_tag: &tag, nowait: true });
            }
        }
    }

    pub(super) fn send_delivery(&mut self, shared: &mut Shared, origin: Origin, delivery: &Delivery) {
        let Some(consumer) = shared.consumers.get(&origin) else { return };
        let delivery = &*in_amqp_form(delivery);
        let (Envelope { exchange, routing_key, .. }, _) = delivery.message.parts();
        let (consumer_tag, tag, redelivered) =
            (&*consumer.subscription.tag, self.last_tag + 1, delivery.redelivered);
        let method = Method::BasicDeliver { consumer_tag, tag, redelivered, exchange, routing_key };
        shared.out.method(self.id.number(), &method);
        let (source, no_ack) = (Rc::clone(&consumer.source), consumer.subscription.no_ack);
        shared.traffic.consumed[usize::from(no_ack)] += 1;
        self.hand_over(shared, source, delivery, no_ack);
        if !no_ack {
            self.note_served(shared, origin);
        }
    }

    pub(super) fn send_got(
        &mut self,
        shared: &mut Shared,
        source: Source,
        delivery: &Delivery,
        no_ack: bool,
        messages: u32,
    ) {
        let delivery = &*in_amqp_form(delivery);
        let (Envelope { exchange, routing_key, .. }, _) = delivery.message.parts();
        let (tag, redelivered) = (self.last_tag + 1, delivery.redelivered);
        self.reply(shared, &Method::BasicGetOk { tag, redelivered, exchange, routing_key, messages });
        self.used.add_origin(source.origin);
        shared.traffic.got[usize::from(no_ack)] += 1;
        self.hand_over(shared, Rc::new(source), delivery, no_ack);
    }

    /// A stored message keeps its `BCC` header for later routing, but no client may see it.
    pub(super) fn send_content(&self, shared: &mut Shared, message: &Message, delivery_count: Option<u32>) {
        let (Envelope { mut properties, .. }, body) = message.parts();
        let has_headers = properties.first().is_some_and(|flags| flags & HEADERS_FLAG != 0);
        let mut changed = Vec::new();
        if delivery_count.is_some() || (has_headers && message.properties().header("BCC").is_some()) {
            let count = delivery_count.map(|count| Value::I64(count.into()));
            let changes = [("BCC", None), ("x-delivery-count", count.as_ref())];
            message.properties().encode_with_headers(&changes[..=usize::from(count.is_some())], &mut changed);
            properties = &changed;
        }
        shared.out.content(self.id.number(), properties, body, Some(message.as_bytes()));
    }

    /// Send the content, and record the delivery under the next tag.
    fn hand_over(&mut self, shared: &mut Shared, source: Rc<Source>, delivery: &Delivery, no_ack: bool) {
        let Delivery { entry, message, .. } = delivery;
        let count = (source.counts_deliveries && delivery.redelivered).then_some(delivery.failures);
        self.send_content(shared, message, count);
        self.last_tag += 1;
        shared.traffic.redelivered += u64::from(delivery.redelivered);
        if no_ack {
            return shared.unsent.push((source.origin, *entry));
        }
        let due_ms = shared.now_ms.saturating_add(source.timeout_ms.unwrap_or(u64::MAX));
        let held = Held { source, entry: *entry, due_ms };
        shared.watch_timeout(&held);
        self.prefetched += usize::from(held.is_prefetched());
        self.unacked.push(self.last_tag, held);
    }
}

impl Shared {
    pub(super) fn watch_timeout(&mut self, held: &Held) {
        if held.due_ms < self.timeout_check_ms.unwrap_or(u64::MAX) {
            self.timeout_check_ms = Some(held.due_ms);
        }
    }
}
