//! Protection against cross-site requests and DNS rebinding.

use admin::http::header::{HOST, ORIGIN};
use admin::http::request::Parts;
use admin::http::{HeaderMap, Method, StatusCode};
use management::BrowserGuard;

use crate::{Error, Listener, Result, Settings, url};

/// A page of another site cannot send this header without a CORS preflight, which is never granted.
const CONSOLE_HEADER: &str = "x-millrace-console";

pub(crate) struct Guard(BrowserGuard);

impl Guard {
    pub(crate) fn new(settings: &Settings, listener: Listener) -> Self {
        let mut allowed_hosts = settings.allowed_hosts.clone();
        if allowed_hosts.is_empty() && listener.has_tls && listener.requires_login {
            // The certificate ties the listener to its names.
            allowed_hosts.push("*".to_owned());
        }
        let public = settings.public_url.as_deref().and_then(url::parse);
        allowed_hosts.extend(public.and_then(|uri| uri.host().map(str::to_owned)));
        allowed_hosts.extend_from_slice(&settings.own_hosts);
        // The rules for loopback are the strictest: they check the host of every request.
        Self(BrowserGuard { has_tls: false, is_loopback: true, allowed_hosts })
    }

    /// For pages and files. They hold no data, and other sites may link to them.
    pub(crate) fn check_host(&self, head: &Parts) -> Result<()> {
        let host = head.headers.get(HOST).map(|value| (HOST, value.clone()));
        Ok(self.0.check(&host.into_iter().collect())?)
    }

    /// For requests to the API.
    pub(crate) fn check(&self, head: &Parts) -> Result<()> {
        self.0.check(&head.headers)?;
        // This stops an HTML form even if a proxy has removed the headers that name its site.
        let media_type = header(&head.headers, "content-type").and_then(|value| value.split(';').next());
        let is_json = media_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"));
        if head.method == Method::POST && !is_json && !is_from_console(head) {
            return Err(Error::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "send Content-Type: application/json",
            ));
        }
        Ok(())
    }
}

/// Keep the management API, which knows fewer host names, from checking a request again.
pub(crate) fn mark_checked(head: &mut Parts) {
    head.headers.remove(HOST);
    head.headers.remove(ORIGIN);
}

pub(crate) fn is_from_console(head: &Parts) -> bool {
    head.headers.contains_key(CONSOLE_HEADER)
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use admin::http::Request;

    use super::*;

    #[test]
    fn an_unknown_host_needs_both_tls_and_a_login() {
        let settings = Settings {
            public_url: Some("https://proxy.test".into()),
            own_hosts: vec!["broker.test".into()],
            ..Settings::default()
        };
        for (has_tls, requires_login) in [(false, false), (false, true), (true, false), (true, true)] {
            let guard = Guard::new(&settings, Listener { name: "", has_tls, requires_login });
            let passes = ["[::1]:1", "proxy.test", "broker.test:1", "other.test"].map(|host| {
                guard.check(&Request::get("/").header(HOST, host).body(()).unwrap().into_parts().0).is_ok()
            });
            assert_eq!(passes, [true, true, true, has_tls && requires_login]);
        }
    }
}
