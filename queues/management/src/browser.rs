//! Keeps other web sites from using the API through an operator's browser.

use std::net::IpAddr;

use admin::http::uri::Authority;
use admin::http::{HeaderMap, StatusCode};

use crate::{Error, Result};

/// The checks against cross-site requests and DNS rebinding for one listener.
#[derive(Debug, Clone, Default)]
pub struct BrowserGuard {
    /// With TLS, the certificate already ties the listener to its names.
    pub has_tls: bool,
    /// Whether the listener is bound to a loopback address.
    pub is_loopback: bool,
    /// Accepted host names besides `localhost` and IP addresses. `*` accepts all.
    pub allowed_hosts: Vec<String>,
}

impl BrowserGuard {
    /// Refuse a request that comes from another site or names an unknown host.
    pub fn check(&self, headers: &HeaderMap) -> Result<()> {
        let header = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let forbidden = |reason| Err(Error::new(StatusCode::FORBIDDEN, "forbidden", reason));
        let (host, origin) = (header("host").unwrap_or("localhost"), header("origin"));
        // The browser's own verdict still holds when a reverse proxy rewrites the Host header.
        let is_same_origin = match header("sec-fetch-site") {
            Some(site) => matches!(site, "same-origin" | "none"),
            None => origin.is_none_or(|origin| {
                origin.split_once("://").is_some_and(|(_, name)| name.eq_ignore_ascii_case(host))
            }),
        };
        if !is_same_origin {
            return forbidden("requests from other web sites are not allowed".to_owned());
        }
        // Tools reach a listener on the network by names that the broker cannot know, and they send no Origin.
        let checks_host =
            !self.allowed_hosts.is_empty() || (!self.has_tls && (self.is_loopback || origin.is_some()));
        if checks_host && !host.parse::<Authority>().is_ok_and(|authority| self.allows(authority.host())) {
            return forbidden(format!(
                "unknown host {host}; add its name to millrace.management.allowed.hosts"
            ));
        }
        Ok(())
    }

    fn allows(&self, host: &str) -> bool {
        let mut names = self.allowed_hosts.iter().map(String::as_str).chain(["localhost"]);
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || names.any(|name| name == "*" || name.eq_ignore_ascii_case(host.trim_end_matches('.')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tools_and_the_listeners_own_pages_pass() {
        let guards = [
            BrowserGuard { is_loopback: true, ..BrowserGuard::default() },
            BrowserGuard::default(),
            BrowserGuard { has_tls: true, ..BrowserGuard::default() },
            BrowserGuard { allowed_hosts: vec!["MQ".into()], ..BrowserGuard::default() },
        ];
        for (headers, expected) in [
            ("host=[::1]:1", [true; 4]),
            ("host=localhost:1 origin=http://localhost:1", [true; 4]),
            ("host=127.0.0.1 origin=https://proxy.test sec-fetch-site=same-origin", [true; 4]),
            ("host=localhost:1 origin=http://localhost:2", [false; 4]),
            ("host=localhost origin=null", [false; 4]),
            ("host=localhost sec-fetch-site=same-site", [false; 4]),
            ("host=mq:1", [false, true, true, true]),
            ("host=localhost.test", [false, true, true, false]),
            ("host=other.test origin=http://other.test", [false, false, true, false]),
        ] {
            let pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
            let map = pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(guards.each_ref().map(|guard| guard.check(&map).is_ok()), expected, "{headers}");
        }
    }
}
