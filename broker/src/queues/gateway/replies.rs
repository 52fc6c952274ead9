//! Direct reply-to: an address names its gateway, and messages for it go straight to the client's inbox, at most once.

use std::rc::Rc;
use std::time::Duration;

use ::topology::names;
use bytes::Bytes;
use model::NodeId;
use queue_types::{Message, QueueId, QueueRef, StoreId};
use runtime::Effects;

use super::driver::Gateway;
use super::{Client, Event};
use crate::queues::pipes::{self, Place, Service};
use crate::shard::services::ShardServices;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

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
        let Some(queue @ QueueRef { store: StoreId::Local(gateway), .. }) = names::decode(vhost, name) else {
            return false;
        };
        let (shard, place) = (&self.session().shard, Place::Shard(NodeId(gateway.node), gateway.shard));
        let request = postcard::to_stdvec(&queue).expect("plain numbers").into();
        pipes::is_alive(&shard.image(), gateway)
            && pipes::call(shard, place, Service::Gateway, request, LOOKUP_TIMEOUT)
                .await
                .is_ok_and(|it| *it == [1])
    }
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

/// Respond to [`Client::has_reply_consumer`].
pub(crate) fn serve<E: Effects>(shard: &ShardServices<E>, request: &[u8]) -> Bytes {
    let is_open = postcard::from_bytes(request).is_ok_and(|address| find(shard, address).is_some());
    vec![u8::from(is_open)].into()
}

fn find<E: Effects>(shard: &ShardServices<E>, address: QueueRef) -> Option<(Rc<Gateway>, u64)> {
    let gateway = shard.existing_extension::<Gateway>()?;
    let (store, client) = *gateway.state.borrow().reply_addresses.get(&address.id)?;
    (store == address.store).then_some((gateway, client))
}
