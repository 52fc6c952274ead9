//! ACLs for MQTT topics. Like those for queues, they have the type `Cluster`. Their name is `mqtt:` and a topic filter.

use super::{Acl, Acls, PatternType, Permission, ResourceType};

/// What precedes the topic or filter in the name of an MQTT resource.
pub const MQTT_PREFIX: &str = "mqtt:";

/// A level that stands for the client's user name.
const USER: &str = "%u";
const SHARED: &str = "$share/";

/// Why a topic filter cannot be used in an ACL, if it cannot.
#[must_use]
pub fn mqtt_filter_problem(filter: &str) -> Option<&'static str> {
    let is_partial = |mark| filter.split('/').any(|level| level != mark && level.contains(mark));
    if filter.is_empty() || filter == "*" {
        Some("Write # for all MQTT topics")
    } else if ["+", "#", USER].into_iter().any(is_partial) || filter.contains("#/") {
        Some("In an MQTT topic filter, +, # and %u must be whole levels, and # must be the last")
    } else if filter.contains("%c") {
        Some("%c is not supported, because clients choose their own ids. Use %u for the user name")
    } else if filter.starts_with(SHARED) || filter.starts_with("$delayed/") {
        Some("Leave out $share/GROUP/ and $delayed/SECONDS/: ACLs apply to the topic that follows")
    } else {
        None
    }
}

/// A topic or filter that a client wants to use.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    filter: &'a str,
    is_shared: bool,
}

impl<'a> Wanted<'a> {
    pub(super) fn of(resource_type: ResourceType, name: &'a str) -> Option<Self> {
        let filter = name.strip_prefix(MQTT_PREFIX).filter(|_| resource_type == ResourceType::Cluster)?;
        let shared = filter.strip_prefix(SHARED).and_then(|rest| rest.split_once('/'));
        Some(Self { filter: shared.map_or(filter, |(_, filter)| filter), is_shared: shared.is_some() })
    }

    /// The rules that apply to it for some user. Except for a shared subscription, only those on its path are visited.
    pub(super) fn rules(self, acls: &Acls) -> Vec<&Acl> {
        let (mut found, mut paths) = (Vec::new(), vec![MQTT_PREFIX.to_owned()]);
        for level in self.filter.split('/') {
            if paths.is_empty() || (self.is_shared && matches!(level, "+" | "#")) {
                break;
            }
            let steps = ["#", "+", USER, level];
            let steps = &steps[..if steps[..3].contains(&level) { 3 } else { 4 }];
            for path in std::mem::take(&mut paths) {
                for step in steps {
                    let next = [&path, *step, "/"].concat();
                    found.extend(acls.of_cluster_name(&next[..next.len() - 1]));
                    if acls.under_cluster_name(&next).next().is_some() {
                        paths.push(next);
                    }
                }
            }
        }
        for path in paths {
            if self.is_shared {
                found.extend(acls.under_cluster_name(&path));
            } else {
                found.extend(acls.of_cluster_name(&(path + "#")));
            }
        }
        found.retain(|acl| self.is_decided_by(acl, None));
        found
    }

    /// Whether a rule applies for this user, or for some user. It has to cover all that is wanted, and denied messages are left out on
    /// delivery. In a shared subscription the group would lose those, so there a denial of any part applies.
    pub(super) fn is_decided_by(self, acl: &Acl, user: Option<&str>) -> bool {
        let rule = acl.name.strip_prefix(MQTT_PREFIX).filter(|_| acl.pattern_type == PatternType::Literal);
        rule.is_some_and(|rule| self.is_decided_by_filter(rule, acl.permission, user))
    }

    /// The same for a filter in which `%u` stands for itself.
    pub(super) fn is_decided_by_plain(self, rule: &str, permission: Permission) -> bool {
        self.is_decided_by_filter(rule, permission, Some(USER))
    }

    fn is_decided_by_filter(self, rule: &str, permission: Permission, user: Option<&str>) -> bool {
        if rule.starts_with('$') != self.filter.starts_with('$') {
            return false;
        }
        let part_suffices = self.is_shared && (permission == Permission::Deny || user.is_none());
        let (mut rule, mut wanted) = (rule.split('/'), self.filter.split('/'));
        loop {
            let matches = match (rule.next(), wanted.next()) {
                (Some("#"), _) | (None, None) => return true,
                (_, Some("#")) => return part_suffices,
                (None, _) | (_, None) => false,
                (Some("+"), _) => true,
                (_, Some("+")) => part_suffices,
                (Some(USER), Some(level)) => user.is_none_or(|user| user == level),
                (rule, level) => rule == level,
            };
            if !matches {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Principal;
    use crate::acl::{Action, Authorizer, Operation};

    /// A rule that begins with `!` denies.
    fn allows(rules: &str, is_open: bool, user: &str, wanted: &str) -> bool {
        let (mut acls, resource_type, operation) = (Acls::default(), ResourceType::Cluster, Operation::Read);
        for (id, rule) in (0..).zip(rules.split(' ')) {
            let acl = Acl {
                resource_type,
                pattern_type: PatternType::Literal,
                name: format!("mqtt:{}", rule.trim_start_matches('!')),
                principal: "User:*".into(),
                host: "*".into(),
                operation,
                permission: if rule.starts_with('!') { Permission::Deny } else { Permission::Allow },
            };
            acls.insert([id; 16], acl);
        }
        let (principal, name) = (&Principal::user(user), &format!("mqtt:{wanted}"));
        let action = Action { principal, address: [0; 4].into(), operation, resource_type, name };
        Authorizer::new("", is_open).unwrap().decide(&acls, action).is_allowed()
    }

    #[test]
    fn a_rule_must_cover_the_whole_filter() {
        for (rules, allowed, denied) in [
            ("a/#", "a a/ a/b/c a/+ a/# $share/g/a $share/g/a/+", "ab # +/b /a $share/g/#"),
            ("a/+", "a/b a/ a/+ $share/g/a/+", "a a/# a/b/c"),
            ("# $s/x", "# + / $s/x", "$s $s/+"),
            ("d/%u/#", "d/ann d/ann/#", "d/bob d/+ d/%u d/%u/#"),
            ("# !a/b", "# a/+ a/c $share/g/b/# $share/g/+/c", "a/b $share/g/# $share/g/+/b $share/g/a/b/#"),
        ] {
            allowed.split(' ').for_each(|it| assert!(allows(rules, false, "ann", it), "{rules}: {it}"));
            denied.split(' ').for_each(|it| assert!(!allows(rules, false, "ann", it), "{rules}: {it}"));
        }
    }

    #[test]
    fn a_user_name_is_one_plain_level() {
        for user in ["+", "#", "a/b"] {
            assert!(!allows("d/%u/#", false, user, &format!("d/{user}")));
        }
    }

    #[test]
    fn the_topics_of_other_users_count_as_having_acls() {
        let verdicts = ["e", "d/bob", "$share/g/#"].map(|it| allows("d/%u", true, "ann", it));
        assert_eq!(verdicts, [true, false, false]);
    }

    #[test]
    fn filters_that_would_not_match_as_intended_are_refused() {
        for filter in ["", "*", "a#", "#/a", "a+/b", "x-%u", "%c/#", "$share/g/a", "$delayed/+/a"] {
            assert!(mqtt_filter_problem(filter).is_some(), "{filter}");
        }
        assert_eq!(mqtt_filter_problem("/+/%u/#"), None);
    }
}
