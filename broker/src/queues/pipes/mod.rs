//! Links from gateways and stores to any store, and calls to services, across shards and brokers.

use model::NodeId;
use queue_types::{GatewayId, StoreId};
use runtime::Effects;

use crate::metadata::{BrokerImage, MetadataImage};
use crate::shard::services::ShardServices;

mod calls;
#[cfg(test)]
mod format_test;
mod hub;
mod link;
mod live;
mod packet;
mod peers;
mod routing;

pub(crate) use calls::{CallError, Place, Service, call, dropped_replies, register, send_reply};
pub(crate) use link::{Link, LinkEvent};
pub(crate) use live::{LiveBatch, LiveMessage, Receipt, send_live};
pub(crate) use packet::PREFACE;
pub(crate) use peers::serve_peer;
pub(crate) use routing::{emit, store_stopped};

/// An incarnation is the broker epoch, followed by this many random bits. The epoch orders the starts of a broker. The bits tell them
/// apart if a single broker crashes before its registration is durable.
const RANDOM_BITS: u32 = 24;

/// This shard's identity. It is only valid once this start of the broker is registered.
pub(crate) fn gateway_id<E: Effects>(shard: &ShardServices<E>) -> GatewayId {
    let (node, image) = (shard.identity.node_id, shard.image());
    GatewayId {
        node: node.0,
        incarnation: image.broker(node).map_or(0, |broker| incarnation_of(&image, broker)),
        shard: u16::try_from(shard.index).expect("there is one shard for each core"),
    }
}

/// False if the gateway's broker is unknown, fenced, or has restarted. An image that is older than its registration counts it as alive.
pub(crate) fn is_alive(image: &MetadataImage, gateway: GatewayId) -> bool {
    image.broker(NodeId(gateway.node)).is_some_and(|broker| {
        let registered = incarnation_of(image, broker);
        registered >> RANDOM_BITS < gateway.incarnation >> RANDOM_BITS
            || (registered == gateway.incarnation && !broker.is_fenced)
    })
}

/// Whether a newer image could show the gateway's broker as unfenced, and this one does not.
pub(crate) fn awaits_unfencing(image: &MetadataImage, gateway: GatewayId) -> bool {
    image.broker(NodeId(gateway.node)).is_none_or(|broker| {
        let registered = incarnation_of(image, broker);
        registered >> RANDOM_BITS < gateway.incarnation >> RANDOM_BITS
            || (registered == gateway.incarnation && broker.is_fenced && !broker.is_leaving)
    })
}

/// Whether a store has ended with its broker.
pub(crate) fn is_gone(image: &MetadataImage, store: StoreId) -> bool {
    matches!(store, StoreId::Local(gateway) if !is_alive(image, gateway))
}

/// In a restored cluster it is above all that the restored logs name.
fn incarnation_of(image: &MetadataImage, broker: &BrokerImage) -> u64 {
    let [.., a, b, c] = broker.incarnation.0;
    image.lasting_offset(model::Offset(broker.epoch.0)).0.cast_unsigned() << RANDOM_BITS
        | u64::from(u32::from_be_bytes([0, a, b, c]))
}
