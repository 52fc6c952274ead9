//! What the subscriptions to clients' metrics want of one client (KIP-714).

use std::collections::BTreeSet;

use regex_lite::Regex;

use super::error::{ConfigError, ConfigErrorKind};
use super::{Matcher, Settings, check_pattern, value, whole_pattern};

/// What `match` may name.
const TRAITS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// A pattern that needs more work than this for one client does not match it.
const MATCH_WORK_MAX: usize = 16 * Matcher::SLICE;

/// All subscriptions that match a client, together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// How the names of the wanted metrics begin, or `*`.
    pub metrics: BTreeSet<String>,
    /// How often it is to push, or to ask again.
    pub interval_ms: i32,
}

impl Default for Subscription {
    fn default() -> Self {
        Self { metrics: BTreeSet::new(), interval_ms: DEFAULT_INTERVAL_MS }
    }
}

impl Subscription {
    /// For the client with this instance id, client id, software name and version, address and port.
    pub fn of<'a>(all: impl Iterator<Item = &'a Settings>, client: &[String; 6]) -> Self {
        let matches = |settings: &&Settings| {
            selectors(settings)
                .is_ok_and(|all| all.iter().all(|(at, pattern)| pattern.is_match(&client[*at])))
        };
        let mut together = Self::default();
        for settings in all.filter(matches) {
            together.metrics.extend(list(settings, "metrics"));
            let interval_ms = settings.get("interval.ms").and_then(|text| text.trim().parse().ok());
            together.interval_ms = together.interval_ms.min(interval_ms.unwrap_or(DEFAULT_INTERVAL_MS));
        }
        if together.metrics.contains("*") {
            together.metrics.retain(|name| name == "*");
        }
        together
    }

    /// A number that changes with it, the same on all brokers.
    #[must_use]
    pub fn id(&self) -> i32 {
        self.metrics
            .iter()
            .fold(self.interval_ms.cast_unsigned(), |sum, name| crc32c::crc32c_append(sum, name.as_bytes()))
            .cast_signed()
    }

    /// Whether this metric is asked for.
    #[must_use]
    pub fn wants(&self, metric: &str) -> bool {
        self.metrics.iter().any(|begin| begin == "*" || metric.starts_with(begin))
    }
}

/// The pattern for one trait of a client.
pub(super) enum Selector {
    /// Tried first, because stored subscriptions may use its syntax, and Kafka's (`java.util.regex`) also exceeds RE2/J's.
    Lite(Regex),
    Re2(String),
}

impl Selector {
    fn parse(pattern: &str) -> Option<Self> {
        // In Kafka `&&` intersects classes. RE2/J would silently read it as two characters.
        let is_re2 = || !pattern.contains("&&") && check_pattern(pattern).is_ok();
        whole_pattern(pattern).map(Self::Lite).or_else(|| is_re2().then(|| Self::Re2(pattern.to_owned())))
    }

    fn is_match(&self, text: &str) -> bool {
        match self {
            Self::Lite(regex) => regex.is_match(text),
            Self::Re2(pattern) => {
                Matcher::new(pattern).advance(text, &mut { MATCH_WORK_MAX }) == Ok(Some(true))
            }
        }
    }
}

fn list(settings: &Settings, key: &str) -> Vec<String> {
    settings.get(key).map(|text| value::list(text)).unwrap_or_default()
}

/// The patterns of `match`, each with the place of what it is for.
pub(super) fn selectors(settings: &Settings) -> Result<Vec<(usize, Selector)>, ConfigError> {
    let parse = |text: &str| {
        let (name, pattern) = text.split_once('=')?;
        Some((TRAITS.iter().position(|known| *known == name.trim())?, Selector::parse(pattern.trim())?))
    };
    let illegal = |text| {
        ConfigError::new(ConfigErrorKind::InvalidValue, format!("Illegal client matching pattern: {text}"))
    };
    let named = list(settings, "match").into_iter().enumerate();
    named.map(|(at, text)| parse(&text).filter(|_| at < TRAITS.len()).ok_or_else(|| illegal(text))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_gets_all_that_match_it_wholly() {
        let all = [("client_id=app.*", "a.", "900"), ("", "b.", "500"), ("client_id=app", "*", "100")].map(
            |(selector, metrics, ms)| {
                Settings::from(
                    [("match", selector), ("metrics", metrics), ("interval.ms", ms)]
                        .map(|(key, value)| (key.into(), value.into())),
                )
            },
        );
        let [longer, exact] = ["app-1", "app"]
            .map(|id| Subscription::of(all.iter(), &["", id, "", "", "", ""].map(String::from)));
        assert_eq!(
            (longer.interval_ms, ["a.x", "b.x", "c.x"].map(|name| longer.wants(name))),
            (500, [true, true, false])
        );
        assert_eq!(exact, Subscription { metrics: ["*".into()].into(), interval_ms: 100 });
        assert_ne!(longer.id(), exact.id());
    }

    #[test]
    fn long_and_quoted_patterns_match_and_invalid_ones_are_refused() {
        let names = (0..600).map(|number| format!("application-{number}")).collect::<Vec<_>>().join("|");
        let quoted = r"\Qapplication-\E[\w-.]+";
        for pattern in [&names, quoted, r"\p{L}+-\d{3}", "(?x) application - .*+"] {
            let selector = Selector::parse(pattern).unwrap();
            assert!(selector.is_match("application-599") && !selector.is_match("other"), "{pattern}");
        }
        for refused in ["(", "(a{1000}){1000}", "[a-z&&[^b]]"] {
            assert!(Selector::parse(refused).is_none(), "{refused}");
        }
    }
}
