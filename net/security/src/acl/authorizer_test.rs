//! The rules of the authorizer, and its index against a search of all ACLs.

use super::*;

/// From text such as `Allow alice * Read Prefixed or`.
fn acls(rules: &[&str]) -> Acls {
    let mut acls = Acls::default();
    for (id, rule) in (0..).zip(rules) {
        let [permission, user, host, operation, pattern_type, name] = rule.split(' ').collect::<Vec<_>>()[..]
        else {
            panic!("{rule}")
        };
        let acl = Acl {
            resource_type: ResourceType::Topic,
            pattern_type: pattern_type.parse().unwrap(),
            name: name.to_owned(),
            principal: format!("User:{user}"),
            host: host.to_owned(),
            operation: operation.parse().unwrap(),
            permission: permission.parse().unwrap(),
        };
        acls.insert([id; 16], acl);
    }
    acls
}

fn action(principal: &Principal, operation: Operation) -> Action<'_> {
    let address = "::ffff:10.0.0.1".parse().unwrap();
    Action { principal, address, operation, resource_type: ResourceType::Topic, name: "orders" }
}

#[test]
fn decisions_follow_kafkas_rules() {
    use Operation::{Describe, DescribeConfigs, Read};
    let cases: &[(&[&str], Operation, [bool; 2])] = &[
        (&[], Read, [false, true]),
        (&["Allow bob * Read Literal other"], Read, [false, true]),
        (&["Allow bob * Read Literal orders"], Read, [false, false]),
        (&["Allow alice * Read Literal orders"], Read, [true, true]),
        (&["Allow * * All Literal *"], Read, [true, true]),
        (&["Allow alice * Read Prefixed *"], Read, [false, true]),
        (&["Allow alice 10.0.0.1 Read Prefixed or"], Read, [true, true]),
        (&["Allow alice 10.0.0.2 Read Prefixed or"], Read, [false, false]),
        (&["Allow alice * Read Literal orders", "Deny * * All Prefixed o"], Read, [false, false]),
        (&["Allow alice * Write Literal orders"], Describe, [true, true]),
        (&["Allow alice * Create Literal orders"], Describe, [false, false]),
        (&["Allow alice * AlterConfigs Literal orders"], DescribeConfigs, [true, true]),
        (&["Allow alice * All Literal orders", "Deny alice * Read Literal orders"], Describe, [true, true]),
    ];
    let (alice, root) = (Principal::user("alice"), Principal::user("CN=root,O=x"));
    for (rules, operation, expected) in cases {
        for (allows_without_acls, expected) in [false, true].into_iter().zip(expected) {
            let (authorizer, acls) =
                (Authorizer::new("User:a; User:CN=root,O=x", allows_without_acls).unwrap(), acls(rules));
            assert_eq!(
                authorizer.decide(&acls, action(&alice, *operation)).is_allowed(),
                *expected,
                "{rules:?} {allows_without_acls}"
            );
            assert_eq!(authorizer.decide(&acls, action(&root, *operation)), Verdict::SuperUser);
        }
    }
    assert!(Authorizer::new("User:a,User:b", false).is_err() && Authorizer::new("admin", false).is_err());
}

#[test]
fn an_allowed_resource_counts_unless_a_denial_covers_it() {
    let alice = Principal::user("alice");
    for (rules, expected) in [
        (&["Allow alice * Read Literal a"][..], false),
        (&["Allow alice * Write Literal a"], true),
        (&["Allow alice * Write Literal ab", "Deny alice * Write Prefixed a"], false),
        (&["Allow alice * Write Prefixed a", "Deny alice * Write Literal a"], true),
        (&["Allow alice * Write Prefixed a", "Deny alice * All Literal *"], false),
        (&["Allow alice * Write Literal *", "Deny alice * All Prefixed a"], true),
    ] {
        assert_eq!(
            Authorizer::default().allows_any(&acls(rules), action(&alice, Operation::Write)),
            expected,
            "{rules:?}"
        );
    }
}

#[test]
fn the_index_finds_what_a_search_of_all_finds() {
    let mut random = fastrand::Rng::with_seed(1);
    let name = |random: &mut fastrand::Rng| {
        (0..random.usize(1..5)).map(|_| ['a', 'b', 'é', 'è', '*'][random.usize(..5)]).collect::<String>()
    };
    let (mut index, mut found_any) = (Acls::default(), 0);
    for _ in 0..3_000 {
        let rule =
            format!("Allow u * Read {} {}", ["Literal", "Prefixed"][random.usize(..2)], name(&mut random));
        index.insert([random.u8(..100); 16], acls(&[&rule]).iter().next().unwrap().1.clone());
        index.remove([random.u8(..100); 16]);
        let asked = name(&mut random);
        let found: std::collections::BTreeSet<_> = index.of_resource(ResourceType::Topic, &asked).collect();
        assert_eq!(
            found,
            index.iter().map(|(_, acl)| acl).filter(|acl| acl.covers_name(&asked)).collect(),
            "{asked}"
        );
        found_any += usize::from(found.len() > 1);
    }
    assert!(found_any > 1_000);
    (0..100).for_each(|id| index.remove([id; 16]));
    assert_eq!(index, Acls::default());
}
