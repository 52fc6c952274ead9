//! Which replicas are near a client (KIP-392).

use std::sync::Arc;

use model::NodeId;
use runtime::Effects;

use crate::kafka::cluster::Entrance;
use crate::kafka::request::RequestContext;
use crate::metadata::BrokerImage;
use crate::shard::services::ShardServices;

/// The brokers in the client's rack, if it is to be sent to one of them: not while this one is there itself.
pub(super) fn brokers_near<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    rack: &str,
) -> Option<Arc<[NodeId]>> {
    if rack.is_empty() || !shard.config().reads_from_racks() {
        return None;
    }
    let image = shard.image();
    let is_there = |broker: &BrokerImage| broker.rack.as_deref() == Some(rack);
    if image.broker(shard.identity.node_id).is_some_and(|here| is_there(here)) {
        return None;
    }
    let entrance = Entrance::of(shard, context);
    let there = image.brokers().filter(|broker| is_there(broker)).map(|broker| broker.id);
    let near: Arc<[NodeId]> = there.filter(|id| entrance.serving(shard, &image, *id).is_some()).collect();
    (!near.is_empty()).then_some(near)
}
