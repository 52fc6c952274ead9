use std::net::Ipv4Addr;
use std::sync::Arc;

use regex_lite::Regex;
use security::acl::{Acls, Action};

use super::*;

fn rules(acls: impl IntoIterator<Item = Acl>) -> AccessRules {
    let mut all = Acls::default();
    (0_u128..).zip(acls).for_each(|(id, acl)| all.insert(id.to_le_bytes(), acl));
    AccessRules {
        authorizer: Authorizer::new("User:root", false).ok(),
        acls: Arc::new(all),
        users: Arc::default(),
    }
}

fn after(before: &AccessRules, AclChange { added, removed }: AclChange) -> AccessRules {
    rules(before.acls.iter().map(|(_, acl)| acl.clone()).chain(added).filter(|acl| !removed.contains(acl)))
}

fn allows(rules: &AccessRules, operation: Operation, name: &str) -> bool {
    let (principal, address) = (&Principal::user("ann"), Ipv4Addr::LOCALHOST.into());
    let action = Action { principal, address, operation, resource_type: ResourceType::Cluster, name };
    rules.authorizer.as_ref().unwrap().decide(&rules.acls, action).is_allowed()
}

fn reading(pattern: &str) -> Patterns {
    Patterns { configure: String::new(), write: ".*".into(), read: pattern.into() }
}

fn earlier_acls() -> Vec<Acl> {
    let mut acls = Vec::new();
    for name in ["vhost:", "vhost:v:", "queue:", "queue:v:", "queue:v:a", "exchange:v:a.b", "queue:w:"] {
        for (user, permission) in [("ann", Allow), ("ann", Deny), ("*", Allow), ("*", Deny), ("bob", Allow)] {
            for operation in [All, Read, Describe] {
                let acl = |pattern_type| Acl {
                    name: name.into(),
                    pattern_type,
                    operation,
                    permission,
                    ..revocation(user, "")
                };
                acls.extend([Literal, Prefixed].map(acl));
            }
        }
    }
    acls
}

#[test]
fn the_authorizer_agrees_with_every_accepted_change() {
    let mut accepted = 0;
    for pattern in ["^$", ".*", r"^a\.", "^(a|b.*)$", "b", "^a.b$|c+"] {
        let (wanted, regex) = (reading(pattern), Regex::new(pattern).unwrap());
        for acl in earlier_acls() {
            let before = rules([acl.clone()]);
            let Ok(change) = Permissions::new(&before).unwrap().set("ann", "v", &wanted) else { continue };
            let set = after(&before, change);
            let permissions = Permissions::new(&set).unwrap();
            assert!(allows(&set, Describe, "vhost:v:"), "{acl}");
            for name in ["a", "a.b", "ab", "b", "bc", "c"] {
                for object in [Queue, Exchange].map(|kind| kind.name("v", name)) {
                    let found = [Alter, Write, Read].map(|operation| allows(&set, operation, &object));
                    assert_eq!(
                        found,
                        [false, true, regex.is_match(name)],
                        "{object} with {pattern} and {acl}"
                    );
                }
            }
            assert_eq!(permissions.set("ann", "v", &wanted), Ok(AclChange::default()));

            let cleared = after(&set, permissions.clear("ann", "v").unwrap());
            assert!(!allows(&cleared, Describe, "vhost:v:"), "{acl}");
            assert_eq!(Permissions::new(&cleared).unwrap().of("ann", "v"), None);
            assert!(
                cleared.acls.contains(&acl) || (acl.principal == "User:ann" && acl.name.contains(":v:")),
                "{acl}"
            );
            accepted += 1;
        }
    }
    assert!(accepted > 500, "{accepted}");
}

#[test]
fn patterns_read_back() {
    for wanted in ["", ".*", r"^a\..*|^b$", "^(?!a:)b+"].map(reading) {
        let set = rules(Permissions::new(&rules([])).unwrap().set("ann", "v", &wanted).unwrap().added);
        assert_eq!(Permissions::new(&set).unwrap().of("ann", "v"), Some(wanted));
    }
}

#[test]
fn restrictions_that_would_not_hold_are_refused() {
    let none = rules([]);
    let permissions = Permissions::new(&none).unwrap();
    assert!(permissions.set("root", "v", &reading("")).is_err() && permissions.clear("root", "v").is_err());
    assert!(permissions.set("ann", "v", &reading("a(")).is_err());
    assert!(
        Permissions::new(&AccessRules { authorizer: Authorizer::new("", true).ok(), ..rules([]) }).is_err()
    );
}
