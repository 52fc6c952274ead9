//! Decides changes of delegation tokens. Their rules are in the crate `security`.

use net::protocol::ErrorCode;
use security::sasl::delegation::{Token, TokenError};

use super::access::AccessDecision;
use crate::metadata::{AccessChange, AccessImage, ControllerError};

/// The limit for all tokens, however much memory there is. It also bounds a response that lists them.
const BYTES_MAX: usize = 4 << 20;
/// The tokens that one batch removes.
const REMOVED_MAX: usize = 1_000;

/// Add a token. That needs no ACL, so tokens get at most a quarter of the memory for metadata.
pub(crate) fn create(image: &AccessImage, token: Token, metadata_bytes_max: usize) -> AccessDecision<Token> {
    image.tokens.check_limit(&token, BYTES_MAX.min(metadata_bytes_max / 4)).map_err(refusal)?;
    Ok((vec![AccessChange::Token(token.clone())], token))
}

/// Replace a token with what `change` makes of it, or remove it. The outcome is its new expiry.
pub(crate) fn alter(
    image: &AccessImage,
    id: String,
    change: impl FnOnce(&Token) -> Result<Option<Token>, TokenError>,
) -> AccessDecision<Option<i64>> {
    let changed = image.tokens.get(&id).ok_or(TokenError::NotFound).and_then(change).map_err(refusal)?;
    let expiry_ms = changed.as_ref().map(|token| token.expiry_ms);
    Ok((vec![changed.map_or(AccessChange::RemoveToken(id), AccessChange::Token)], expiry_ms))
}

/// Remove one batch of expired tokens. The outcome is their number.
pub(crate) fn remove_expired(image: &AccessImage, now_ms: i64) -> (Vec<AccessChange>, usize) {
    let expired = image.tokens.iter().filter(|token| token.time_left(now_ms).is_none()).take(REMOVED_MAX);
    let changes: Vec<_> = expired.map(|token| AccessChange::RemoveToken(token.id.clone())).collect();
    let count = changes.len();
    (changes, count)
}

/// The responses of these APIs have no message.
fn refusal(error: TokenError) -> ControllerError {
    let code = match error {
        TokenError::NotFound => ErrorCode::DelegationTokenNotFound,
        TokenError::Expired => ErrorCode::DelegationTokenExpired,
        TokenError::NotRenewer => ErrorCode::DelegationTokenOwnerMismatch,
        TokenError::OverLimit => ErrorCode::PolicyViolation,
    };
    ControllerError::new(code, "")
}
