//! The path under which a reverse proxy publishes the console, such as `/millrace`.

use admin::http::request::Parts;

use crate::Settings;
use crate::guard::header;

const PREFIX_BYTES_MAX: usize = 256;

/// Split a URL into its origin and its path.
pub(crate) fn split(url: &str) -> (&str, &str) {
    url.split_at(url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at))
}

/// The prefix of a request, without a final slash: the path of the public URL, or else the proxy's header, or else empty.
///
/// Any sender can set the header, but it changes only the local links in the response to that sender.
pub(crate) fn of<'a>(head: &'a Parts, settings: &'a Settings) -> &'a str {
    let configured = settings.public_url.as_deref().map(|url| split(url).1);
    let candidates = configured.into_iter().chain(header(&head.headers, "x-forwarded-prefix"));
    candidates.map(|path| path.trim_end_matches('/')).find(|path| is_valid(path)).unwrap_or_default()
}

/// Remove the prefix from a request's path, unless the proxy has done so.
pub(crate) fn strip(head: &mut Parts, settings: &Settings) {
    let (prefix, target) = (of(head, settings), head.uri.path_and_query().map_or("", |it| it.as_str()));
    let rest = target.strip_prefix(prefix).filter(|rest| !prefix.is_empty() && rest.starts_with('/'));
    if let Some(uri) = rest.and_then(|rest| rest.parse().ok()) {
        head.uri = uri;
    }
}

/// A valid prefix needs no escaping in HTML, cannot name another host, and differs from the listener's own paths.
fn is_valid(prefix: &str) -> bool {
    let is_plain = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    prefix.len() <= PREFIX_BYTES_MAX
        && prefix.strip_prefix('/').is_some_and(|path| path.split('/').all(is_plain))
        && !matches!(prefix.split('/').nth(1), Some("api" | "assets" | "auth"))
}

/// Whether a URL can be [`Settings::public_url`]: it has no query, and its path is empty or a valid prefix.
#[must_use]
pub fn is_console_url(url: &str) -> bool {
    let (origin, path) = split(url.trim_end_matches('/'));
    crate::is_root_url(origin) && (path.is_empty() || is_valid(path))
}

#[cfg(test)]
mod tests {
    use admin::http::Request;

    use super::*;

    #[test]
    fn the_public_url_takes_precedence_over_the_header() {
        for (url, path, prefix, stripped) in [
            ("https://a.test/mq", "/mq/api/queues?page=1", "/mq", "/api/queues?page=1"),
            ("https://a.test/mq", "/mqtt", "/mq", "/mqtt"),
            ("https://a.test", "/header/topics", "/header", "/topics"),
        ] {
            let settings = Settings { public_url: Some(url.into()), ..Settings::default() };
            let mut head =
                Request::get(path).header("x-forwarded-prefix", "/header/").body(()).unwrap().into_parts().0;
            strip(&mut head, &settings);
            assert!(is_console_url(url));
            assert_eq!((of(&head, &settings), head.uri.to_string().as_str()), (prefix, stripped));
        }
        for url in ["a.test/mq", "https://a.test/api", "https://a.test/mq?a", "https://a.test//mq"] {
            assert!(!is_console_url(url), "{url}");
        }
    }
}
