//! Mosquitto's ACL file.

use std::collections::BTreeMap;

use security::acl::mqtt_filter_problem;

use super::user_name;
use crate::files::{Line, Result, split_word};

const FILTER_BYTES_MAX: usize = 1024;

/// The kind of access, and a topic filter.
pub(super) type Rule = (String, String);

#[derive(Default)]
pub(super) struct AclFile {
    /// The first line and the rules of each user. `None` stands for anonymous clients.
    pub(super) users: BTreeMap<Option<String>, (Line, Vec<Rule>)>,
    /// They apply to all clients, wherever they stand in the file.
    pub(super) patterns: Vec<Rule>,
}

impl AclFile {
    pub(super) fn parse(lines: &[Line], notes: &mut Vec<String>) -> Result<Self> {
        let (mut file, mut user) = (Self::default(), None);
        for line in lines {
            let own = match split_word(&line.text) {
                ("user", name) => {
                    user = Some(user_name(line, name)?);
                    None
                }
                ("topic", text) => rule(line, text, false, notes)?,
                ("pattern", text) => {
                    file.patterns.extend(rule(line, text, true, notes)?);
                    continue;
                }
                _ => return Err(line.error("expected user, topic or pattern")),
            };
            file.users.entry(user.clone()).or_insert_with(|| (line.clone(), Vec::new())).1.extend(own);
        }
        Ok(file)
    }
}

/// `None` if the rule is left out.
fn rule(line: &Line, text: &str, is_pattern: bool, notes: &mut Vec<String>) -> Result<Option<Rule>> {
    let (access, filter) = match split_word(text) {
        ("", _) => return Err(line.error("the topic is missing")),
        (filter, "") => ("readwrite", filter),
        both @ ("read" | "write" | "readwrite" | "deny", _) => both,
        _ => return Err(line.error("expected read, write, readwrite or deny before the topic")),
    };
    let is_literal_variable = !is_pattern && (filter.contains("%u") || filter.contains("%c"));
    if is_literal_variable
        || filter == "*"
        || filter.starts_with("$share/")
        || filter.starts_with("$delayed/")
    {
        let cause = format!("Mosquitto takes {filter} literally, which has no equivalent");
        if access == "deny" {
            return Err(line.error(cause));
        }
        notes.push(line.locate(cause));
        return Ok(None);
    }
    if filter.len() > FILTER_BYTES_MAX {
        return Err(line.error(format!("the topic is longer than {FILTER_BYTES_MAX} bytes")));
    }
    if mqtt_filter_problem(&filter.replace('%', "_")).is_some() {
        return Err(
            line.error("+ and # must be whole levels, # must be the last, and a comment needs its own line")
        );
    }
    Ok(Some((access.to_owned(), filter.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Files;

    fn parse(text: &str) -> Result<AclFile> {
        AclFile::parse(&Files::default().split("acl".as_ref(), text)?, &mut Vec::new())
    }

    #[test]
    fn rules_belong_to_the_user_before_them() {
        let file =
            parse("topic a\r\n user an n\n# c\npattern deny x-%c\rtopic\tread  b c/#\ntopic %u").unwrap();
        let only = |access: &str, filter: &str| [(access.to_owned(), filter.to_owned())];
        assert_eq!(file.users[&None].1, only("readwrite", "a"));
        assert_eq!(file.users[&Some("an n".to_owned())].1, only("read", "b c/#"));
        assert_eq!(file.patterns, only("deny", "x-%c"));
    }

    #[test]
    fn a_line_that_could_change_its_meaning_is_an_error() {
        for line in [
            "user *",
            "user",
            "topic",
            "topic Deny a",
            "topic deny %u",
            "topic deny a # why",
            "User b",
            "topic deny\u{a0}a",
        ] {
            let error = parse(&format!("user a\n\n{line}")).err().unwrap().to_string();
            assert!(error.starts_with("acl:3: "), "{line}: {error}");
        }
    }
}
