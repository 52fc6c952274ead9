//! What the nodes of this cluster ask each other about links. The bodies are JSON, so that a later release can add fields.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::join_all;
use model::{ErrorCode, NodeId, Offset};
use replication::link::{LeaderReply, LeaderRequest};
use runtime::Effects;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::api::{LinkStatus, Query};
use super::{Links, control};
use crate::coordination::groups::copied_offsets::{CopiedOffsets, LocalUse};
use crate::coordination::groups::{GroupCoordinator, ListRequest, Request};
use crate::metadata::ControllerError;
use crate::partitions::{brokers, groups};
use crate::peers::Traffic;
use crate::peers::api_keys::LINKS_API_KEY;
use crate::shard::controller_requests::response_to;
use crate::shard::services::ShardServices;

const REQUEST: LeaderRequest = LeaderRequest::Client {
    api_key: LINKS_API_KEY,
    api_version: 0,
    correlation_id: 0,
    client_id: None,
    is_of_broker: true,
};

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    /// To a leader, with the name of a link. It returns a [`super::copy::Progress`] for each partition.
    Progress(String),
    /// To a coordinator. It returns a [`Stored`] for each group.
    Offsets(Vec<CopiedOffsets>),
    /// To a coordinator. It returns the groups that have only copied offsets, or `None` if it is not ready.
    CopiedGroups,
    /// To a coordinator. It deletes the groups' copied offsets in these mirrors, and returns whether that has succeeded.
    DeleteCopied { groups: Vec<String>, topics: BTreeSet<String> },
    /// To the active controller.
    Status(Query),
}

/// An error is the name of its code.
pub(super) type Stored = Result<LocalUse, String>;

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("it is plain data").into()
}

/// Ask a broker, which may be this one.
pub(super) async fn ask<E: Effects, T: DeserializeOwned + Send + 'static>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    call: &Call,
) -> anyhow::Result<T> {
    let answer = match node == shard.identity.node_id {
        true => {
            super::within(&shard.effects, brokers::PATIENCE, Box::pin(answer_node(shard, &encode(call))))
                .await
        }
        false => brokers::ask_on(shard, Traffic::Control, node, REQUEST, vec![encode(call)]).await,
    };
    let decoded = shard.effects.compute(|| serde_json::from_slice(&answer?.1).ok()).await?;
    decoded.with_context(|| format!("broker {node} of this cluster does not respond"))
}

/// The status that the active controller has.
pub(crate) async fn status<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    query: Query,
) -> Result<Vec<LinkStatus>, ControllerError> {
    if shard.image().links().next().is_none()
        && !shard.image().supports_level(crate::metadata::RECOVERY_LEVEL)
    {
        return Ok(Vec::new());
    }
    let call = encode(&Call::Status(query));
    let answer = match response_to(shard, REQUEST, call.clone()).await {
        Some(answer) => answer,
        None => answer_node(shard, &call).await.1,
    };
    serde_json::from_slice(&answer)
        .map_err(|_| ControllerError::new(ErrorCode::RequestTimedOut, "No active controller has responded."))
}

pub(crate) async fn answer_node<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    body: &[u8],
) -> (LeaderReply, Bytes) {
    let answer = match serde_json::from_slice(body) {
        Ok(Call::Progress(link)) => {
            let all = shard
                .call_all(move |shard| async move {
                    Links::of(&shard)
                        .map(|it| it.copiers.borrow_mut().progress(&shard, &link))
                        .unwrap_or_default()
                })
                .await;
            shard.effects.compute(move || encode(&all.concat())).await.unwrap_or_default()
        }
        Ok(Call::Offsets(all)) => encode(&join_all(all.into_iter().map(|it| store(shard, it))).await),
        Ok(Call::CopiedGroups) => encode(&copied_groups(shard).await),
        Ok(Call::DeleteCopied { groups, topics }) => {
            encode(&delete_copied(shard, &groups, Arc::new(topics)).await)
        }
        Ok(Call::Status(query)) => match shard.call(0, |shard| control::status(shard, query)).await {
            Some(links) => encode(&links),
            None => return (LeaderReply::NotController, Bytes::new()),
        },
        Err(_) => Bytes::new(),
    };
    (LeaderReply::Response { metadata_end: Offset::ZERO }, answer)
}

async fn store<E: Effects>(shard: &Rc<ShardServices<E>>, offsets: CopiedOffsets) -> Stored {
    let stored = groups::call(shard, &offsets.group.clone(), move |groups, token| {
        groups.copy_offsets(token, &offsets)
    })
    .await;
    stored.map_err(|error| groups::group_error_code(error).name().to_owned())
}

async fn copied_groups<E: Effects>(shard: &Rc<ShardServices<E>>) -> Option<Vec<String>> {
    let of_shards = shard.call_all(|shard| async move {
        let mut copied = Vec::new();
        for listed in shard.coordinators.groups.ask_all(&Request::List(ListRequest::default())).await {
            for group in listed.into_list().ok()?.into_iter().filter(|it| it.protocol_type.is_empty()) {
                if groups::inspect(&shard, &group.group_id, GroupCoordinator::is_only_copied).await.ok()? {
                    copied.push(group.group_id);
                }
                runtime::yield_now().await;
            }
        }
        Some(copied)
    });
    Some(Option::<Vec<_>>::from_iter(of_shards.await)?.concat())
}

async fn delete_copied<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    ids: &[String],
    topics: Arc<BTreeSet<String>>,
) -> bool {
    let deletions = ids.iter().map(|id| {
        let (group, topics) = (id.clone(), Arc::clone(&topics));
        groups::call(shard, id, move |groups, token| groups.delete_copied(token, &group, &topics))
    });
    join_all(deletions).await.iter().all(Result::is_ok)
}
