//! The tasks that connect a gateway's state to links, topics and the clock.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem;
use std::rc::{Rc, Weak};
use std::time::Duration;

use queue_types::{Sender, StoreId};
use runtime::{Clock, Effects};

use super::live::Live;
use super::publishing::TopicToken;
use super::state::State;
use crate::queues::pipes::{self, Link};
use crate::queues::store::store_outage;
use crate::queues::streams::Publisher;
use crate::shard::services::ShardServices;

const TICK: Duration = Duration::from_millis(500);
/// A broker that has had no lease for this long is cut off. It drops the clients of its pipes, so that they can try another broker.
const ISOLATION_MAX: Duration = Duration::from_secs(15);
/// How long a stop waits for answers, and how often it looks.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
const STOP_INTERVAL: Duration = Duration::from_millis(5);

/// The gateway of a shard.
pub(super) struct Gateway {
    pub(super) state: RefCell<State>,
    pub(super) live: Live,
    links: RefCell<BTreeMap<StoreId, Link>>,
}

/// Close this shard's pipes, so that the stores need not wait for a timeout to redeliver what they hold.
pub(crate) async fn stop<E: Effects>(shard: &Rc<ShardServices<E>>) {
    let Some(gateway) = shard.existing_extension::<Gateway>() else { return };
    let clock = shard.effects.clock();
    let deadline = clock.now() + STOP_TIMEOUT;
    while !gateway.state.borrow().busy_stores().is_empty() && clock.now() < deadline {
        clock.sleep(STOP_INTERVAL).await;
    }
    gateway.close_pipes();
    clock.sleep(STOP_INTERVAL).await;
}

impl Gateway {
    /// The shard's gateway. Its tasks start at its first use.
    pub(super) fn of<E: Effects>(shard: &Rc<ShardServices<E>>) -> Rc<Self> {
        shard.existing_extension().unwrap_or_else(|| {
            let state = RefCell::new(State::new(shard.config().queue_publish_bytes()));
            let gateway =
                shard.extension(|| Self { state, live: Live::default(), links: RefCell::default() });
            let answered = Rc::clone(&gateway);
            let topics = Publisher::new(shard, move |tokens: Vec<TopicToken>, is_stored| {
                let mut state = answered.state.borrow_mut();
                tokens.into_iter().for_each(|token| state.topic_answered(token, is_stored));
            });
            shard.effects.spawn(Rc::clone(&gateway).send(Rc::downgrade(shard), topics));
            shard.effects.spawn(Rc::clone(&gateway).tick(Rc::clone(shard)));
            shard.effects.spawn(Rc::clone(&gateway).watch_fencing(Rc::clone(shard)));
            shard.effects.spawn(Rc::clone(&gateway).announce(Rc::downgrade(shard)));
            shard.effects.spawn(Rc::clone(&gateway).fan_out());
            gateway
        })
    }

    /// Send what has been queued. This runs after the connections that were ready, so their commands share frames.
    async fn send<E: Effects>(
        self: Rc<Self>,
        shard: Weak<ShardServices<E>>,
        topics: Publisher<E, TopicToken>,
    ) {
        let has_work = Rc::clone(&self.state.borrow().has_work);
        loop {
            has_work.notified().await;
            let Some(shard) = shard.upgrade() else { return };
            let (mut state, mut links) = (self.state.borrow_mut(), self.links.borrow_mut());
            let now_ms = shard.effects.clock().recently().as_millis();
            for store in state.take_dirty() {
                let (frames, is_open) = state.take_frames(store, now_ms);
                if is_open {
                    links.entry(store).or_insert_with(|| self.link(&shard, store)).send(frames);
                } else if let Some(link) = links.remove(&store) {
                    link.send(frames);
                }
            }
            for (topic, message, token) in mem::take(&mut state.to_topics) {
                topics.publish(&topic, message, token);
            }
            for (to, messages) in state.take_batches() {
                match &messages[..] {
                    // At low rates, this saves each message a task and a round trip through the hub.
                    [(table, message)] if to == pipes::gateway_id(&shard) => {
                        state.fan_out.deliver(*table, message);
                        state.batch_answered(to, true);
                    }
                    _ => shard.effects.spawn(Rc::clone(&self).send_batch(Rc::clone(&shard), to, messages)),
                }
            }
            for (to, message, waiting) in mem::take(&mut state.replies) {
                pipes::send_reply(&shard, to, message);
                if let Some(client) = waiting {
                    shard.effects.spawn(Rc::clone(&self).wait_for_receiver(Rc::clone(&shard), to, client));
                }
            }
        }
    }

