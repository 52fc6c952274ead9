//! RabbitMQ's permission patterns as `millrace acl` commands.
//!
//! An import proposes them for the permissions that it does not apply, such as those of a name that belongs to another user.

use security::acl::PatternType;

use crate::permissions::patterns::{Patterns, parse};

/// The commands that grant exactly what the patterns do, if names and prefixes can express that.
pub(super) fn acl_commands(user: &str, vhost: &str, patterns: &Patterns) -> Option<Vec<String>> {
    // A star is a wildcard in an ACL.
    if [user, vhost].iter().any(|name| *name == "*" || name.len() > 255) || user.starts_with('-') {
        return None;
    }
    let start = format!("millrace acl allow --vhost={} {}", quoted(vhost), quoted(user));
    let rights = patterns.rights().map(|(right, _, pattern)| (right, pattern));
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
    let arguments = parse(pattern)?.into_iter().map(|(name, kind)| match kind {
        PatternType::Literal => quoted(&name),
        _ if name.is_empty() => quoted("*"),
        _ => format!("{} --prefix", quoted(&name)),
    });
    Some(arguments.collect())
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
        for pattern in [
            "app",
            "^a.b",
            r"^a\.*",
            r"^a\d",
            r"^\*$",
            "^(?!amq)",
            "^(a|b)+$",
            "^a|b",
            "^(a.)*$",
            r"^(a\|b)$",
        ] {
            assert_eq!(resources(pattern), None, "{pattern}");
        }
    }
}
