//! Requests to a named service on any shard of any broker.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, LocalBoxFuture, select};
use model::{NodeId, PartitionId, TopicId};
use queue_types::{Message, QueueRef, StoreId};
use runtime::{Clock, Effects};
use serde::{Deserialize, Serialize};

use super::hub::{Origin, Traffic};
use super::is_alive;
use super::packet::{Addressee, Request, Response};
use super::peers::path_to;
use super::routing::{hub, send};
use crate::metadata::MetadataImage;
use crate::queues::{gateway, store, topology};
use crate::shard::services::ShardServices;

/// Calls that a shard serves at once for each service. Further ones fail.
const RUNNING_MAX: usize = 65_536;

/// Where a call runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// Shard 0 of a broker.
    Broker(NodeId),
    /// One shard of a broker.
    Shard(NodeId, u16),
    /// The shard that leads a partition.
    Leader(TopicId, PartitionId),
    /// The shard that runs a store.
    Store(StoreId),
}

/// What handles a call. Each service defines its own requests and responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Service {
    Topology,
    Management,
    Store,
    Gateway,
    Streams,
    Shares,
    /// Only for brokers that support `millrace.version` 4.
    Console,
    /// Only for brokers that support `millrace.version` 5, which all do once a limit is set.
    Limits,
}

/// Why a call has no response. It may have run all the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    #[error("the responsible broker is unreachable")]
    Unreachable,
    #[error("the responsible broker did not respond in time")]
    TimedOut,
}

/// Turns the request of a broker into a response. It runs to its end even if the caller gives up.
pub(crate) type Handler<E> = fn(Rc<ShardServices<E>>, NodeId, Bytes) -> LocalBoxFuture<'static, Bytes>;

/// Each running call holds a reference to its handler, which counts them.
struct Handlers<E: Effects>(RefCell<BTreeMap<Service, Rc<Handler<E>>>>);

fn handlers<E: Effects>(shard: &ShardServices<E>) -> Rc<Handlers<E>> {
    shard.extension(|| {
        let built_in: [(Service, Handler<E>); 2] = [
            (Service::Topology, |shard, from, request| Box::pin(topology::serve(shard, from, request))),
            (Service::Gateway, |shard, _, request| Box::pin(gateway::serve(shard, request))),
        ];
        Handlers(RefCell::new(built_in.map(|(service, handler)| (service, Rc::new(handler))).into()))
    })
}

/// Let this shard serve calls to `service`.
pub(crate) fn register<E: Effects>(shard: &Rc<ShardServices<E>>, service: Service, handler: Handler<E>) {
    handlers(shard).0.borrow_mut().insert(service, Rc::new(handler));
}

/// Call a service once. The call fails as soon as its broker is fenced or loses the leadership that `to` names.
pub(crate) async fn call<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    to: Place,
    service: Service,
    request: Bytes,
    timeout: Duration,
) -> Result<Bytes, CallError> {
    let node = to.node(&shard.image()).ok_or(CallError::Unreachable)?;
    let path = path_to(shard, node, Traffic::Calls);
    let (listening, response) = hub(shard).listen_once(path);
    send(shard, path, to.addressee(), Request::Call { id: listening.id, service, body: request });
    let is_fenced = || shard.image().broker(node).is_none_or(|broker| broker.is_fenced);
    let moved = pin!(async {
        let was_fenced = is_fenced();
        while to.node(&shard.image()) == Some(node) && (was_fenced || !is_fenced()) {
            shard.current.image_changed().await;
        }
    });
    let clock = shard.effects.clock();
    match clock.finish_by(clock.now() + timeout, select(response, moved)).await {
        Some(Either::Left((Ok(Response::Returned(body)), _))) => Ok(body),
        Some(_) => Err(CallError::Unreachable),
        None => Err(CallError::TimedOut),
    }
}

/// Send a message to a direct reply-to consumer, at most once.
pub(crate) fn send_reply<E: Effects>(shard: &Rc<ShardServices<E>>, to: QueueRef, message: Message) {
    if let StoreId::Local(gateway) = to.store
        && is_alive(&shard.image(), gateway)
    {
        let path = path_to(shard, NodeId(gateway.node), Traffic::Messages);
        hub(shard).request(path, gateway.shard.into(), Request::Reply { to, message });
    }
}

/// How many direct replies this shard has dropped because they could not be passed on.
pub(crate) fn dropped_replies<E: Effects>(shard: &ShardServices<E>) -> u64 {
    shard.existing_extension::<super::hub::Hub>().map_or(0, |hub| hub.dropped_replies.get())
}

pub(super) fn serve<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    origin: Origin,
    id: u64,
    service: Service,
    request: Bytes,
) {
    let (hub, handler) = (hub(shard), handlers(shard).0.borrow().get(&service).cloned());
    let Some(handler) = handler.filter(|handler| Rc::strong_count(handler) <= RUNNING_MAX) else {
        return hub.respond(origin, id, Response::Broken);
    };
    let here = Rc::clone(shard);
    shard.effects.spawn(async move {
        let response = handler(here, origin.node, request).await;
        hub.respond(origin, id, Response::Returned(response));
    });
}

impl Place {
    fn node(self, image: &MetadataImage) -> Option<NodeId> {
        match self {
            Self::Broker(node) | Self::Shard(node, _) => Some(node),
            Self::Leader(topic, partition) => {
                Some(image.topic_by_id(topic)?.partition(partition)?.leader).filter(|leader| leader.0 >= 0)
            }
            Self::Store(store) => store::leader(image, store).map(|(node, _)| node),
        }
    }

    fn addressee(self) -> Addressee {
        match self {
            Self::Broker(_) => Addressee::Shard(0),
            Self::Shard(_, index) => Addressee::Shard(index.into()),
            Self::Leader(topic, partition) => Addressee::Partition(topic.0, partition.0),
            Self::Store(store) => Addressee::Store(store),
        }
    }
}
