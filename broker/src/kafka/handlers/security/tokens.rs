//! What the handlers for delegation tokens share.

use std::rc::Rc;
use std::sync::Arc;

use net::protocol::ErrorCode;
use runtime::{Clock, Effects};
use security::Principal;
use security::sasl::delegation::{Token, TokenError, TokenIssuer};
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::pace::Pace;
use crate::kafka::request::RequestContext;
use crate::metadata::decide;
use crate::shard::controller_requests::authoritative_image;
use crate::shard::services::ShardServices;

/// The first version of the responses that name a token's requester.
const VERSION_REQUESTER: i16 = 3;

pub(super) fn check_login(context: &RequestContext) -> Result<(), ErrorCode> {
    if context.session.may_manage_tokens() {
        Ok(())
    } else {
        Err(ErrorCode::DelegationTokenRequestNotAllowed)
    }
}

pub(super) fn issuer<E: Effects>(shard: &ShardServices<E>) -> Result<Arc<TokenIssuer>, ErrorCode> {
    shard.current.guard.security.token_issuer.clone().ok_or(ErrorCode::DelegationTokenAuthDisabled)
}

/// The type and name of a principal.
pub(super) fn split(principal: &str) -> (String, String) {
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    (kind.to_owned(), name.to_owned())
}

/// The same for a requester, which older versions leave out.
pub(super) fn split_requester(context: &RequestContext, requester: &str) -> (String, String) {
    if context.api_version >= VERSION_REQUESTER { split(requester) } else { Default::default() }
}

/// The value of the timestamps in a response with this error. Kafka's broker sends -1 and its controller 0.
pub(super) const fn error_timestamp(code: ErrorCode) -> i64 {
    match code {
        ErrorCode::DelegationTokenRequestNotAllowed
        | ErrorCode::DelegationTokenAuthorizationFailed
        | ErrorCode::InvalidPrincipalType => -1,
        _ => 0,
    }
}

/// Change or remove the token with this secret, and audit that as `event`. `change` also gets the client and the current time.
/// Returns the new expiry, unless the token is removed.
pub(super) async fn alter<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    hmac: &[u8],
    event: &str,
    change: impl FnOnce(&TokenIssuer, &Token, &Principal, i64) -> Result<Option<Token>, TokenError>
    + Send
    + 'static,
) -> Result<Option<i64>, ErrorCode> {
    check_login(context)?;
    let issuer = issuer(shard)?;
    let token = find(shard, &issuer, hmac).await?;
    let (id, client) = (token.id.clone(), context.session.user().clone());
    let changed = shard.call_controller(move |shard, controller| async move {
        let change = |token: &Token| change(&issuer, token, &client, shard.effects.clock().unix_ms());
        controller.change_access(&shard, |image| decide::tokens::alter(image, id, change)).await
    });
    let expiry_ms = changed.await.map_err(|error| error.code)?;
    Access::of(shard, context)
        .audit(event, || json!({"token_id": token.id, "owner": token.owner, "expiry_ms": expiry_ms}));
    Ok(expiry_ms)
}

/// The metadata has no secrets, so this computes each token's.
async fn find<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    issuer: &TokenIssuer,
    hmac: &[u8],
) -> Result<Token, ErrorCode> {
    let image = authoritative_image(shard).await.map_err(|error| error.code)?;
    let mut pace = Pace::default();
    for token in image.access().tokens.iter() {
        if issuer.is_hmac_of(token, hmac) {
            return Ok(token.clone());
        }
        pace.worked(1).await;
    }
    Err(ErrorCode::DelegationTokenNotFound)
}
