//! OpenID Connect's authorization code flow, with PKCE.
//!
//! The server stores nothing for a login in progress. The browser keeps a *flow* cookie with a random value, a deadline and
//! the page to return to. The state, the nonce and the PKCE verifier are HMACs of that cookie, so a matching state also proves
//! that the cookie is unchanged. Only the node that started the login has the key, and other nodes ask it for these values.

use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use ::security::Principal;
use base64::Engine;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::owner::Owners;
use super::provider::Provider;
use super::{BASE64, hash};
use crate::shared::lock;
use crate::url::{self, Parameters};
use crate::{OidcSettings, Reply};

pub(super) const FLOW_LIFETIME: Duration = Duration::from_mins(10);
/// How long the outcome of discovery is reused, so that anonymous requests cannot flood the provider or the log.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(5);
const CLOCK_SKEW_S: f64 = 60.0;
/// Keeps the cookie below the 4 KiB that browsers store.
const NEXT_BYTES_MAX: usize = 2048;
const USER_BYTES_MAX: usize = 255;

/// Why a login failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Denied,
    Expired,
    Provider,
    Token(&'static str),
}

impl Failure {
    /// The text for the audit log.
    pub(super) const fn cause(self) -> &'static str {
        match self {
            Self::Denied => "the identity provider refused the login",
            Self::Expired => {
                "the login has expired, or was started in another browser or on an unavailable node"
            }
            Self::Provider => "a request to the identity provider failed",
            Self::Token(cause) => cause,
        }
    }

    /// The page gets only a code, so that a link cannot put text on it.
    pub(super) fn reply(self, prefix: &str) -> Reply {
        let code = match self {
            Self::Denied => "denied",
            Self::Expired => "expired",
            Self::Provider => "provider",
            Self::Token(_) => "token",
        };
        Reply::redirect(&format!("{prefix}/?login_error={code}"))
    }
}

fn provider_failed(reason: String) -> Failure {
    tracing::warn!(reason, "a request to the console's identity provider failed");
    Failure::Provider
}

/// A node's key for the flows that it starts.
pub(super) struct FlowKey(hmac::Key);

#[derive(Serialize, Deserialize)]
pub(super) struct FlowSecrets {
    state: String,
    nonce: String,
    verifier: String,
}

impl FlowKey {
    pub(super) fn secrets(&self, flow: &str) -> FlowSecrets {
        let derive =
            |purpose: &str| BASE64.encode(hmac::sign(&self.0, format!("{purpose} {flow}").as_bytes()));
        FlowSecrets { state: derive("state"), nonce: derive("nonce"), verifier: derive("verifier") }
    }
}

impl Default for FlowKey {
    fn default() -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, &::security::random_bytes::<32>()))
    }
}

pub(super) struct Oidc {
    settings: OidcSettings,
    discovered: Mutex<Option<(Result<Provider, Failure>, Instant)>>,
}

impl Oidc {
    pub(super) fn new(settings: OidcSettings) -> Self {
        Self { settings, discovered: Mutex::default() }
    }

    fn provider(&self) -> Result<Provider, Failure> {
        let mut discovered = lock(&self.discovered);
        discovered.take_if(|(_, time)| time.elapsed() > DISCOVERY_LIFETIME);
        let discover =
            || (Provider::discover(&self.settings.issuer).map_err(provider_failed), Instant::now());
        discovered.get_or_insert_with(discover).0.clone()
    }

