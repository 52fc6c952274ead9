//! Translates between RabbitMQ's regular expressions and the names and prefixes of ACLs.

use security::NamePattern;
use security::acl::Operation;
use security::acl::PatternType::{self, Literal, Prefixed};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A longer pattern is not translated.
const PATTERN_BYTES_MAX: usize = 512;

const SPECIAL: &str = r".^$*+?()[]{}|\";

/// A name or a prefix. The empty prefix stands for all names.
pub(crate) type Names = (String, PatternType);

/// RabbitMQ's patterns for one user in one virtual host.
#[derive(Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Patterns {
    pub(super) configure: String,
    pub(super) write: String,
    pub(super) read: String,
}

impl Patterns {
    /// Each permission's name, operation and pattern.
    pub(crate) fn rights(&self) -> [(&'static str, Operation, &str); 3] {
        [
            ("configure", Operation::Alter, &self.configure),
            ("write", Operation::Write, &self.write),
            ("read", Operation::Read, &self.read),
        ]
    }

    /// Fail unless all are valid regular expressions.
    pub(crate) fn check(&self) -> Result<()> {
        for (right, _, text) in self.rights().into_iter().filter(|it| parse(it.2).is_none()) {
            if let Some(problem) = NamePattern::new(text).problem() {
                return Err(Error::bad_request(format!("the {right} pattern is invalid: {problem}")));
            }
        }
        Ok(())
    }

    pub(crate) fn allow_everything(&self) -> bool {
        self.rights().iter().all(|(.., pattern)| parse(pattern).is_some_and(|names| has_all(&names)))
    }
}

fn has_all(names: &[Names]) -> bool {
    names.contains(&(String::new(), Prefixed))
}

/// The names and prefixes that match exactly what the pattern does, if there are such.
pub(crate) fn parse(pattern: &str) -> Option<Vec<Names>> {
    if matches!(pattern, "" | "^$") {
        return Some(Vec::new());
    }
    match pattern.strip_prefix("^(").and_then(|rest| rest.split_once(')')) {
        // The splits would take an escaped bar or parenthesis for syntax.
        _ if pattern.len() > PATTERN_BYTES_MAX || pattern.contains(r"\|") || pattern.contains(r"\)") => None,
        // Joined to a branch, it would repeat the last character instead of the group.
        Some((_, end)) if end.starts_with('*') => None,
        Some((group, end)) => {
            group.split('|').map(|branch| parse_branch(&format!("^{branch}{end}"))).collect()
        }
        None => pattern.split('|').map(parse_branch).collect(),
    }
}

/// A pattern without `^` matches anywhere in a name, which no ACL does.
fn parse_branch(pattern: &str) -> Option<Names> {
    let mut rest = pattern.strip_prefix('^').or((pattern == ".*").then_some(""))?.chars();
    let mut name = String::new();
    loop {
        match rest.as_str() {
            "" | ".*" | ".*$" => return Some((name, Prefixed)),
            "$" if !name.is_empty() => return Some((name, Literal)),
            _ => {}
        }
        name.push(match rest.next()? {
            '\\' => rest.next().filter(|escaped| escaped.is_ascii_punctuation() && *escaped != '*')?,
            special if SPECIAL.contains(special) => return None,
            literal => literal,
        });
    }
}

/// The pattern that matches these names and prefixes.
pub(super) fn render(mut names: Vec<Names>) -> String {
    if has_all(&names) {
        return ".*".to_owned();
    }
    names.sort_unstable();
    names.dedup();
    let escape = |c: char| SPECIAL.contains(c).then_some('\\').into_iter().chain([c]);
    let branches = names.iter().map(|(name, kind)| {
        format!(
            "^{}{}",
            String::from_iter(name.chars().flat_map(escape)),
            if *kind == Literal { "$" } else { ".*" }
        )
    });
    Vec::from_iter(branches).join("|")
}
