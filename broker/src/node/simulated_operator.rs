//! Operations of the management API for the simulator, whose nodes have no HTTP server. They skip the access checks.

use std::rc::Rc;

use ::topology::Change;
use queue_types::Target;
use runtime::Effects;

use crate::queues::gateway::Client;
use crate::queues::topology;
use crate::shard::services::ShardServices;

/// Change the topology. Returns whether the change is known to be in effect.
pub async fn change_topology<E: Effects>(shard: &Rc<ShardServices<E>>, change: Change) -> bool {
    Box::pin(topology::change_for(shard, change, None)).await.is_ok()
}

/// Redrive all dead letters in a queue of the virtual host `/`. Returns whether that is known to have begun.
pub async fn redrive<E: Effects>(shard: &Rc<ShardServices<E>>, queue: &str) -> bool {
    let Ok(table) = topology::current(shard).await else { return false };
    let target = table.access_queue("/", queue, None).map(|queue| queue.target.clone());
    let Ok(Target::Queue(queue)) = target else { return false };
    Client::new(shard).redrive(queue, u64::MAX).await.is_ok()
}
