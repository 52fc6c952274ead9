//! What the node does for a secured admin port.

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::{Clock, Effects};
use security::SecurityProtocol;

use crate::config::{BrokerConfig, NodeRole};
use crate::metrics::StatsBoard;
use crate::shard::services::ShardServices;

/// A node can become current without a new image.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pass every change of the users and ACLs to the admin threads, if they need them. Call it on shard 0.
pub(super) fn start_publishing<E: Effects>(shard: &Rc<ShardServices<E>>, board: &Arc<StatsBoard>) {
    if shard.config().admin_protocol() != SecurityProtocol::Plaintext {
        // Before the node reports that it is ready.
        board.publish_access(shard.image().access().clone(), has_caught_up(shard));
        shard.effects.spawn(publish(Rc::clone(shard), Arc::clone(board)));
    }
}

async fn publish<E: Effects>(shard: Rc<ShardServices<E>>, board: Arc<StatsBoard>) {
    let (clock, mut is_current) = (shard.effects.clock(), false);
    while !shard.stopping() {
        is_current |= has_caught_up(&shard);
        board.publish_access(shard.image().access().clone(), is_current);
        clock.finish_by(clock.now() + RECHECK_INTERVAL, pin!(shard.current.image_changed())).await;
    }
}

/// Whether this node has learned what was decided while it was down.
pub(super) fn has_caught_up<E: Effects>(shard: &ShardServices<E>) -> bool {
    if shard.config().quorum().role == NodeRole::Controller {
        // It never registers, so all that it can tell is that it follows the active controller.
        return shard.controller.as_ref().is_some_and(|controller| controller.leader().is_some());
    }
    !shard.replicas.may_lag()
}

/// The address for the banner, with its scheme if that is not `http`.
pub(super) fn shown_address(config: &BrokerConfig, address: SocketAddr) -> String {
    match config.admin_protocol() {
        SecurityProtocol::Ssl | SecurityProtocol::SaslSsl => format!("https://{address}"),
        SecurityProtocol::Plaintext | SecurityProtocol::SaslPlaintext => address.to_string(),
    }
}
