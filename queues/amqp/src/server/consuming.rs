//! Consumers and acknowledgements.

use std::collections::VecDeque;
use std::mem::take;
use std::rc::Rc;

use queue_types::{Delivery, Settlement};

use super::channel::{Channel, Pending, State};
use super::{Host, Origin, REPLY_TO, Request, Shared, Source, Subscription};
use crate::{Code, Exception, Method};

/// The memory for the consumers of a connection. Each counts as 1 KiB plus its arguments.
const CONSUMER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct Consumer {
    pub(super) channel: u16,
    pub(super) subscription: Subscription,
    pub(super) source: Rc<Source>,
    /// Its limit regardless of the channel's global one.
    pub(super) own_prefetch: u16,
    /// Deliveries that wait for the socket or for the global prefetch.
    pub(super) waiting: VecDeque<Delivery>,
    /// The client waits for `cancel-ok`.
    pub(super) is_cancelled: bool,
    /// The channel's delivery tag when it was last served under a global prefetch.
    pub(super) last_turn: u64,
}

impl Subscription {
    fn bytes(&self) -> usize {
        1024 + self.arguments.heap_bytes()
    }
}

impl Channel {
    pub(super) fn consume(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        mut subscription: Subscription,
    ) -> Result<(), Exception> {
        let Subscription { queue, tag, no_ack, .. } = &subscription;
        if self.consumers.contains_key(tag) {
            return Err(Code::NotAllowed.because(format!("attempt to reuse consumer tag '{tag}'")));
        }
        if queue == REPLY_TO && !no_ack {
            return Err(Code::PreconditionFailed.because("reply consumer cannot acknowledge"));
        }
        if queue == REPLY_TO && self.reply_address.is_some() {
            return Err(Code::PreconditionFailed.because("reply consumer already set"));
        }
        if shared.consumer_bytes + subscription.bytes() > CONSUMER_BYTES_MAX {
            let text = format!("reached maximum ({}) of consumers per connection", shared.consumers.len());
            return Err(Code::NotAllowed.because(text));
        }
        if subscription.tag.is_empty() {
            subscription.tag = host.consumer_tag();
        }
        let prefetch = self.claim_prefetch(shared, host);
        subscription.prefetch = if subscription.no_ack { 0 } else { prefetch };
        self.request(shared, host, Request::Consume(subscription.clone()), Pending::Consume(subscription));
        Ok(())
    }

    pub(super) fn add_consumer(&mut self, shared: &mut Shared, subscription: Subscription, source: Source) {
        self.reply(shared, &Method::BasicConsumeOk { consumer_tag: &subscription.tag });
        self.consumers.insert(subscription.tag.clone(), source.origin);
        self.used.add_origin(source.origin);
        shared.consumer_bytes += subscription.bytes();
        let consumer = Consumer {
            channel: self.id.number(),
            subscription,
            source: Rc::new(source),
            own_prefetch: self.prefetch,
            waiting: VecDeque::new(),
            is_cancelled: false,
            last_turn: 0,
        };
        shared.consumers.insert(source.origin, Box::new(consumer));
    }

    pub(super) fn cancel(&mut self, shared: &mut Shared, host: &mut dyn Host, tag: &str, nowait: bool) {
        self.nowait = nowait;
        let Some(consumer) = self.consumers.get(tag).and_then(|origin| shared.consumers.get_mut(origin))
        else {
            return self.reply(shared, &Method::BasicCancelOk { consumer_tag: tag });
        };
        let origin = consumer.source.origin;
        consumer.is_cancelled = true;
        host.cancel(origin);
        if nowait {
            // The client has forgotten the tag, so it would never acknowledge another delivery.
            for delivery in take(&mut consumer.waiting) {
                shared.waiting_bytes.remove(origin, &delivery);
                give_back(host, origin, &delivery);
            }
            self.remove_consumer(shared, host, origin);
        }
        self.request(shared, host, Request::AwaitCancels, Pending::Cancel(origin));
    }

    pub(super) fn cancel_consumers(&mut self, shared: &mut Shared, host: &mut dyn Host) {
        self.state = State::Closing;
        for origin in take(&mut self.consumers).into_values() {
            if shared.consumers.get(&origin).is_some_and(|consumer| !consumer.is_cancelled) {
                host.cancel(origin);
            }
            self.remove_consumer(shared, host, origin);
        }
    }

    /// Send or return what waits for a consumer, and forget it. Returns its tag.
    pub(super) fn remove_consumer(
        &mut self,
        shared: &mut Shared,
        host: &mut dyn Host,
        origin: Origin,
    ) -> Option<String> {
        let consumer = shared.consumers.get_mut(&origin)?;
        let no_ack = consumer.subscription.no_ack;
        for delivery in take(&mut consumer.waiting) {
            shared.waiting_bytes.remove(origin, &delivery);
            if self.state == State::Open && self.has_credit(no_ack) {
                self.send_delivery(shared, origin, &delivery);
                host.release_window(origin, delivery.message.as_bytes().len());
            } else {
                give_back(host, origin, &delivery);
            }
        }
        let subscription = shared.consumers.remove(&origin)?.subscription;
        shared.consumer_bytes -= subscription.bytes();
        self.consumers.remove(&subscription.tag);
        if matches!(origin, Origin::Replies(_)) {
            self.reply_address = None;
        }
        Some(subscription.tag)
    }

    pub(super) fn has_credit(&self, no_ack: bool) -> bool {
        no_ack || self.global_prefetch == 0 || self.prefetched < self.global_prefetch.into()
    }

    pub(super) fn settle(
        &mut self,
        host: &mut dyn Host,
        tag: u64,
        multiple: bool,
        how: Settlement,
    ) -> Result<(), Exception> {
        self.unacked.take(tag, multiple, |tag, held| {
            let how =
                if how == Settlement::Requeue && !held.source.has_free_nack { Settlement::Fail } else { how };
            if let Some(transaction) = &mut self.transaction {
                transaction.settlements.push((tag, held, how));
            } else {
                self.prefetched -= usize::from(held.is_prefetched());
                host.settle(held.source.origin, held.entry, how);
            }
        })
    }

    pub(super) fn recover(&mut self, host: &mut dyn Host, requeue: bool) -> Result<(), Exception> {
        if !requeue {
            return Err(Code::NotImplemented.because("requeue=false"));
        }
        for held in take(&mut self.unacked).into_held() {
            self.prefetched -= usize::from(held.is_prefetched());
            host.settle(held.source.origin, held.entry, Settlement::Fail);
        }
        Ok(())
    }
}

/// Return a delivery that the client has not seen.
pub(super) fn give_back(host: &mut dyn Host, origin: Origin, delivery: &Delivery) {
    host.release_window(origin, delivery.message.as_bytes().len());
    host.settle(origin, delivery.entry, Settlement::Unseen);
}
