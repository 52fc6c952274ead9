//! The filter tree against the rules of the MQTT standard.

use std::cell::Cell;

use fastrand::Rng;

use super::*;
use crate::mqtt::FilterTree;

fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (_, Some(level)) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

fn found<'a>(tree: &'a FilterTree<String>, topic: &str) -> Vec<&'a String> {
    let mut found = Vec::new();
    tree.visit(topic.as_bytes(), |_| true, |filter| found.push(filter));
    found.sort();
    found
}

fn tree_of(filters: impl IntoIterator<Item = String>) -> FilterTree<String> {
    let mut tree = FilterTree::default();
    filters.into_iter().for_each(|filter| *tree.get_or_default(&filter) = filter.clone());
    tree
}

#[test]
fn wildcards_follow_the_standard() {
    let tree = tree_of("# + +/+ /+ a/# a/+ a/* a.b $SYS/# +/b".split(' ').map(String::from));
    for (topic, filters) in [
        ("a", "# + a/#"),
        ("a/", "# +/+ a/# a/+"),
        ("/a", "# +/+ /+"),
        ("a/b", "# +/+ +/b a/# a/+"),
        ("a/*", "# +/+ a/# a/* a/+"),
        ("a.b", "# + a.b"),
        ("a//b", "# a/#"),
        ("$SYS/b", "$SYS/#"),
    ] {
        assert_eq!(found(&tree, topic), filters.split(' ').collect::<Vec<_>>(), "{topic}");
    }
}

#[test]
fn random_changes_match_like_a_list_and_leave_clones_alone() {
    const LEVELS: [&str; 9] = ["+", "+", "a", "ab", "", "$a", "*", "é", "è.a"];
    let name = |random: &mut Rng, levels| {
        (0..random.u8(1..4)).map(|_| pick(random, levels)).collect::<Vec<_>>().join("/")
    };
    for seed in 0..60 {
        let (random, mut tree, mut list) =
            (&mut Rng::with_seed(seed), FilterTree::default(), BTreeSet::new());
        for _ in 0..120 {
            let before = (tree.clone(), list.clone());
            let filter = random.choice(&list).filter(|_| random.u8(..3) == 0).cloned();
            let filter = filter.unwrap_or_else(|| name(random, &LEVELS) + pick(random, &["", "", "/#"]));
            assert_eq!(tree.get(&filter), list.get(&filter));
            assert_eq!(tree.remove(&filter), list.take(&filter));
            if !before.1.contains(&filter) {
                *tree.get_or_default(&filter) = filter.clone();
                list.insert(filter);
            }
            let topic = name(random, &LEVELS[2..]);
            for (tree, list) in [(&tree, &list), (&before.0, &before.1)] {
                let expected: Vec<_> = list.iter().filter(|filter| matches(filter, &topic)).collect();
                assert_eq!(found(tree, &topic), expected, "seed {seed}, topic {topic}");
            }
        }
        list.iter().for_each(|filter| drop(tree.remove(filter)));
        assert!(tree.is_empty());
    }
}

#[test]
fn long_and_nested_filters_need_no_stack() {
    let work = || {
        let mut tree =
            tree_of((1..1_500).rev().map(|length| "/".repeat(length)).chain(["+/".repeat(32_767) + "#"]));
        assert_eq!(found(&tree, &"/".repeat(65_535)).len(), 1);
        assert!(tree.remove(&"/".repeat(1_499)).is_some());
    };
    std::thread::Builder::new().stack_size(64 << 10).spawn(work).unwrap().join().unwrap();
}

#[test]
fn other_filters_cost_no_steps() {
    let (tree, steps) = (tree_of((0..10_000).map(|n| format!("devices/{n}/+"))), Cell::new(0));
    let mut count = 0;
    tree.visit(b"devices/4711/in", |more| steps.replace(steps.get() + more) < 8, |_| count += 1);
    assert_eq!(count, 1);
}
