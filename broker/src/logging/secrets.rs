//! Removes credentials from text that leaves the broker. Secret settings are never written, but a URL may contain a password or a token.

const HIDDEN: &str = "[hidden]";

/// Hide the user, the password and the query of every URL.
pub(crate) fn without_secrets(text: &str) -> String {
    let (mut clean, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once("://") {
        let url = after.split(char::is_whitespace).next().unwrap_or(after);
        // In JSON and in a label, a quote ends the URL. One inside a password does not.
        let from = url.rfind('@').map_or(0, |at| at + 1);
        let end = url[from..].find('"').map_or(url.len(), |at| from + at);
        clean.extend([before, "://"]);
        if url[..from].contains('?') {
            // The `@` may be in the query or in the password, so neither side is safe to show.
            clean.push_str(HIDDEN);
        } else {
            clean.extend((from > 0).then_some([HIDDEN, "@"]).into_iter().flatten());
            match url[from..end].split_once('?') {
                Some((place, _)) => clean.extend([place, "?", HIDDEN]),
                None => clean.push_str(&url[from..end]),
            }
        }
        rest = &after[end..];
    }
    clean + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_hidden() {
        for (text, expected) in [
            ("PLAINTEXT://a:1,SSL://[::1]:2 x@y", "PLAINTEXT://a:1,SSL://[::1]:2 x@y"),
            ("url=https://u:p@h/keys next", "url=https://[hidden]@h/keys next"),
            ("https://u:p/\"@x@h/k?token=t\nline", "https://[hidden]@h/k?[hidden]\nline"),
            ("https://h/k?mail=a@b&token=t", "https://[hidden]"),
            (
                r#"{"url":"http://h/?key=k","b":"http://h/?k"}"#,
                r#"{"url":"http://h/?[hidden]","b":"http://h/?[hidden]"}"#,
            ),
            ("ü://", "ü://"),
        ] {
            assert_eq!(without_secrets(text), expected);
        }
    }
}
