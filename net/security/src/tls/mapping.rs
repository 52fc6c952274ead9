//! `ssl.principal.mapping.rules`: from the subject of a certificate to a user name.

use fancy_regex::{Captures, Regex};

use super::java_pattern::translate;
use crate::Error;

pub(super) const KEY: &str = "ssl.principal.mapping.rules";

/// The first rule that matches applies. `None` is `DEFAULT`, which keeps the subject.
pub(super) struct MappingRules(Vec<Option<Rule>>);

struct Rule {
    /// The pattern, and the same for the whole subject.
    pattern: Regex,
    whole: Regex,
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
                let (text, compile) = (translate(pattern), |text: &str| {
                    Regex::new(text).map_err(|error| Error::at(KEY, error))
                });
                let (pattern, whole) = (compile(&text)?, compile(&format!("\\A(?:{text})\\z"))?);
                rules.push(Some(Rule { pattern, whole, replacement: replacement.to_owned(), case }));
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
        let failed = |error: &fancy_regex::Error| Error::at(KEY, format!("cannot match {subject}: {error}"));
        for rule in &self.0 {
            let Some(rule) = rule else { return Ok(subject.to_owned()) };
            if rule.whole.is_match(subject).map_err(|it| failed(&it))? {
                let name = rule.replace_all(subject).map_err(|it| failed(&it))?;
                return Ok(match rule.case {
                    Some('L') => name.to_lowercase(),
                    Some(_) => name.to_uppercase(),
                    None => name,
                });
            }
        }
        Err(Error::at(KEY, format!("no rule applies to {subject}")))
    }
}

impl Rule {
    /// As Java's `replaceAll`, which Kafka uses. Its first match can be shorter than the subject, and an empty match can follow it.
    fn replace_all(&self, subject: &str) -> Result<String, Box<fancy_regex::Error>> {
        let (mut name, mut copied, mut from) = (String::new(), 0, Some(0));
        while let Some(start) = from
            && let Some(groups) = self.pattern.captures_from_pos(subject, start)?
            && let Some(found) = groups.get(0)
        {
            name.extend([&subject[copied..found.start()], &expand(&self.replacement, &groups)]);
            copied = found.end();
            from = match found.as_str() {
                "" => subject[copied..].chars().next().map(|next| copied + next.len_utf8()),
                _ => Some(copied),
            };
        }
        Ok(name + &subject[copied..])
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

/// Replace `$1` and `${name}`. A reference to a group that does not exist stays as it is, as in Kafka.
fn expand(replacement: &str, groups: &Captures<'_, str>) -> String {
    let (mut name, mut chars) = (String::new(), replacement.chars());
    while let Some(char) = chars.next() {
        let rest = chars.as_str();
        // The longest number that names a group.
        let numbered = || {
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let mut numbers = (1..=digits).rev().filter_map(|end| Some((rest[..end].parse().ok()?, end)));
            let (group, end) = numbers.find(|(group, _)| *group < groups.len())?;
            Some((groups.get(group), &rest[end..]))
        };
        let named =
            || rest.strip_prefix('{')?.split_once('}').map(|(group, after)| (groups.name(group), after));
        if char == '\\' {
            name.extend(chars.next());
        } else if let Some((found, after)) = (char == '$').then(|| numbered().or_else(named)).flatten() {
            name.push_str(found.map_or("", |it| it.as_str()));
            chars = after.chars();
        } else {
            name.push(char);
        }
    }
    name
}
