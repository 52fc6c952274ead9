//! Paths, query strings, and the URLs in settings.

use std::collections::BTreeMap;
use std::net::IpAddr;

use admin::http::Uri;
use management::escape;

use crate::{Error, Result};

pub(crate) type Parameters = BTreeMap<String, String>;

pub(crate) fn segments(path: &str) -> Result<Vec<String>> {
    admin::url::segments(path).map_err(|error| Error::bad_request(error.to_string()))
}

pub(crate) fn query(uri: &Uri) -> Result<Parameters> {
    admin::url::query(uri.query().unwrap_or_default()).map_err(|error| Error::bad_request(error.to_string()))
}

pub(crate) fn form(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect::<Vec<_>>().join("&")
}

/// An HTTP or HTTPS URL without credentials or a fragment.
pub(crate) fn parse(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let is_plain = !uri.authority()?.as_str().contains('@') && !url.contains('#');
    (is_plain && (url.starts_with("http://") || url.starts_with("https://"))).then_some(uri)
}

/// Whether secrets may be sent to a URL: it uses HTTPS, or stays on this machine.
#[must_use]
pub fn is_protected_url(url: &str) -> bool {
    let is_loopback = |host: &str| {
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    parse(url).is_some_and(|uri| url.starts_with("https:") || uri.host().is_some_and(is_loopback))
}

/// Whether a URL has only a scheme, a host and perhaps a port.
#[must_use]
pub fn is_root_url(url: &str) -> bool {
    parse(url).is_some_and(|uri| uri.path() == "/" && uri.query().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_in_settings_are_classified() {
        for (url, is_protected, is_root) in [
            ("https://id.test/realms/a", true, false),
            ("http://[::1]:1", true, true),
            ("http://localhost/", true, true),
            ("http://localhost.test", false, true),
            ("https://user:password@id.test", false, false),
            ("javascript://localhost/", false, false),
            ("localhost:1", false, false),
        ] {
            assert_eq!((is_protected_url(url), is_root_url(url)), (is_protected, is_root), "{url}");
        }
    }

    #[test]
    fn any_name_survives_a_url() {
        let name = "a/../%2F +&=?#\u{202e}";
        let uri = format!("/?{}", form(&[("name", name)])).parse().unwrap();
        assert_eq!(query(&uri).unwrap()["name"], name);
        assert_eq!(segments(&format!("x/{}", escape(name))).unwrap(), ["x", name]);
        assert!(segments("%ff").is_err());
    }
}
