//! Direct reply-to: an address names its gateway, and messages for it go straight to the client's inbox, at most once.

use std::rc::Rc;
use std::time::Duration;

use ::topology::names;
use bytes::Bytes;
use model::NodeId;
use queue_engine::pipe::ClientId;
use queue_types::{Message, QueueId, QueueRef, StoreId};
use runtime::{Clock, Effects};

use super::driver::Gateway;
use super::inbox::Obstacle;
use super::{Client, Event};
use crate::queues::connection::Unsent;
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Follows the address in a lookup whose response waits for memory. Earlier releases ignore it.
const AWAIT_MEMORY: &[u8] = &[1];
/// If the replies cannot move to disk, their publisher still has to serve its other clients.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);
const MEMORY_CHECK_PERIOD: Duration = Duration::from_millis(5);

/// Where a client receives replies, until this is dropped.
pub(crate) struct ReplyAddress {
    pub(crate) id: u64,
    /// The routing key for the default exchange.
    pub(crate) name: String,
    gateway: Rc<Gateway>,
}

impl<E: Effects> Client<E> {
    pub(crate) fn open_replies(&self, vhost: &str) -> ReplyAddress {
        let (session, gateway) = (self.session(), self.owner().gateway);
        let mut state = session.state();
        let (name, queue) = names::reply_to(vhost, gateway, state.next_id());
        state.reply_addresses.insert(queue.id, (queue.store, session.id));
        ReplyAddress { id: queue.id.0, name: name.to_string(), gateway: Rc::clone(&session.gateway) }
    }

    /// Whether the address `name` is still open, on any broker.
    pub(crate) async fn has_reply_consumer(&self, vhost: &str, name: &[u8]) -> bool {
        let Some(address) = names::decode(vhost, name) else { return false };
        look_up(&self.session().shard, address, &[]).await
    }
}

impl Gateway {
    /// Let a client publish again once the shard of `address` has memory for more replies.
    pub(super) async fn wait_for_receiver<E: Effects>(
        self: Rc<Self>,
        shard: Rc<ShardServices<E>>,
        address: QueueRef,
        client: ClientId,
    ) {
        look_up(&shard, address, AWAIT_MEMORY).await;
        self.state.borrow_mut().with_inbox(client, |inbox| inbox.release(Obstacle::Replies));
    }
}

/// Ask the gateway of an address whether that is open.
async fn look_up<E: Effects>(shard: &Rc<ShardServices<E>>, address: QueueRef, suffix: &[u8]) -> bool {
    let StoreId::Local(gateway) = address.store else { return false };
    let place = Place::Shard(NodeId(gateway.node), gateway.shard);
    let request = [&postcard::to_vec(&address).expect("plain numbers"), suffix].concat().into();
    pipes::is_alive(&shard.image(), gateway)
        && pipes::call(shard, place, Service::Gateway, request, LOOKUP_TIMEOUT)
            .await
            .is_ok_and(|it| *it == [1])
}

impl Drop for ReplyAddress {
    fn drop(&mut self) {
        self.gateway.state.borrow_mut().reply_addresses.remove(&QueueId(self.id));
    }
}

/// Hand a reply to its client, if that is still there.
pub(crate) fn receive_reply<E: Effects>(shard: &ShardServices<E>, to: QueueRef, message: Message) {
    if let Some((gateway, client)) = find(shard, to) {
        gateway
            .state
            .borrow_mut()
            .with_inbox(client, |inbox| inbox.push(Event::Reply { address: to.id.0, message }));
    }
}

/// Respond to [`look_up`].
pub(crate) async fn serve<E: Effects>(shard: Rc<ShardServices<E>>, request: Bytes) -> Bytes {
    let Ok((address, suffix)) = postcard::take_from_bytes::<QueueRef>(&request) else {
        return vec![0].into();
    };
    let (clock, is_open) = (shard.effects.clock(), || find(&shard, address).is_some());
    if suffix == AWAIT_MEMORY {
        let (unsent, deadline) = (shard.extension(Unsent::default), clock.now() + MEMORY_WAIT_MAX);
        while is_open() && unsent.is_full(&shard) && clock.now() < deadline {
            clock.sleep(MEMORY_CHECK_PERIOD).await;
        }
    }
    vec![u8::from(is_open())].into()
}

fn find<E: Effects>(shard: &ShardServices<E>, address: QueueRef) -> Option<(Rc<Gateway>, u64)> {
    let gateway = shard.existing_extension::<Gateway>()?;
    let (store, client) = *gateway.state.borrow().reply_addresses.get(&address.id)?;
    (store == address.store).then_some((gateway, client))
}