    fn link<E: Effects>(self: &Rc<Self>, shard: &Rc<ShardServices<E>>, store: StoreId) -> Link {
        let gateway = Rc::downgrade(self);
        Link::open(shard, Sender::Gateway(pipes::gateway_id(shard)), 0, store, move |event| {
            if let Some(gateway) = gateway.upgrade() {
                gateway.state.borrow_mut().on_link_event(store, event);
            }
        })
    }

    async fn tick<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>) {
        let (mut isolated, mut reported) = (Duration::ZERO, [0; 3]);
        while !shard.stopping() {
            shard.effects.clock().sleep(TICK).await;
            self.report_drops(&shard, &mut reported);
            isolated = if shard.replicas.has_lease() { Duration::ZERO } else { isolated + TICK };
            if isolated >= ISOLATION_MAX {
                self.close_pipes();
            }
            let mut state = self.state.borrow_mut();
            for store in state.silent_stores() {
                shard.effects.spawn(Rc::clone(&self).fail_during_outage(Rc::clone(&shard), store));
            }
            state.stores().into_iter().for_each(|store| state.with_pipe(store, |_| {}));
            state.tick_outlets(shard.identity.node_id.0);
            let State { fan_out, clients, .. } = &mut *state;
            if fan_out.bytes() > 0 {
                fan_out
                    .evict(clients.values().filter_map(|inbox| Some(&*inbox.claimed.as_ref()?.subscriber)));
            }
        }
    }

    /// Log what has been dropped beyond the `reported` counts.
    fn report_drops<E: Effects>(&self, shard: &ShardServices<E>, reported: &mut [u64; 3]) {
        let state = self.state.borrow();
        let kinds = [
            (state.fan_out.dropped(), "QoS 0 messages: their subscribers read too slowly"),
            (
                state.outlets.dropped,
                "QoS 0 messages: the broker of their subscribers is too slow or unreachable",
            ),
            (
                pipes::dropped_replies(shard),
                "direct replies: the broker of their client is too slow or unreachable",
            ),
        ];
        for ((total, what), reported) in kinds.into_iter().zip(reported) {
            if total > *reported && shard.failure_lines.next(shard.effects.clock().now()).is_some() {
                tracing::warn!(count = total - mem::replace(reported, total), "dropped {what}");
            }
        }
    }

    /// Close the pipe to a store that cannot load, so that its callers get the cause.
    async fn fail_during_outage<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>, store: StoreId) {
        if let Some(outage) = store_outage(&shard, store).await {
            let frames = self.state.borrow_mut().fail_pipe(store, Some(&outage.into()));
            let link = self.links.borrow_mut().remove(&store);
            if let Some(link) = link {
                link.send(frames);
            }
        }
    }

    /// The cluster deletes the exclusive queues and unlogged subscriptions of a fenced broker, so their owners have to reconnect.
    async fn watch_fencing<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>) {
        while !shard.stopping() {
            let store = StoreId::Local(pipes::gateway_id(&shard));
            shard.current.image_changed().await;
            if pipes::is_gone(&shard.image(), store) {
                let clients = &mut self.state.borrow_mut().clients;
                clients
                    .values_mut()
                    .filter(|inbox| inbox.own_store.is_some() || inbox.claimed.is_some())
                    .for_each(|inbox| inbox.lose());
            }
        }
    }

    fn close_pipes(&self) {
        for (store, link) in self.links.take() {
            link.send(self.state.borrow_mut().close_pipe(store));
        }
    }
}
