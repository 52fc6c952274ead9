//! Which web pages may connect without a password. A browser lets any page open a WebSocket to any address that it can reach.

use std::net::IpAddr;

/// Whether a WebSocket upgrade with these headers comes from a page that the operator trusts, or from a library that names the broker.
/// `trusts_names` is false where a foreign name that resolves to the broker must be expected: on loopback without TLS.
pub(super) fn is_trusted(origin: &str, host: &str, allowed: &[String], trusts_names: bool) -> bool {
    let name = host_name(origin.split_once("://").map_or(origin, |(_, authority)| authority));
    let address = name.parse::<IpAddr>().ok();
    allowed.iter().any(|it| it == "*" || it.trim_end_matches('/').eq_ignore_ascii_case(origin))
        || name.eq_ignore_ascii_case("localhost")
        || address.is_some_and(|it| it.is_loopback())
        || (name.eq_ignore_ascii_case(host_name(host)) && (trusts_names || address.is_some()))
}

fn host_name(authority: &str) -> &str {
    let (rest, end) = authority.strip_prefix('[').map_or((authority, ':'), |rest| (rest, ']'));
    rest.split_once(end).map_or(rest, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_local_listed_and_own_pages_are_trusted() {
        let allowed = ["https://app.example/".to_owned()];
        for (origin, host, expected) in [
            ("http://localhost:3000", "127.0.0.1:1883", [true, true]),
            ("http://[::1]:3000", "localhost", [true, true]),
            ("https://app.example", "localhost", [true, true]),
            ("http://10.0.0.1", "10.0.0.1:1883", [true, true]),
            ("http://name.example:1883", "name.example:1883", [false, true]),
            ("http://app.example", "localhost", [false, false]),
            ("http://localhost.example", "localhost", [false, false]),
            ("http://10.0.0.2", "10.0.0.1", [false, false]),
            ("null", "localhost", [false, false]),
        ] {
            assert_eq!(
                [false, true].map(|names| super::is_trusted(origin, host, &allowed, names)),
                expected,
                "{origin}"
            );
        }
    }
}
