//! Batches of messages for the `QoS` 0 subscribers of a gateway.

use std::rc::Rc;

use bytes::Bytes;
use model::NodeId;
use queue_types::{GatewayId, Message, TableVersion};
use runtime::Effects;
use serde::{Deserialize, Serialize};

use super::hub::{Hub, Origin, Traffic};
use super::packet::{Request, Response};
use super::peers::path_to;
use super::routing::hub;
use crate::shard::services::ShardServices;

/// A message, and the version of the table that routed it.
pub(crate) type LiveMessage = (TableVersion, Message);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LiveBatch {
    pub(crate) from: GatewayId,
    /// Higher for each later batch of the sender.
    pub(crate) number: u64,
    pub(crate) messages: Vec<LiveMessage>,
}

/// Dropping it lets the sender of a batch send the next one.
pub(crate) struct Receipt {
    pub(super) hub: Rc<Hub>,
    pub(super) origin: Origin,
    pub(super) id: u64,
}

/// Send a batch once, and wait for its receipt. Returns false if the connection ends first.
pub(crate) async fn send_live<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    to: GatewayId,
    batch: LiveBatch,
) -> bool {
    let (hub, path) = (hub(shard), path_to(shard, NodeId(to.node), Traffic::Messages));
    let (listening, response) = hub.listen_once(path);
    hub.request(path, to.shard.into(), Request::Live { id: listening.id, batch });
    matches!(response.await, Ok(Response::Returned(_)))
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.hub.respond(self.origin, self.id, Response::Returned(Bytes::new()));
    }
}
