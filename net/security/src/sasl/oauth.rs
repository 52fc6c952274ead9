//! OAUTHBEARER (RFC 7628): checks bearer tokens, and keeps the issuer's keys current.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use super::jwt::{Expectations, KeySet, UNKNOWN_KEY};
use super::{Mechanism, jaas};
use crate::{Error, Principal, Properties, tls};

const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_SET_BYTES_MAX: u64 = 1 << 20;
/// The least time between two fetches, so that tokens with unknown keys cannot flood the issuer.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);

pub(super) struct TokenValidator {
    url: String,
    expectations: Expectations,
    refresh_interval: Duration,
    keys: Mutex<Arc<KeySet>>,
    fetched_at: Mutex<Instant>,
    /// A token had an unknown key, or the last fetch failed.
    is_refresh_wanted: AtomicBool,
}

impl TokenValidator {
    /// Fetch the keys for the first time.
    pub(super) fn load(listener: &str, properties: &Properties) -> Result<Self, Error> {
        let options = jaas::of_broker(listener, Mechanism::OAuthBearer, properties)?;
        if let Some((name, _)) = options.into_iter().flatten().find(|(name, _)| name.starts_with("ssl.")) {
            let cause =
                "this JAAS option of OAUTHBEARER is not supported; name the issuer's CAs in $SSL_CERT_FILE";
            return Err(Error::at(&name, cause));
        }
        // A listener's settings may also have the mechanism in their prefix.
        let key = |name: &str| {
            let own = format!("oauthbearer.sasl.oauthbearer.{name}");
            if properties.get(&own).is_some() { own } else { format!("sasl.oauthbearer.{name}") }
        };
        let get = |name| properties.get(&key(name));
        let number = |name, default: u32| get(name).map_or(default, |text| text.parse().unwrap_or(u32::MAX));
        let url = get("jwks.endpoint.url").ok_or_else(|| {
            Error::at(URL, "OAUTHBEARER needs this setting; unsigned tokens are not supported")
        })?;
        let expectations = Expectations {
            issuer: get("expected.issuer").map(str::to_owned),
            audiences: properties.list(&key("expected.audience")).map(str::to_owned).collect(),
            subject_claim: get("sub.claim.name").unwrap_or("sub").to_owned(),
            clock_skew_s: number("clock.skew.seconds", 30),
        };
        if url.split('/').nth(2).is_some_and(|host| host.contains('@') && !url.starts_with("file:")) {
            return Err(Error::at(
                URL,
                "it must not contain a user or password, because it is not kept secret",
            ));
        }
        let keys = fetch(url)?;
        if keys.is_empty() {
            return Err(Error::at(URL, "the key set has no signing keys"));
        }
        Ok(Self {
            keys: Mutex::new(Arc::new(keys)),
            url: url.to_owned(),
            expectations,
            refresh_interval: Duration::from_millis(number("jwks.endpoint.refresh.ms", 3_600_000).into()),
            fetched_at: Mutex::new(Instant::now()),
            is_refresh_wanted: AtomicBool::new(false),
        })
    }

    /// Fetch the keys again if that is due. It blocks. After an error the old keys stay.
    pub(super) fn refresh(&self) -> Result<(), Error> {
        let mut fetched_at = self.fetched_at.lock().unwrap_or_else(PoisonError::into_inner);
        let age = fetched_at.elapsed();
        if age < FETCH_INTERVAL_MIN
            || !(self.is_refresh_wanted.swap(false, Ordering::Relaxed) || age >= self.refresh_interval)
        {
            return Ok(());
        }
        let fetched = fetch(&self.url).inspect_err(|_| self.is_refresh_wanted.store(true, Ordering::Relaxed));
        *fetched_at = Instant::now();
        let keys = Arc::new(fetched?);
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = keys;
        Ok(())
    }

    /// The user of a client's first message, and how long its token stays valid.
    pub(super) fn check(&self, message: &str) -> Result<(Principal, Duration), &'static str> {
        const MALFORMED: &str = "malformed message";
        let (header, pairs) = message.split_once('\x01').ok_or(MALFORMED)?;
        let acts_as = header.strip_prefix("n,").and_then(|rest| rest.strip_suffix(',')).ok_or(MALFORMED)?;
        let credentials = pairs
            .split('\x01')
            .find_map(|pair| pair.strip_prefix("auth="))
            .and_then(|value| value.split_once(' '));
        let (_, token) =
            credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer")).ok_or(MALFORMED)?;
        let keys = Arc::clone(&self.keys.lock().unwrap_or_else(PoisonError::into_inner));
        let claims = keys.verify(token.trim(), Some(&self.expectations)).inspect_err(|cause| {
            self.is_refresh_wanted.fetch_or(*cause == UNKNOWN_KEY, Ordering::Relaxed);
        })?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let (user, left_s) = self.expectations.session(&claims, now.as_secs_f64())?;
        if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(user) {
            return Err("the authorization id is not the token's user");
        }
        Ok((Principal::user(user), Duration::from_secs_f64(left_s.min(u32::MAX.into()))))
    }
}

/// An HTTP client for requests to an issuer. With `is_https`, it trusts the system's CAs and refuses plain HTTP.
///
/// # Errors
/// None in practice: CA certificates that cannot be read make the requests fail.
pub fn http_agent(is_https: bool, timeout: Duration) -> Result<ureq::Agent, Error> {
    let config = ureq::Agent::config_builder().https_only(is_https).proxy(None);
    tls::https_agent(config.timeout_global(Some(timeout)).build(), None)
}

/// The claims of a JSON Web Token, which the caller must still check.
///
/// # Errors
/// No key in the JSON `key_set` has signed the token.
pub fn signed_claims(key_set: &[u8], token: &str) -> Result<serde_json::Value, &'static str> {
    KeySet::parse(key_set)?.verify(token, None)
}

fn fetch(url: &str) -> Result<KeySet, Error> {
    let content = match url.strip_prefix("file:") {
        Some(path) => {
            Properties::from_iter([(URL, path.strip_prefix("//").unwrap_or(path))])
                .file(URL)?
                .unwrap_or_default()
                .1
        }
        None => {
            let is_https = url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
            let response = http_agent(is_https, FETCH_TIMEOUT)?.get(url).call();
            let body = response.and_then(|mut response| {
                response.body_mut().with_config().limit(KEY_SET_BYTES_MAX).read_to_vec()
            });
            body.map_err(|error| Error::at(URL, error.to_string()))?
        }
    };
    KeySet::parse(&content).map_err(|cause| Error::at(URL, cause))
}
