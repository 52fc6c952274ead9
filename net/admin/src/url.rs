//! Decodes paths and query strings, and matches paths against routes, for the APIs that this server hosts.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::percent_decode_str;

/// The escapes in a URL do not decode to UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotUtf8;

impl fmt::Display for NotUtf8 {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the URL is not valid UTF-8")
    }
}

impl std::error::Error for NotUtf8 {}

/// Decode percent escapes.
///
/// # Errors
/// The result is not UTF-8.
pub fn unescape(text: &str) -> Result<String, NotUtf8> {
    percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| NotUtf8)
}

/// Split a path into decoded segments. A trailing slash is ignored.
///
/// # Errors
/// As [`unescape`].
pub fn segments(path: &str) -> Result<Vec<String>, NotUtf8> {
    path.strip_suffix('/').unwrap_or(path).split('/').map(unescape).collect()
}

/// Decode a query string. A name without a value is `true`, and the last value of a name wins.
///
/// # Errors
/// As [`unescape`].
pub fn query(text: &str) -> Result<BTreeMap<String, String>, NotUtf8> {
    let mut parameters = BTreeMap::new();
    for pair in text.split_terminator('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        parameters.insert(unescape(name)?, unescape(&value.replace('+', " "))?);
    }
    Ok(parameters)
}

/// Match a path against a route such as `queues/VHOST/NAME`, and return the values of its parameters, which are in capitals.
#[must_use]
pub fn match_route<'r>(route: &'r str, segments: &[String]) -> Option<Vec<(&'r str, String)>> {
    let mut parameters = Vec::new();
    let mut segments = segments.iter();
    for pattern in route.split('/') {
        let segment = segments.next()?;
        if pattern.starts_with(|first: char| first.is_ascii_uppercase()) {
            parameters.push((pattern, segment.clone()));
        } else if pattern != segment {
            return None;
        }
    }
    segments.next().is_none().then_some(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_matches_whole_paths() {
        for (path, expected) in [
            ("queues/%2F/get", Some("/")),
            ("queues/a+b/get/", Some("a+b")),
            ("queues//get", Some("")),
            ("queues/a", None),
            ("queues/a/put", None),
            ("queues/a/get/more", None),
        ] {
            let found = match_route("queues/NAME/get", &segments(path).unwrap());
            assert_eq!(found, expected.map(|name| vec![("NAME", name.to_owned())]), "{path}");
        }
        assert_eq!(segments("%ff"), Err(NotUtf8));
    }

    #[test]
    fn a_query_is_decoded() {
        let parameters = query("a=1&flag&a=x+y%2B=&").unwrap();
        assert_eq!(format!("{parameters:?}"), r#"{"a": "x y+=", "flag": "true"}"#);
        assert!(query("").unwrap().is_empty());
        assert_eq!(query("a=%ff"), Err(NotUtf8));
    }
}
