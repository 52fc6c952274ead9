//! RabbitMQ's permission patterns as `millrace acl` commands.
//!
//! An import only proposes them: it cannot bring the users along, and a name may already belong to a Kafka client.

use crate::resources::users::Patterns;

/// A longer pattern is not translated.
const PATTERN_BYTES_MAX: usize = 512;

/// The commands that grant exactly what the patterns do, if names and prefixes can express that.
pub(super) fn acl_commands(user: &str, vhost: &str, patterns: &Patterns) -> Option<Vec<String>> {
    // A star is a wildcard in an ACL.
    if [user, vhost].iter().any(|name| *name == "*" || name.len() > 255) || user.starts_with('-') {
        return None;
    }
    let start = format!("millrace acl allow --vhost={} {}", quoted(vhost), quoted(user));
    let rights = [("configure", &patterns.configure), ("write", &patterns.write), ("read", &patterns.read)];
    let mut commands = Vec::new();
    for same in rights.chunk_by(|left, right| left.1 == right.1) {
        let operations = same.iter().map(|(right, _)| *right).collect::<Vec<_>>().join(",");
        for resource in resources(same[0].1)? {
            commands.extend(
                ["queue", "exchange"].map(|kind| format!("{start} {operations} --{kind}={resource}")),
            );
        }
    }
    Some(if commands.is_empty() { vec![format!("{start} access")] } else { commands })
}

fn resources(pattern: &str) -> Option<Vec<String>> {
    if matches!(pattern, "" | "^$") {
        return Some(Vec::new());
    }
    match pattern.strip_prefix("^(").and_then(|rest| rest.split_once(')')) {
        // The splits would take an escaped bar or parenthesis for syntax.
        _ if pattern.len() > PATTERN_BYTES_MAX || pattern.contains(r"\|") || pattern.contains(r"\)") => None,
        Some((group, end)) => group.split('|').map(|branch| resource(&format!("^{branch}{end}"))).collect(),
        None => pattern.split('|').map(resource).collect(),
    }
}

/// A pattern without `^` matches anywhere in a name, which no ACL does.
fn resource(pattern: &str) -> Option<String> {
    let mut rest = pattern.strip_prefix('^').or((pattern == ".*").then_some(""))?.chars();
    let mut name = String::new();
    loop {
        match rest.as_str() {
            "" | ".*" | ".*$" if name.is_empty() => return Some(quoted("*")),
            "" | ".*" | ".*$" => return Some(format!("{} --prefix", quoted(&name))),
            "$" if !name.is_empty() => return Some(quoted(&name)),
            _ => {}
        }
        name.push(match rest.next()? {
            '\\' => rest.next().filter(|escaped| escaped.is_ascii_punctuation() && *escaped != '*')?,
            special if ".^$*+?()[]{}|".contains(special) => return None,
            literal => literal,
        });
    }
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_translation_grants_no_more_than_its_pattern() {
        for (pattern, expected) in [
            (".*", "'*'"),
            ("^$", ""),
            (r"^app\.", "'app.' --prefix"),
            (r"^(amq\.gen.*|amq\.default)$", "'amq.gen' --prefix, 'amq.default'"),
            ("^it's$|^b.*", r"'it'\''s', 'b' --prefix"),
        ] {
            assert_eq!(resources(pattern).unwrap().join(", "), expected);
        }
        for pattern in
            ["app", "^a.b", r"^a\.*", r"^a\d", r"^\*$", "^(?!amq)", "^(a|b)+$", "^a|b", r"^(a\|b)$"]
        {
            assert_eq!(resources(pattern), None, "{pattern}");
        }
    }
}
