//! Requests to an OpenID Connect provider. Errors are texts for the broker's log.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use management::escape;
use serde::Deserialize;
use serde_json::Value;
use ureq::http::{Request, request};

use crate::{OidcSettings, is_protected_url, url};

const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// The provider's discovery document.
#[derive(Clone, Deserialize)]
pub(super) struct Provider {
    pub(super) issuer: String,
    pub(super) authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    pub(super) fn discover(issuer: &str) -> Result<Self, String> {
        let issuer = issuer.trim_end_matches('/');
        let url = format!("{issuer}/.well-known/openid-configuration");
        let provider: Self = serde_json::from_slice(&send(Request::get(&url), ())?)
            .map_err(|error| format!("{url}: {error}"))?;
        if provider.issuer.trim_end_matches('/') != issuer {
            return Err(format!("{url} names another issuer: {}", provider.issuer));
        }
        let is_usable =
            |url: &str| is_protected_url(url) && (url.starts_with("https:") || issuer.starts_with("http:"));
        let endpoints = [&provider.authorization_endpoint, &provider.token_endpoint, &provider.jwks_uri];
        let unusable = endpoints.into_iter().chain(&provider.userinfo_endpoint).find(|it| !is_usable(it));
        match unusable {
            Some(endpoint) => Err(format!("the endpoint {endpoint} must use https")),
            None => Ok(provider),
        }
    }

    /// Exchange an authorization code for an ID token, and an access token if there is one.
    pub(super) fn redeem(
        &self,
        client: &OidcSettings,
        grant: &[(&str, &str)],
    ) -> Result<(String, Option<String>), String> {
        let mut request =
            Request::post(&self.token_endpoint).header("content-type", "application/x-www-form-urlencoded");
        let (mut fields, id) = (grant.to_vec(), client.client_id.as_str());
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        match client.client_secret.as_deref() {
            Some(secret) if methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic")) => {
                let pair = BASE64_STANDARD.encode(format!("{}:{}", escape(id), escape(secret)));
                request = request.header("authorization", format!("Basic {pair}"));
            }
            Some(secret) => fields.extend([("client_id", id), ("client_secret", secret)]),
            None => fields.push(("client_id", id)),
        }
        let response = send(request, url::form(&fields))?;
        let id_token = field(&response, "id_token")
            .ok_or_else(|| format!("{} returned no ID token", self.token_endpoint))?;
        Ok((id_token, field(&response, "access_token")))
    }

    /// The claims that the provider leaves out of its ID tokens. `None` if it has no endpoint for them.
    pub(super) fn user_info(&self, access_token: &str) -> Result<Option<Value>, String> {
        let Some(url) = &self.userinfo_endpoint else { return Ok(None) };
        let body = send(Request::get(url).header("authorization", format!("Bearer {access_token}")), ())?;
        serde_json::from_slice(&body).map_err(|error| format!("{url}: {error}"))
    }

    /// The signing keys. Logins are rare, so each one fetches them, and key rotation takes effect at once.
    pub(super) fn keys(&self) -> Result<Vec<u8>, String> {
        send(Request::get(&self.jwks_uri), ())
    }
}

fn field(json: &[u8], name: &str) -> Option<String> {
    serde_json::from_slice::<Value>(json).ok()?[name].as_str().map(str::to_owned)
}

fn send(request: request::Builder, body: impl ureq::AsSendBody) -> Result<Vec<u8>, String> {
    let request =
        request.header("accept", "application/json").body(body).map_err(|error| error.to_string())?;
    let url = request.uri().to_string();
    let agent = ::security::sasl::http_agent(url.starts_with("https:"), TIMEOUT)
        .map_err(|error| error.to_string())?;
    let request = agent.configure_request(request).max_redirects(0).http_status_as_error(false).build();
    let failed = |error| format!("{url}: {error}");
    let mut response = agent.run(request).map_err(failed)?;
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(failed)?;
    if !response.status().is_success() {
        return Err(format!(
            "{url}: {} {:.100}",
            response.status(),
            field(&body, "error").unwrap_or_default()
        ));
    }
    Ok(body)
}
