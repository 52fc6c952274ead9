//! Cookies that scripts cannot read.

use std::time::Duration;

use admin::http::HeaderValue;
use admin::http::header::{COOKIE, SET_COOKIE};
use admin::http::request::Parts;

use crate::{Listener, Reply, Settings};

pub(super) struct Cookie {
    name: String,
    attributes: String,
}

impl Cookie {
    /// Browsers share cookies between the ports of a host, so the name is unique to the cluster and the listener.
    pub(super) fn new(purpose: &str, same_site: &str, settings: &Settings, listener: Listener) -> Self {
        let is_secure =
            listener.has_tls || settings.public_url.as_ref().is_some_and(|url| url.starts_with("https:"));
        // With this prefix, a site on a sibling domain cannot set the cookie.
        let (prefix, secure) = if is_secure { ("__Host-", "; Secure") } else { ("", "") };
        let id = super::hash(&format!("{} {}", settings.cluster, listener.name));
        Self {
            name: format!("{prefix}millrace_{purpose}_{}", &id[..8]),
            attributes: format!("Path=/; HttpOnly; SameSite={same_site}{secure}"),
        }
    }

    pub(super) fn get<'a>(&self, head: &'a Parts) -> Option<&'a str> {
        // Other applications on the host may have set cookies that are not text.
        let headers = head.headers.get_all(COOKIE).into_iter();
        let mut pairs = headers.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        pairs.find_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(&self.name)?.strip_prefix('='))
    }

    pub(super) fn set(&self, mut reply: Reply, value: &str, lifetime: Duration) -> Reply {
        let cookie = format!("{}={value}; Max-Age={}; {}", self.name, lifetime.as_secs(), self.attributes);
        reply.0.headers_mut().append(SET_COOKIE, HeaderValue::try_from(cookie).expect("values are base64"));
        reply
    }

    pub(super) fn remove(&self, reply: Reply) -> Reply {
        self.set(reply, "", Duration::ZERO)
    }
}
