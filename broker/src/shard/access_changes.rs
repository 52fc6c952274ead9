//! Commits changes of users and ACLs that Kafka's requests cannot express, from any broker. The caller has authorized them.

use std::rc::Rc;

use bytes::Bytes;
use model::ErrorCode;
use net::protocol::records::MetadataRecord as Wire;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::Effects;
use security::sasl::ScramHash;
use serde::{Deserialize, Serialize};

use super::controller_requests::{across_elections, response_to};
use super::services::ShardServices;
use crate::metadata::{AccessChange, AccessImage, ControllerError};
use crate::peers::api_keys::ACCESS_API_KEY;

/// Which of the changes the controller makes.
#[derive(Serialize, Deserialize)]
pub(crate) enum Condition {
    Always,
    /// None, unless this user still has the imported hash whose credential has this stored key.
    StillImported(String, Vec<u8>),
    /// No credentials for users that exist.
    NewUsers,
}

/// The changes travel as metadata records.
type Request = (Condition, Vec<Bytes>);
type Response = Result<(), (i16, String)>;

fn malformed(cause: impl ToString) -> ControllerError {
    ControllerError::new(ErrorCode::InvalidRequest, cause.to_string())
}

/// Commit the changes in one batch. Afterwards all shards of this broker have them.
pub(crate) async fn commit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    condition: Condition,
    changes: Vec<AccessChange>,
) -> Result<(), ControllerError> {
    let records = changes.into_iter().map(|change| change.into_record().encode(0).map_err(malformed));
    let request: Request = (condition, records.collect::<Result<_, _>>()?);
    let body = Bytes::from(postcard::to_vec(&request).map_err(malformed)?);
    across_elections(shard, || Box::pin(commit_once(shard, body.clone()))).await
}

async fn commit_once<E: Effects>(shard: &Rc<ShardServices<E>>, body: Bytes) -> Result<(), ControllerError> {
    let header = LeaderRequest::Client {
        api_key: ACCESS_API_KEY,
        api_version: 0,
        correlation_id: 0,
        client_id: None,
        is_of_broker: true,
    };
    let Some(response) = response_to(shard, header, body.clone()).await else {
        return commit_here(shard, &body).await;
    };
    postcard::from_bytes::<Response>(&response).map_err(malformed)?.map_err(|(code, message)| {
        ControllerError::new(code.try_into().unwrap_or(ErrorCode::UnknownServerError), message)
    })
}

/// Respond to another broker.
pub(crate) async fn answer<E: Effects>(shard: &Rc<ShardServices<E>>, body: Bytes) -> (LeaderReply, Bytes) {
    if !shard.call_controller(|_, controller| async move { controller.leads_with_quorum().await }).await {
        return (LeaderReply::NotController, Bytes::new());
    }
    let response: Response =
        commit_here(shard, &body).await.map_err(|it| (it.code.code(), it.into_message().unwrap_or_default()));
    let metadata_end =
        shard.call_controller(|_, controller| async move { controller.committed_offset() }).await;
    (LeaderReply::Response { metadata_end }, postcard::to_vec(&response).unwrap_or_default().into())
}

async fn commit_here<E: Effects>(shard: &Rc<ShardServices<E>>, body: &[u8]) -> Result<(), ControllerError> {
    let (condition, records): Request = postcard::from_bytes(body).map_err(malformed)?;
    let changes: Option<Vec<_>> =
        records.iter().map(|record| AccessChange::of(&Wire::decode(record).ok()?)).collect();
    let mut changes = changes.ok_or_else(|| malformed("the active controller does not know this change"))?;
    let decide = move |image: &AccessImage| {
        changes.retain(|change| is_needed(image, &condition, change));
        Ok((changes, ()))
    };
    shard
        .call_controller(
            move |shard, controller| async move { controller.change_access(&shard, decide).await },
        )
        .await
}

/// Kafka refuses a log that adds an ACL twice, or removes an ACL or a credential that does not exist.
fn is_needed(
    AccessImage { acls, users, .. }: &AccessImage,
    condition: &Condition,
    change: &AccessChange,
) -> bool {
    match (condition, change) {
        (Condition::StillImported(user, key), _) => users
            .imported_hash(user)
            .and(users.get(user, ScramHash::Sha256))
            .is_some_and(|it| it.stored_key == *key),
        (_, AccessChange::AddAcl(_, acl)) => !acls.contains(acl),
        (_, AccessChange::RemoveAcl(id)) => acls.contains_id(*id),
        (_, AccessChange::Credential(user, hash, None)) => users.get(user, *hash).is_some(),
        (Condition::NewUsers, AccessChange::Credential(user, ..)) => !users.contains(user),
        _ => true,
    }
}
