//! A node whose only role is controller. As in Kafka it does not register as a broker, so it gets no replicas and clients never hear
//! of it.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::bail;
use model::NodeId;
use runtime::{Clock, Effects};

use crate::controller::Controller;
use crate::metadata::MetadataImage;
use crate::node::address::make_known;
use crate::node::disk_watch::watch_disks;
use crate::shard::services::ShardServices;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Refuse to drop the broker role of a node that has replicas.
///
/// # Errors
/// It has some.
pub(super) fn check_no_replicas(image: &MetadataImage, node: NodeId) -> anyhow::Result<()> {
    match image.partitions_on(node).count() {
        0 => Ok(()),
        count => bail!(
            "process.roles is controller, but node {node} has replicas of {count} partition(s): start it with the broker role, and move them to other brokers first"
        ),
    }
}

/// Keep the quorum informed of this node's address and send heartbeats until it stops. `bound` has the controller listener's address.
pub(super) async fn run<E: Effects>(
    services: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    bound: Vec<SocketAddr>,
) {
    if controller.others().await.is_err() || make_known(&services, &controller, &bound).await.is_none() {
        return;
    }
    services.effects.spawn(watch_disks(Rc::clone(&services), Rc::clone(&controller)));
    while !services.stopping() && !controller.is_leaving() {
        if !controller.is_disk_stalled() {
            controller.send_controller_heartbeat(&services).await;
        }
        services.effects.clock().sleep(HEARTBEAT_INTERVAL).await;
    }
}
