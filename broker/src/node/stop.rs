//! The stop of a node: answers what was taken, closes the logs, and lets clients read their answers.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use model::DirectoryId;
use runtime::{Clock, Effects};
use storage::StorageError;

use crate::node::presence::leave;
use crate::node::shard::Shard;
use crate::shard::services::ShardServices;

/// For how long a stop starts checkpoints, unless their number is set. On a slow volume, even a few hundred could outlast a supervisor's wait.
const CHECKPOINTS_TIME_MAX: Duration = Duration::from_secs(10);

/// End the broker in order; run on shard 0.
pub async fn take_down<E: Effects>(shard: &Rc<Shard<E>>) {
    super::queues::close_clients(shard).await;
    leave(&shard.services).await;
    shard
        .call_all(|shard| async move {
            begin_stop(&shard.services);
            shard.connections.drain(&shard.services).await;
        })
        .await;
    super::queues::stop_stores(shard).await;
    // Nobody can be told any more what becomes of an append.
    shard.call_all(|shard| async move { shard.services.current.refuse_appends() }).await;
    let closed = close_logs(shard).await;
    let mut unclean = BTreeSet::new();
    for (directory, outcome) in closed.into_iter().flatten() {
        if let Err(error) = outcome {
            tracing::error!(%error, "the logs could not be closed cleanly; the next start will recover them");
            unclean.insert(directory);
        }
    }
    let ShardServices { logs, effects, .. } = &*shard.services;
    for dir in logs.dirs().all().iter().filter(|dir| !unclean.contains(&dir.directory_id())) {
        if let Err(error) = dir.mark_clean(effects).await {
            tracing::error!(%error, "the clean-shutdown marker could not be written");
        }
    }
    shard.call_all(|shard| async move { shard.connections.wait_until_closed(&shard.services).await }).await;
    shard.call_all(|shard| async move { shard.connections.ended.notify_all() }).await;
}

/// Close the logs of all shards. Too many checkpoints would take longer than a supervisor waits, so they are left out.
async fn close_logs<E: Effects>(shard: &Rc<Shard<E>>) -> Vec<Vec<(DirectoryId, Result<(), StorageError>)>> {
    let due = shard.call_all(|shard| async move {
        shard.services.replicas.deferred_opens_ended().await;
        shard.services.logs.checkpoints_due()
    });
    let logs: usize = due.await.into_iter().sum();
    if logs <= shard.services.config().stop_checkpoints_max() {
        if shard.services.config().is_set("millrace.stop.checkpoints.max") {
            return shard.call_all(|shard| async move { shard.services.logs.close().await }).await;
        }
        let deadline = shard.services.effects.clock().now() + CHECKPOINTS_TIME_MAX;
        return shard
            .call_all(move |shard| async move { shard.services.logs.close_by(deadline).await })
            .await;
    }
    tracing::info!(
        logs,
        "more logs have changed than millrace.stop.checkpoints.max; flushing them without checkpoints"
    );
    shard.call_all(|shard| async move { shard.services.logs.close_quickly().await }).await
}

fn begin_stop<E: Effects>(services: &ShardServices<E>) {
    services.current.stop();
    services.replicas.stop();
    // Members that wait for a rebalance would otherwise hold up the end.
    services.coordinators.stop();
}
