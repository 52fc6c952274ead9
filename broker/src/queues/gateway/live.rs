//! Carries live messages, which MQTT subscribers get at `QoS` 0, from gateway to gateway. They are never logged or sent again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::topology::mqtt::Grant;
use queue_types::{GatewayId, Message};
use runtime::sync::Notify;
use runtime::{Clock, Effects, yield_now};

use super::Client;
use super::driver::Gateway;
use crate::queues::pipes::{self, LiveBatch, LiveMessage, Receipt};
use crate::shard::services::ShardServices;

/// Subscribers get a turn after this much work, in deliveries. A message also counts one for every few bytes.
const WORK_PER_TURN: usize = 64 << 10;
const BYTES_PER_DELIVERY: usize = 2;
/// The pause after a failed batch, so that an unreachable broker is not dialed for each message.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Live {
    batches_sent: Cell<u64>,
    /// The incarnation and number of the last batch from each node and shard.
    last_received: RefCell<BTreeMap<(i32, u16), (u64, u64)>>,
    /// Each sender waits for its receipt, which limits this queue.
    arrived: RefCell<VecDeque<(Vec<LiveMessage>, Receipt)>>,
    filled: Notify,
}

/// Send a message that a store has routed.
pub(crate) fn send_live<E: Effects>(shard: &Rc<ShardServices<E>>, to: GatewayId, message: LiveMessage) {
    Gateway::of(shard).state.borrow_mut().send_live(None, to, message);
}

/// Take a batch for this shard's subscribers. One that a later batch has overtaken on a new connection is dropped.
pub(crate) fn receive_live<E: Effects>(shard: &ShardServices<E>, batch: LiveBatch, receipt: Receipt) {
    let Some(gateway) = shard.existing_extension::<Gateway>() else { return };
    let LiveBatch { from, number, messages } = batch;
    let mut last_received = gateway.live.last_received.borrow_mut();
    let last = last_received.entry((from.node, from.shard)).or_default();
    if last.0 != from.incarnation || last.1 < number {
        *last = (from.incarnation, number);
        gateway.live.arrived.borrow_mut().push_back((messages, receipt));
        gateway.live.filled.notify_one();
    }
}

/// How many live messages this shard has dropped, for slow subscribers and for unreachable brokers.
pub(crate) fn live_dropped<E: Effects>(shard: &ShardServices<E>) -> u64 {
    shard.existing_extension::<Gateway>().map_or(0, |gateway| {
        let state = gateway.state.borrow();
        state.outlets.dropped + state.fan_out.dropped()
    })
}

impl<E: Effects> Client<E> {
    /// Ready while live messages wait. Only the last caller is woken, and only once the client has connected.
    pub(crate) fn poll_live(&self, context: &Context<'_>) -> Poll<()> {
        self.session().state().claimed(self.id()).map_or(Poll::Pending, |it| it.subscriber.poll(context))
    }

    /// Take the live messages in order, until `visit` returns false. They are in the MQTT form.
    pub(crate) fn take_live(&self, visit: impl FnMut(&Message, &Grant) -> bool) {
        let subscriber = self.session().state().claimed(self.id()).map(|it| Rc::clone(&it.subscriber));
        if let Some(subscriber) = subscriber {
            subscriber.take(visit);
        }
    }

    /// The options for a delivery from the session's queue. `None` if no subscription matches any more.
    pub(crate) fn grant(&self, topic: &[u8], publisher: u64) -> Option<Grant> {
        let state = self.session().state();
        state.fan_out.grant(&state.claimed(self.id())?.subscriber, topic, publisher)
    }
}

impl Gateway {
    pub(super) async fn send_batch<E: Effects>(
        self: Rc<Self>,
        shard: Rc<ShardServices<E>>,
        to: GatewayId,
        messages: Vec<LiveMessage>,
    ) {
        self.live.batches_sent.update(|count| count + 1);
        let (from, number) = (pipes::gateway_id(&shard), self.live.batches_sent.get());
        let has_arrived = pipes::send_live(&shard, to, LiveBatch { from, number, messages }).await;
        if !has_arrived {
            shard.effects.clock().sleep(FAILURE_PAUSE).await;
        }
        self.state.borrow_mut().batch_answered(to, has_arrived);
    }

    pub(super) async fn fan_out(self: Rc<Self>) {
        let (next, mut work) = (|| self.live.arrived.borrow_mut().pop_front(), 0);
        loop {
            self.live.filled.notified().await;
            while let Some((messages, _receipt)) = next() {
                for (table, message) in messages {
                    work += self.state.borrow_mut().fan_out.deliver(table, &message);
                    work += message.as_bytes().len() / BYTES_PER_DELIVERY;
                    if work >= WORK_PER_TURN {
                        work = 0;
                        yield_now().await;
                    }
                }
            }
        }
    }
}
