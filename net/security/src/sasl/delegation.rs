//! Delegation tokens (KIP-48, KIP-373): temporary SCRAM logins that act as their owner. Pure; times are Unix milliseconds.
//!
//! A token's secret is never stored. It is the HMAC of the token's id under a key that all nodes share.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use ring::hmac;
use rpds::RedBlackTreeMapSync;

use crate::Principal;

/// The limit for one token with the names of its principals.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The approximate memory of a token, and of each of its strings, without their text.
const TOKEN_OVERHEAD_BYTES: usize = 256;
const STRING_OVERHEAD_BYTES: usize = 24;

/// What is stored of a token. Principals have the form `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// The user name of its SCRAM login.
    pub id: String,
    /// The principal that its holder acts as.
    pub owner: String,
    /// The principal that created it.
    pub requester: String,
    /// The principals besides the owner that may renew and expire it.
    pub renewers: Vec<String>,
    /// When it was created.
    pub issued_ms: i64,
    /// When it expires unless it is renewed.
    pub expiry_ms: i64,
    /// The latest possible expiry.
    pub max_ms: i64,
}

/// Why a token cannot be created or changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenError {
    /// No token has this id.
    NotFound,
    /// It has expired.
    Expired,
    /// The client is neither its owner nor one of its renewers.
    NotRenewer,
    /// The token is too large, or the tokens have reached their memory limit.
    OverLimit,
}

impl Token {
    /// Its owner, requester and renewers. They may describe it without an ACL.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        [&self.owner, &self.requester].into_iter().chain(&self.renewers).map(String::as_str)
    }

    /// How long it stays valid, or `None` if it has expired.
    #[must_use]
    pub fn time_left(&self, now_ms: i64) -> Option<Duration> {
        let left_ms = self.expiry_ms.min(self.max_ms).saturating_sub(now_ms);
        (left_ms > 0).then(|| Duration::from_millis(left_ms.unsigned_abs()))
    }

    /// The token with its expiry `period_ms` from now. A negative period gives `None`: the token is to be removed.
    ///
    /// # Errors
    /// The client may not change it, or it has expired.
    pub fn expire(
        &self,
        client: &Principal,
        period_ms: i64,
        now_ms: i64,
    ) -> Result<Option<Self>, TokenError> {
        self.check_renewer(client)?;
        (period_ms >= 0).then(|| self.valid_for(period_ms, now_ms)).transpose()
    }

    fn valid_for(&self, period_ms: i64, now_ms: i64) -> Result<Self, TokenError> {
        self.time_left(now_ms).ok_or(TokenError::Expired)?;
        Ok(Self { expiry_ms: now_ms.saturating_add(period_ms).min(self.max_ms), ..self.clone() })
    }

    fn check_renewer(&self, client: &Principal) -> Result<(), TokenError> {
        let may_renew = client.is(&self.owner) || self.renewers.iter().any(|renewer| client.is(renewer));
        if may_renew { Ok(()) } else { Err(TokenError::NotRenewer) }
    }

    fn bytes(&self) -> usize {
        let strings = self.principals().chain([&*self.id]).map(|text| STRING_OVERHEAD_BYTES + text.len());
        TOKEN_OVERHEAD_BYTES + strings.sum::<usize>()
    }
}

/// The tokens of a cluster. A clone is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tokens {
    by_id: RedBlackTreeMapSync<String, Token>,
    bytes: usize,
}

impl Tokens {
    /// Add a token, in place of any with the same id.
    pub fn insert(&mut self, token: Token) {
        self.remove(&token.id);
        self.bytes += token.bytes();
        self.by_id.insert_mut(token.id.clone(), token);
    }

    /// Remove a token, if it is there.
    pub fn remove(&mut self, id: &str) {
        self.bytes -= self.get(id).map_or(0, Token::bytes);
        self.by_id.remove_mut(id);
    }

    /// The token with this id, which may have expired.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Token> {
        self.by_id.get(id)
    }

    /// All of them, including expired ones that have not been removed.
    pub fn iter(&self) -> impl Iterator<Item = &Token> {
        self.by_id.values()
    }

    /// Check that a new token fits, if all tokens together may take `bytes_max`. A requester that has half of that gets no more.
    ///
    /// # Errors
    /// It does not.
    pub fn check_limit(&self, new: &Token, bytes_max: usize) -> Result<(), TokenError> {
        let fits = new.bytes() <= TOKEN_BYTES_MAX.min(bytes_max.saturating_sub(self.bytes));
        let own: usize = self.iter().filter(|it| it.requester == new.requester).map(Token::bytes).sum();
        if fits && own < bytes_max / 2 { Ok(()) } else { Err(TokenError::OverLimit) }
    }
}

/// The key and the lifetimes of a cluster's tokens.
pub struct TokenIssuer {
    key: hmac::Key,
    lifetime_max_ms: i64,
    renewal_max_ms: i64,
}

impl TokenIssuer {
    /// From `delegation.token.secret.key`, `delegation.token.max.lifetime.ms` and `delegation.token.expiry.time.ms`.
    #[must_use]
    pub fn new(key: &str, lifetime_max_ms: i64, renewal_max_ms: i64) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA512, key.as_bytes()), lifetime_max_ms, renewal_max_ms }
    }

    /// A new token. A lifetime that is not positive stands for the longest.
    #[must_use]
    pub fn issue(
        &self,
        id: String,
        owner: String,
        requester: &Principal,
        renewers: Vec<String>,
        lifetime_ms: i64,
        now_ms: i64,
    ) -> Token {
        let max_ms = now_ms.saturating_add(within(lifetime_ms, self.lifetime_max_ms));
        let expiry_ms = now_ms.saturating_add(self.renewal_max_ms).min(max_ms);
        Token { id, owner, requester: requester.to_string(), renewers, issued_ms: now_ms, expiry_ms, max_ms }
    }

    /// The token with its expiry `period_ms` from now. A period that is not positive stands for the longest.
    ///
    /// # Errors
    /// It has expired, or the client may not renew it.
    pub fn renew(
        &self,
        token: &Token,
        client: &Principal,
        period_ms: i64,
        now_ms: i64,
    ) -> Result<Token, TokenError> {
        let renewed = token.valid_for(within(period_ms, self.renewal_max_ms), now_ms)?;
        token.check_renewer(client).map(|()| renewed)
    }

    /// The secret of the token with this id.
    #[must_use]
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.key, id.as_bytes()).as_ref().to_vec()
    }

    /// Whether this is the token's secret. The comparison takes constant time.
    #[must_use]
    pub fn is_hmac_of(&self, token: &Token, hmac: &[u8]) -> bool {
        hmac::verify(&self.key, token.id.as_bytes(), hmac).is_ok()
    }

    /// The SCRAM password of the token with this id.
    pub(super) fn password(&self, id: &str) -> String {
        BASE64.encode(self.hmac(id))
    }
}

fn within(wanted_ms: i64, max_ms: i64) -> i64 {
    if wanted_ms > 0 { wanted_ms.min(max_ms) } else { max_ms }
}

/// What a login with a token is checked against.
#[derive(Clone, Copy)]
pub struct TokenLogins<'a> {
    /// The source of the passwords.
    pub issuer: &'a TokenIssuer,
    /// The current tokens.
    pub tokens: &'a Tokens,
    /// The current time.
    pub now_ms: i64,
}
