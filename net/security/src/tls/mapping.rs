//! `ssl.principal.mapping.rules`: from the subject of a certificate to a user name.

use regex_lite::{Captures, Regex};

use crate::Error;

pub(super) const KEY: &str = "ssl.principal.mapping.rules";

/// The first rule that matches applies. `None` is `DEFAULT`, which keeps the subject.
pub(super) struct MappingRules(Vec<Option<Rule>>);

struct Rule {
    pattern: Regex,
    replacement: String,
    /// `L`, `U` or nothing.
    case: Option<char>,
}

impl MappingRules {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let invalid = || Error::at(KEY, "expected a list of RULE:PATTERN/REPLACEMENT/[L|U] and DEFAULT");
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() {
            if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(None);
                rest = after;
            } else {
                let (pattern, after) =
                    rest.strip_prefix("RULE:").and_then(up_to_slash).ok_or_else(invalid)?;
                let (replacement, after) = up_to_slash(after).ok_or_else(invalid)?;
                let case = after.chars().next().filter(|case| "LU".contains(*case));
                // Checked alone first, so that it cannot close the group around it.
                let pattern = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
                let pattern = pattern.map_err(|error| Error::at(KEY, error))?;
                rules.push(Some(Rule { pattern, replacement: replacement.to_owned(), case }));
                rest = &after[usize::from(case.is_some())..];
            }
            rest = match rest.trim_start() {
                "" => "",
                more => more.strip_prefix(',').ok_or_else(invalid)?.trim_start(),
            };
        }
        Ok(Self(rules))
    }

    pub(super) fn apply(&self, subject: &str) -> Result<String, Error> {
        let apply = |rule: &Option<Rule>| {
            let Some(Rule { pattern, replacement, case }) = rule else { return Some(subject.to_owned()) };
            let name = expand(replacement, &pattern.captures(subject)?);
            Some(match case {
                Some('L') => name.to_lowercase(),
                Some(_) => name.to_uppercase(),
                None => name,
            })
        };
        self.0.iter().find_map(apply).ok_or_else(|| Error::at(KEY, format!("no rule applies to {subject}")))
    }
}

/// The text before the first slash without a backslash, and the text after it.
fn up_to_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|char| {
        let is_end = char == '/' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_end
    })
}

/// Replace `$1` to `$9`. A reference to a group that does not exist stays as it is, as in Kafka.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let (mut name, mut chars) = (String::new(), replacement.chars().peekable());
    while let Some(char) = chars.next() {
        let group = chars.peek().and_then(|next| next.to_digit(10)).map(|digit| digit as usize);
        match (char, group) {
            ('\\', _) => name.extend(chars.next()),
            ('$', Some(group)) if group < groups.len() => {
                name.push_str(groups.get(group).map_or("", |found| found.as_str()));
                chars.next();
            }
            _ => name.push(char),
        }
    }
    name
}