    /// The provider's login page, and the flow cookie.
    pub(super) fn begin(
        &self,
        owners: &Owners,
        origin: &str,
        next: &str,
    ) -> Result<(String, String), Failure> {
        let (endpoint, flow) =
            (self.provider()?.authorization_endpoint, new_flow(&owners.new_token(), next, now()));
        let secrets = owners.flow_secrets(&flow).ok_or(Failure::Expired)?;
        let scopes = self.settings.scopes.iter().filter(|scope| *scope != "openid");
        let query = url::form(&[
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", &callback(origin)),
            ("scope", &scopes.fold("openid".to_owned(), |all, scope| all + " " + scope)),
            ("state", &secrets.state),
            ("nonce", &secrets.nonce),
            ("code_challenge", &hash(&secrets.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        Ok((format!("{endpoint}{separator}{query}"), flow))
    }

    /// The user that the provider has sent back, and the page to go to.
    pub(super) fn finish(
        &self,
        owners: &Owners,
        origin: &str,
        flow: &str,
        query: &Parameters,
    ) -> Result<(Principal, String), Failure> {
        let secrets = owners.flow_secrets(flow).ok_or(Failure::Expired)?;
        // Hashes are compared, so that the time reveals nothing about the expected state.
        let is_ours = query.get("state").is_some_and(|state| hash(state) == hash(&secrets.state));
        let next = next_page(flow, now()).filter(|_| is_ours).ok_or(Failure::Expired)?;
        let (code, provider) = (query.get("code").ok_or(Failure::Denied)?, self.provider()?);
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &callback(origin)),
            ("code_verifier", &secrets.verifier),
        ];
        let (token, access_token) = provider.redeem(&self.settings, &grant).map_err(provider_failed)?;
        let claims = ::security::sasl::signed_claims(&provider.keys().map_err(provider_failed)?, &token);
        let (mut claims, name) = (claims.map_err(Failure::Token)?, &self.settings.user_claim);
        let is_incomplete =
            claims.get(name).is_none() || (name == "email" && verification(&claims).is_none());
        if let Some(access_token) = access_token.filter(|_| is_incomplete)
            && let Some(info) = provider.user_info(&access_token).map_err(provider_failed)?
        {
            complete(&mut claims, &info, name);
        }
        let user = self.user(&claims, &provider.issuer, &secrets.nonce);
        Ok((user.map_err(Failure::Token)?, next))
    }

    /// Validate the claims of an ID token.
    fn user(&self, claims: &Value, issuer: &str, nonce: &str) -> Result<Principal, &'static str> {
        let OidcSettings { client_id, user_claim, user_prefix, .. } = &self.settings;
        let now_s = now().as_secs_f64();
        let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let is_for_us = audiences.iter().any(|it| it == client_id)
            && claims.get("azp").map_or(audiences.len() == 1, |party| party == client_id);
        let has_begun = |start: &Value| start.as_f64().is_some_and(|start| start <= now_s + CLOCK_SKEW_S);
        let is_verified = verification(claims) == Some(true);
        let name = claims[user_claim].as_str().unwrap_or_default();
        let user = Principal::user(&format!("{user_prefix}{name}"));
        let checks = [
            (claims["iss"] == issuer, "the ID token is from another issuer"),
            (is_for_us, "the ID token is for another client"),
            (claims["nonce"] == nonce, "the ID token belongs to another login"),
            (
                claims["exp"].as_f64().is_some_and(|end| now_s < end + CLOCK_SKEW_S),
                "the ID token has expired",
            ),
            (claims.get("nbf").is_none_or(has_begun), "the ID token is not valid yet"),
            (
                user_claim != "email" || is_verified,
                "the identity provider has not verified the email address",
            ),
            (
                (1..=USER_BYTES_MAX).contains(&name.len()) && user != Principal::ANONYMOUS,
                "the ID token has no usable name in millrace.console.oidc.user.claim",
            ),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map_or(Ok(user), |(_, cause)| Err(cause))
    }
}

/// Whether the provider has verified the email address, if it says. Entra ID has a claim of its own for that.
fn verification(claims: &Value) -> Option<bool> {
    let stated = claims.get("email_verified").or_else(|| claims.get("xms_edov"))?;
    Some(stated == true || stated == "true" || stated == "1")
}

/// Take the user's name, and whether it is verified, from the userinfo of the same subject.
fn complete(claims: &mut Value, info: &Value, name: &str) {
    let is_same = claims["sub"].is_string()
        && claims["sub"] == info["sub"]
        && claims.get(name).is_none_or(|it| *it == info[name]);
    if let Some(claims) = claims.as_object_mut().filter(|_| is_same) {
        claims.insert(name.to_owned(), info[name].clone());
        claims.insert("email_verified".to_owned(), (verification(info) == Some(true)).into());
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn callback(origin: &str) -> String {
    format!("{origin}/auth/callback")
}

fn new_flow(token: &str, next: &str, now: Duration) -> String {
    // Browsers read `//host` and `/\host` as another site, and skip tabs and newlines.
    let is_local = next.starts_with('/')
        && !next.starts_with("//")
        && next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let next = if is_local && next.len() <= NEXT_BYTES_MAX { next } else { "/" };
    format!("{token}.{}.{}", (now + FLOW_LIFETIME).as_secs(), BASE64.encode(next))
}

/// `None` if the flow is malformed or has expired.
fn next_page(flow: &str, now: Duration) -> Option<String> {
    let (deadline, next) = flow.split_once('.')?.1.split_once('.')?;
    let deadline = Duration::from_secs(deadline.parse().ok()?);
    String::from_utf8(BASE64.decode(next).ok()?).ok().filter(|_| now < deadline)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_expires_and_returns_only_to_the_console() {
        let after = |next, time| next_page(&new_flow("1~a", next, Duration::ZERO), time);
        assert_eq!(after("/topics/a?from=1", Duration::ZERO).unwrap(), "/topics/a?from=1");
        assert_eq!(after("/topics", FLOW_LIFETIME), None);
        for next in ["", "https://other.test", "//other.test", "/\\other.test", "/\t/other.test", "/\r\nx: y"]
        {
            assert_eq!(after(next, Duration::ZERO).unwrap(), "/");
        }
    }

    #[test]
    fn userinfo_verifies_only_the_same_address_of_the_same_subject() {
        use serde_json::json;
        let info = json!({"sub": "1", "email": "a@x", "email_verified": true});
        for (mut claims, is_verified) in [
            (json!({"sub": "1"}), true),
            (json!({"sub": "1", "email": "a@x"}), true),
            (json!({"sub": "1", "email": "b@x"}), false),
            (json!({"sub": "2"}), false),
        ] {
            complete(&mut claims, &info, "email");
            assert_eq!(verification(&claims) == Some(true), is_verified, "{claims}");
        }
        assert_eq!(verification(&json!({"xms_edov": true})), Some(true));
        assert_eq!(verification(&json!({"xms_edov": true, "email_verified": false})), Some(false));
    }
}
