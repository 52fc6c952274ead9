//! Takes pointers and claims to the active controller. The bodies are JSON, so that a later release can add fields.

use std::rc::Rc;

use bytes::Bytes;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::Effects;
use tiering::{Claim, Remote};

use crate::metadata::decide::tiers::TierRequest;
use crate::peers::api_keys::TIERS_API_KEY;
use crate::shard::controller_requests::response_to;
use crate::shard::services::ShardServices;

const HEADER: LeaderRequest = LeaderRequest::Client {
    api_key: TIERS_API_KEY,
    api_version: 0,
    correlation_id: 0,
    client_id: None,
    is_of_broker: true,
};

/// Afterwards all shards of this broker have the change. After an error it may have been committed too.
pub(crate) async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: TierRequest,
) -> Result<Claim, tiering::Error> {
    let outcome = match response_to(shard, HEADER, serde_json::json!(request).to_string().into()).await {
        Some(response) => serde_json::from_slice(&response).unwrap_or_else(|error| Err(error.to_string())),
        None => commit(shard, request).await,
    };
    outcome.map_err(tiering::Error::Controller)
}

/// Prove that the prefix is this cluster's.
pub(crate) async fn claim<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    remote: &Remote<E>,
) -> Result<Claim, tiering::Error> {
    let claiming = remote.claim(async || ask(shard, TierRequest::Claim(shard.effects.random())).await);
    remote.unless_stalled(Box::pin(claiming)).await
}

pub(crate) async fn answer_node<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    body: Bytes,
) -> (LeaderReply, Bytes) {
    if !shard.call_controller(|_, controller| async move { controller.leads_with_quorum().await }).await {
        return (LeaderReply::NotController, Bytes::new());
    }
    let outcome = match serde_json::from_slice(&body) {
        Ok(request) => commit(shard, request).await,
        Err(error) => Err(error.to_string()),
    };
    let metadata_end =
        shard.call_controller(|_, controller| async move { controller.committed_offset() }).await;
    (LeaderReply::Response { metadata_end }, serde_json::json!(outcome).to_string().into())
}

async fn commit<E: Effects>(shard: &Rc<ShardServices<E>>, request: TierRequest) -> Result<Claim, String> {
    let outcome = shard.call_controller(move |shard, controller| async move {
        let change = controller.change_all(&shard, &[], |image, facts| {
            request.decide(image, facts).map(|(entries, claim)| (Vec::new(), entries, claim))
        });
        change.await
    });
    outcome
        .await
        .map_err(|error| if error.message.is_empty() { error.code.to_string() } else { error.message })
}
