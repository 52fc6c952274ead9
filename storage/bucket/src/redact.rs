//! Turns the library's errors into one line without secrets.

use std::sync::LazyLock;

use regex_lite::Regex;

use crate::Error;

/// Stands for a secret.
pub(crate) const HIDDEN: &str = "[hidden]";

/// The server chooses a part of the text.
const ERROR_BYTES_MAX: usize = 450;

/// An option is secret if its name has one of these, unless it names a file.
const SECRET_WORDS: [&str; 4] = ["key", "secret", "token", "proxy_url"];

static REPLACEMENTS: LazyLock<[(Regex, &str); 5]> = LazyLock::new(|| {
    [
        // The rest of an error document can repeat the request's headers.
        (r"(?s)\x{feff}?(<\?xml.*?)?<Error.*?<Code>([^<]*)</Code>\s*(<Message>([^<\n]*))?.*", "$2: $4"),
        // A query can be a signature.
        (r"(https?://[^\s?]*)\?[^\s)]*", "$1"),
        (r"://[^\s/]*@", "://"),
        (r"Generic \w+ error: |Error performing |Server returned non-2xx status code: |, max_retries: \d+, retry_timeout: \S+", ""),
        (r"[\s[:cntrl:]]+", " "),
    ]
    .map(|(pattern, replacement)| (Regex::new(pattern).expect("the pattern is valid"), replacement))
});

/// What the libraries' terms mean for an operator. The first that any of an error's causes has applies.
const ADVICE: [(&str, &str); 7] = [
    ("UnknownIssuer", "if the server is yours, add its CA to the system's, or to the file $SSL_CERT_FILE"),
    ("CaUsedAsEndEntity", "the server needs a certificate that is not marked as a CA"),
    (
        "No CA certificates",
        "install the package ca-certificates, or check that $SSL_CERT_FILE names a PEM file",
    ),
    ("InvalidContentType", "the server does not use TLS on this port"),
    ("tunnel error", "check the proxy in the option proxy_url or in $HTTPS_PROXY"),
    ("413 Payload Too Large", "the server, and any proxy in front of it, must accept requests of 8 MiB"),
    (" Redirect", "set the options region and endpoint to those of the bucket"),
];

/// The secret values among the options.
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    pub(crate) fn of(options: &[(String, String)]) -> Self {
        let is_secret =
            |name: &str| SECRET_WORDS.iter().any(|word| name.contains(word)) && !name.ends_with("_file");
        let secret = options.iter().filter(|(name, _)| is_secret(name));
        let mut values = Vec::from_iter(secret.map(|(_, value)| value.clone()));
        // One may contain another.
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        Self(values)
    }

    pub(crate) fn redact(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let mut text = error.to_string();
        let causes =
            Vec::from_iter(std::iter::successors(Some(error), |it| it.source()).map(ToString::to_string));
        if let Some(root) = causes.last().filter(|root| !text.contains(*root)) {
            text = format!("{text}: {root}");
        }
        text = self.0.iter().fold(text, |text, secret| text.replace(secret, HIDDEN));
        for (pattern, replacement) in &*REPLACEMENTS {
            text = pattern.replace_all(&text, *replacement).into_owned();
        }
        if let Some((_, advice)) = ADVICE.iter().find(|(term, _)| causes.iter().any(|it| it.contains(term))) {
            text = format!("{text}; {advice}");
        }
        // The cause is at the end.
        if text.len() > ERROR_BYTES_MAX {
            let middle = text.floor_char_boundary(ERROR_BYTES_MAX / 3)
                ..text.floor_char_boundary(text.len() - ERROR_BYTES_MAX / 2);
            text.replace_range(middle, " ... ");
        }
        Error::new(text.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_keeps_its_cause_and_loses_its_secrets() {
        let options = [("access_key_id", "hunter"), ("secret_access_key", "hunter2"), ("region", "eu")];
        let secrets = Secrets::of(&options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for (text, expected) in [
            ("hunter2 in\neu", "[hidden] in eu"),
            ("PUT https://a:b@host/x?sig=abc in 1s", "PUT https://host/x in 1s"),
            (
                "403: <?xml?>\n<Error><Code>Denied</Code><Message>No.</Message><Token>abc</Token></Error>",
                "403: Denied: No.",
            ),
        ] {
            assert_eq!(secrets.redact(&Error::new(text)), Error::new(expected));
        }
        let long = secrets.redact(&Error::new("é".repeat(9_000) + "refused")).to_string();
        assert!(long.len() <= ERROR_BYTES_MAX && long.ends_with("refused"));
    }
}
