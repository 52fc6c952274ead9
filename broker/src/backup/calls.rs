//! What the active controller asks of brokers for a backup or a restore. Bodies are in postcard, because they can name every partition.

use std::rc::Rc;

use bytes::Bytes;
use model::NodeId;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiering::Claim;
use tiering::backup::{Order, Window};

use super::{leaders, restore};
use crate::partitions::brokers::ask_on;
use crate::peers::Traffic;
use crate::peers::api_keys::BACKUP_API_KEY;
use crate::shard::services::ShardServices;

const REQUEST: LeaderRequest = LeaderRequest::Client {
    api_key: BACKUP_API_KEY,
    api_version: 0,
    correlation_id: 0,
    client_id: None,
    is_of_broker: true,
};

/// A larger body is decoded on a worker thread.
const INLINE_BYTES_MAX: usize = 4 << 10;

/// Each returns a `Result<_, String>`. A new call goes at the end.
#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    /// It returns the monotonic clock, in nanoseconds.
    Clock,
    /// Mark the led partitions for the instant in this window. It returns whether that was in time.
    Mark { attempt: u64, window: Window },
    /// Begin to upload.
    Copy { attempt: u64, orders: Vec<Order> },
    /// It returns the shards' reports once all have ended, and otherwise `None`. An attempt that is not polled is given up.
    Poll { attempt: u64 },
    /// It returns the bytes in the bucket and the upload lag, of the tiered partitions that the broker leads.
    Tiers,
    /// It returns whether all replicas are restored.
    HasLoaded,
    /// Abort the transactions that were open at the restored point. It returns the partitions of `__transaction_state` that are done.
    AbortTransactions,
    /// Check that the broker's bucket is the controller's.
    FindClaim(Claim),
}

fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("it is plain data").into()
}

async fn encode_large<E: Effects>(shard: &ShardServices<E>, value: impl Serialize + Send + 'static) -> Bytes {
    shard.effects.compute(move || encode(&value)).await.unwrap_or_default()
}

async fn decode<E: Effects, T: DeserializeOwned + Send + 'static>(
    shard: &ShardServices<E>,
    body: Bytes,
) -> Option<T> {
    if body.len() <= INLINE_BYTES_MAX {
        return postcard::from_bytes(&body).ok();
    }
    shard.effects.compute(move || postcard::from_bytes(&body).ok()).await.ok()?
}

/// Ask a broker, which may be this one. An error is a clause that names it.
pub(super) async fn ask<E: Effects, T: DeserializeOwned + Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    call: Call,
) -> Result<T, String> {
    // Large bodies must not delay transaction markers.
    let traffic =
        if matches!(call, Call::Copy { .. } | Call::Poll { .. }) { Traffic::Reads } else { Traffic::Control };
    let body =
        if matches!(call, Call::Copy { .. }) { encode_large(shard, call).await } else { encode(&call) };
    let answer = if node == shard.identity.node_id {
        Some(Box::pin(answer_node(shard, body)).await)
    } else {
        let asked = Box::pin(ask_on(shard, traffic, node, REQUEST, vec![body])).await;
        asked.filter(|(reply, _)| matches!(reply, LeaderReply::Response { .. })).map(|(_, body)| body)
    };
    let outcome: Option<Result<T, String>> = decode(shard, answer.unwrap_or_default()).await;
    outcome
        .ok_or_else(|| format!("broker {node} does not respond"))?
        .map_err(|cause| format!("broker {node}: {cause}"))
}

pub(crate) async fn answer_node<E: Effects>(shard: &Rc<ShardServices<E>>, body: Bytes) -> Bytes {
    match decode(shard, body).await {
        Some(Call::Clock) => encode(&Ok::<u64, String>(shard.effects.clock().now().0)),
        Some(Call::Mark { attempt, window }) => encode(&leaders::mark(shard, attempt, window).await),
        Some(Call::Copy { attempt, orders }) => encode(&leaders::copy(shard, attempt, orders).await),
        Some(Call::Poll { attempt }) => encode_large(shard, leaders::poll(shard, attempt).await).await,
        Some(Call::Tiers) => {
            let all = shard.call_all(|shard| async move { crate::tiers::stats(&shard) }).await;
            let sums = all.iter().fold((0, 0), |sum, it| (sum.0 + it.remote_bytes, sum.1 + it.lag_bytes));
            encode(&Ok::<(u64, u64), String>(sums))
        }
        Some(Call::HasLoaded) => encode(&restore::has_loaded(shard).await),
        Some(Call::FindClaim(claim)) => encode(&leaders::find_claim(shard, claim).await),
        Some(Call::AbortTransactions) => encode(&restore::abort_transactions(shard).await),
        None => Bytes::new(),
    }
}
