//! CreateDelegationToken: issues a token for the client, or for another user (KIP-373).

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Uuid;
use net::protocol::ErrorCode;
use net::protocol::create_delegation_token::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use runtime::{Clock, Effects};
use security::acl::ResourceType;
use security::sasl::delegation::Token;
use serde_json::json;

use super::tokens::{check_login, error_timestamp, issuer, split, split_requester};
use crate::config::memory_plan::BESIDE_SHARE;
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::decide;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: CreateDelegationTokenRequest<'_>,
) -> CreateDelegationTokenResponse {
    let requester = context.session.user().to_string();
    let mut response = CreateDelegationTokenResponse::default();
    (response.token_requester_principal_type, response.token_requester_principal_name) =
        split_requester(context, &requester);
    (response.principal_type, response.principal_name) = match request.owner_principal_name {
        None | Some("") => split(&requester),
        Some(name) => (request.owner_principal_type.unwrap_or_default().to_owned(), name.to_owned()),
    };
    let created =
        create(shard, context, &request, (&response.principal_type, &response.principal_name)).await;
    [response.issue_timestamp_ms, response.expiry_timestamp_ms, response.max_timestamp_ms] = match created {
        Ok((token, hmac)) => {
            (response.token_id, response.hmac) = (token.id, hmac.into());
            [token.issued_ms, token.expiry_ms, token.max_ms]
        }
        Err(code) => {
            response.error_code = code.code();
            [error_timestamp(code); 3]
        }
    };
    response
}

/// The committed token and its secret.
async fn create<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &CreateDelegationTokenRequest<'_>,
    (owner_type, owner_name): (&str, &str),
) -> Result<(Token, Vec<u8>), ErrorCode> {
    check_login(context)?;
    let (access, requester) = (Access::of(shard, context), context.session.user().clone());
    let owner = format!("{owner_type}:{owner_name}");
    if !requester.is(&owner) {
        access.check((ResourceType::User, &owner))?;
    }
    // Kafka accepts an owner of any type, but only users can log in here.
    if owner_type != "User" || request.renewers.iter().any(|it| it.principal_type != "User") {
        return Err(ErrorCode::InvalidPrincipalType);
    }
    let issuer = issuer(shard)?;
    if !shard.image().supports_tokens() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let id = Uuid::from_random(security::random_bytes()).to_string();
    let renewers = request.renewers.iter().map(|it| format!("User:{}", it.principal_name)).collect();
    let (hmac, now_ms) = (issuer.hmac(&id), shard.effects.clock().unix_ms());
    let token = issuer.issue(id, owner, &requester, renewers, request.max_lifetime_ms, now_ms);
    let bytes_max = shard.config().memory_per_shard_bytes() / BESIDE_SHARE;
    let created = shard.call_controller(move |shard, controller| async move {
        controller.change_access(&shard, |image| decide::tokens::create(image, token, bytes_max)).await
    });
    let token = created.await.map_err(|error| error.code)?;
    let Token { id, owner, renewers, expiry_ms, .. } = &token;
    access.audit(
        "token_created",
        || json!({"token_id": id, "owner": owner, "renewers": renewers, "expiry_ms": expiry_ms}),
    );
    Ok((token, hmac))
}
