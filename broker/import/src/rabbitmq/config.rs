//! The syntax of `rabbitmq.conf`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::files::{Files, Line, Result, Setting, expand, identity, split_word};

/// The keys whose values a translation uses, and so must know.
const USED_PREFIXES: [&str; 6] =
    ["default_", "listeners.", "management.", "mqtt.", "ssl_options.", "web_mqtt."];

const INCLUDE_DEPTH_MAX: usize = 16;

/// The settings that have not been translated yet. A later line replaces an earlier one with its key.
#[derive(Default)]
pub(super) struct Config(BTreeMap<String, Setting>);

/// The files of an `include` line: one, or those of `DIRECTORY/*.EXTENSION`.
fn included(line: &Line, pattern: &str) -> Result<BTreeSet<PathBuf>> {
    let pattern = pattern.split('#').next().unwrap_or_default().trim_end();
    let (directory, name) = pattern.rsplit_once('/').unwrap_or((".", pattern));
    let extension = name.strip_prefix("*.");
    let value = if extension.is_some() { directory } else { pattern };
    if [value, extension.unwrap_or_default()].iter().any(|it| it.contains(['*', '?', '[', '{'])) {
        return Err(line.error("the only supported wildcard is *.EXTENSION; name each file instead"));
    }
    let setting = Setting { line: line.clone(), key: "include".to_owned(), value: value.to_owned() };
    expand(&setting.path()?, extension.as_slice())
}

impl Config {
    /// Add the lines of a file, and at each `include` those of the files that it names.
    pub(super) fn add_all(&mut self, files: &mut Files, lines: Vec<Line>) -> Result<()> {
        self.add_nested(files, lines, &mut Vec::new())
    }

    fn add_nested(&mut self, files: &mut Files, lines: Vec<Line>, open: &mut Vec<PathBuf>) -> Result<()> {
        for line in lines {
            let ("include", pattern) = split_word(&line.text) else {
                self.add(line)?;
                continue;
            };
            if open.len() == INCLUDE_DEPTH_MAX {
                return Err(line.error(format!("includes are nested more than {INCLUDE_DEPTH_MAX} deep")));
            }
            open.push(identity(&line.file));
            for path in included(&line, pattern)? {
                if !open.contains(&identity(&path)) {
                    let lines = files.read_lines(&path)?;
                    self.add_nested(files, lines, open)?;
                }
            }
            open.pop();
        }
        Ok(())
    }

    fn add(&mut self, line: Line) -> Result<()> {
        let is_key = |key: &str| {
            !key.is_empty() && key.bytes().all(|it| it.is_ascii_alphanumeric() || br"._-\".contains(&it))
        };
        let parts = line.text.split_once('=').map(|(key, value)| (key.trim(), value.trim()));
        let (key, value) =
            parts.filter(|(key, _)| is_key(key)).ok_or_else(|| line.error("expected KEY = VALUE"))?;
        let quoted = value.strip_prefix('\'').and_then(|rest| rest.split_once('\''));
        let value = match quoted.filter(|(_, rest)| rest.is_empty() || rest.trim_start().starts_with('#')) {
            Some((inner, _)) => inner,
            None => value.split('#').next().unwrap_or_default().trim_end(),
        };
        if value.contains("$(") && USED_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
            return Err(line.error(format!("{key} uses an environment variable; write its value instead")));
        }
        if value.is_empty() {
            return Err(line.error("the value is missing"));
        }
        let (key, value) = (key.to_owned(), value.to_owned());
        self.0.insert(key.clone(), Setting { line, key, value });
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Setting> {
        self.0.remove(key)
    }

    /// The setting with this key, and those below it.
    pub(super) fn take_all(&mut self, start: &str) -> Vec<Setting> {
        let is_below =
            |key: &str| key.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
        self.0.extract_if(.., |key, _| is_below(key)).map(|(_, setting)| setting).collect()
    }

    pub(super) fn into_rest(self) -> impl Iterator<Item = Setting> {
        self.0.into_values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Files;

    #[test]
    fn values_end_at_a_comment_unless_they_are_quoted() {
        for (text, expected) in [
            ("a=b = c", Some("b = c")),
            ("a = b#c", Some("b")),
            ("a = 'b#c' # d", Some("b#c")),
            ("a b", None),
            ("a =", None),
        ] {
            let mut config = Config::default();
            let added = config.add(Files::default().split("f".as_ref(), text).unwrap().remove(0));
            assert_eq!(added.ok().and(config.take("a")).map(|it| it.value).as_deref(), expected, "{text}");
        }
    }
}
