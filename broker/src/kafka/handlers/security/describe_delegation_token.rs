//! DescribeDelegationToken: lists the tokens that the client may see, with their secrets.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};
use runtime::Effects;
use security::acl::ResourceType;
use security::sasl::delegation::{Token, TokenIssuer};

use super::tokens::{check_login, issuer, split, split_requester};
use crate::kafka::access::Access;
use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::pace::Pace;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeDelegationTokenRequest<'_>,
) -> DescribeDelegationTokenResponse {
    let issuer = match check_login(context).and_then(|()| issuer(shard)) {
        Ok(issuer) => issuer,
        Err(code) => {
            return DescribeDelegationTokenResponse { error_code: code.code(), ..Default::default() };
        }
    };
    charge_unmeasured(shard, context).await;
    let (image, access) = (shard.image(), Access::of(shard, context));
    let owners: Option<BTreeSet<String>> = request.owners.map(|owners| {
        owners.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect()
    });
    // As in Kafka, the filter also matches requesters and renewers.
    let is_wanted =
        |token: &Token| owners.as_ref().is_none_or(|owners| token.principals().any(|it| owners.contains(it)));
    let is_visible = |token: &Token| {
        token.principals().any(|it| context.session.user().is(it))
            || access.has((ResourceType::DelegationToken, &token.id))
            || access.has((ResourceType::User, &token.owner))
    };
    let (mut tokens, mut pace) = (Vec::new(), Pace::default());
    for token in image.access().tokens.iter() {
        if is_wanted(token) && is_visible(token) {
            tokens.push(described(context, &issuer, token));
        }
        pace.worked(token.principals().count()).await;
    }
    DescribeDelegationTokenResponse { tokens, ..Default::default() }
}

fn described(context: &RequestContext, issuer: &TokenIssuer, token: &Token) -> DescribedDelegationToken {
    let (principal_type, principal_name) = split(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) =
        split_requester(context, &token.requester);
    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, principal_name) = split(renewer);
        DescribedDelegationTokenRenewer { principal_type, principal_name }
    });
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issued_ms,
        expiry_timestamp: token.expiry_ms,
        max_timestamp: token.max_ms,
        token_id: token.id.clone(),
        hmac: issuer.hmac(&token.id).into(),
        renewers: renewers.collect(),
    }
}
