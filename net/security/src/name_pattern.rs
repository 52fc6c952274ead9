//! RabbitMQ's regular expressions, matched in bounded time.
//!
//! As in RabbitMQ, a pattern matches bytes, anywhere in a name. Most patterns take linear time. Those with lookaround or back references
//! need backtracking, and do not match a name for which they reach its limit.

use std::borrow::Cow;
use std::sync::OnceLock;

const TEXT_BYTES_MAX: usize = 2048;
const LINEAR_BYTES_MAX: usize = 128 << 10;
const DELEGATE_BYTES_MAX: usize = 256 << 10;
const BACKTRACKS_MAX: usize = 10_000;

/// A regular expression that is compiled at its first use. An invalid one matches nothing, and so does the empty one.
#[derive(Debug)]
pub struct NamePattern {
    text: String,
    compiled: OnceLock<Result<Engine, String>>,
}

#[derive(Debug)]
enum Engine {
    Linear(regex_lite::Regex),
    Backtracking(Box<fancy_regex::Regex>),
}

impl NamePattern {
    /// The pattern with this text.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self { text: text.to_owned(), compiled: OnceLock::new() }
    }

    /// Why it is invalid, if it is.
    #[must_use]
    pub fn problem(&self) -> Option<&str> {
        self.engine().as_ref().err().map(String::as_str)
    }

    /// Whether it matches a part of `name`.
    #[must_use]
    pub fn matches(&self, name: &[u8]) -> bool {
        match self.engine() {
            _ if self.text.is_empty() => false,
            Ok(Engine::Linear(regex)) => regex.is_match(&bytewise(name)),
            // RabbitMQ's `$` also matches before a final line break, so an exclusion could otherwise be avoided.
            Ok(Engine::Backtracking(regex)) => {
                !name.ends_with(b"\n") && regex.is_match(&*bytewise(name)).unwrap_or(false)
            }
            Err(_) => false,
        }
    }

    fn engine(&self) -> &Result<Engine, String> {
        self.compiled.get_or_init(|| compile(&self.text))
    }
}

impl PartialEq for NamePattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NamePattern {}

fn compile(text: &str) -> Result<Engine, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("it is longer than {TEXT_BYTES_MAX} bytes"));
    }
    let text = without_pcre_forms(&bytewise(text.as_bytes()));
    let find = |marks: &[&'static str]| marks.iter().copied().find(|mark| text.contains(mark));
    // These have other meanings in the two libraries than in RabbitMQ.
    let refuse = |marks| find(marks).map_or(Ok(()), |mark| Err(format!("{mark} is not supported")));
    refuse(&[r"\<", r"\>", r"\h", r"\H", r"\v", r"\x", r"\p", r"\P", "{,"])?;
    let is_possessive = find(&["*+", "++", "?+", "}+"]).is_some();
    if !is_possessive
        && let Ok(regex) = regex_lite::RegexBuilder::new(&text).size_limit(LINEAR_BYTES_MAX).build()
    {
        return Ok(Engine::Linear(regex));
    }
    if text.contains('[') {
        refuse(&["&&", "--", "~~"])?;
    }
    fancy_regex::RegexBuilder::new(&text)
        .backtrack_limit(BACKTRACKS_MAX)
        .delegate_size_limit(DELEGATE_BYTES_MAX)
        .build()
        .map(|regex| Engine::Backtracking(Box::new(regex)))
        .map_err(|error| error.to_string())
}

/// Rewrite what only RabbitMQ's library accepts: text between `\Q` and `\E`, and a hyphen after a class, as in `[\w-.]`.
fn without_pcre_forms(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some((before, escape)) = rest.split_once('\\') {
        text.push_str(before);
        if let Some(quoted) = escape.strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            text.push_str(&regex_lite::escape(literal));
            rest = after;
            continue;
        }
        let (escaped, after) = escape.split_at(escape.ceil_char_boundary(1));
        let is_class = matches!(escaped, "w" | "W" | "d" | "D" | "s" | "S");
        let after_hyphen = after.strip_prefix('-').filter(|_| is_class);
        text.extend(["\\", escaped, after_hyphen.map_or("", |_| r"\-")]);
        rest = after_hyphen.unwrap_or(after);
    }
    text + rest
}

/// One character for each byte. Those beyond ASCII become private-use characters, which are in no class and have no case.
fn bytewise(bytes: &[u8]) -> Cow<'_, str> {
    if bytes.is_ascii() {
        return String::from_utf8_lossy(bytes);
    }
    let code = |byte: u8| u32::from(byte) + if byte.is_ascii() { 0 } else { 0xe000 };
    bytes.iter().filter_map(|byte| char::from_u32(code(*byte))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_have_rabbitmqs_meaning() {
        for (text, matching, other) in [
            ("app.*", "my.app", "ap"),
            (r"^(?!amq\.)\w+$", "orders", "ordérs"),
            (r".*(?<!\.dlq)$", "a.b", "a.dlq"),
            ("^(?!secret$)", "secrets", "secret\n"),
            ("^é..$", "éé", "ééé"),
            ("^a*+[ab]$", "ab", "aa"),
            (r"^[\w-.]+$", "a-b.c", "a,b"),
            (r"^[\\w-z]$", "x", "-"),
            (r"^\Qa.b\E+\Q(", "a.bb(", "axb("),
        ] {
            let found = [matching, other].map(|name| NamePattern::new(text).matches(name.as_bytes()));
            assert_eq!(found, [true, false], "{text}");
        }
    }

    #[test]
    fn invalid_and_exponential_patterns_match_nothing() {
        for text in ["(", "a\\", "a{,2}", r"\<a", "[^a&&b]", "((a{99}){99}){99}", &"a?".repeat(2000)] {
            let pattern = NamePattern::new(text);
            assert!(pattern.problem().is_some() && !pattern.matches(b"a"), "{text}");
        }
        for text in ["", "^(a+)+b", r"^(a|a(?=a))*\1b"] {
            assert!(!NamePattern::new(text).matches(&[b'a'; 255]), "{text}");
        }
    }
}
