//! Matches a topic filter against sorted topics, skipping the ranges that cannot match.

/// How a topic relates to a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Match,
    Miss,
    /// No topic from this one on matches.
    End,
}

/// Compare a topic with a filter. Unless the verdict is `End`, `next` becomes a lower bound on the matches after `topic`.
pub(super) fn compare(filter: &str, topic: &str, next: &mut String) -> Verdict {
    let mut go_on = |verdict, parts: &[&str]| {
        next.clear();
        next.extend(parts.iter().copied());
        verdict
    };
    // In ASCII, '%' follows '$' and '0' follows '/'.
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return go_on(Verdict::Miss, &["%"]);
    }
    let (mut wanted, mut start) = (filter.split('/'), 0);
    for level in topic.split('/') {
        let (parent, rest) = topic.split_at(start);
        match wanted.next() {
            Some("#") => return go_on(Verdict::Match, &[topic, "\0"]),
            Some(name) if name == "+" || name == level => start += level.len() + 1,
            Some(name) if rest < name => return go_on(Verdict::Miss, &[parent, name]),
            Some(name) if rest.strip_prefix(name).is_some_and(|suffix| suffix < "/") => {
                return go_on(Verdict::Miss, &[parent, name, "/"]);
            }
            _ => return parent.strip_suffix('/').map_or(Verdict::End, |it| go_on(Verdict::Miss, &[it, "0"])),
        }
    }
    let verdict = if wanted.next().is_none_or(|name| name == "#") { Verdict::Match } else { Verdict::Miss };
    go_on(verdict, &[topic, "\0"])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn matches(filter: &[&str], topic: &[&str]) -> bool {
        match (filter, topic) {
            (["#"], _) | ([], []) => true,
            ([name, filter @ ..], [level, topic @ ..]) => {
                (*name == "+" || name == level) && matches(filter, topic)
            }
            _ => false,
        }
    }

    /// The matches, and the number of comparisons.
    fn search<'a>(filter: &str, topics: &'a BTreeSet<String>) -> (Vec<&'a String>, usize) {
        let (mut next, mut found, mut steps) = (String::new(), Vec::new(), 0);
        while let Some(topic) = topics.range(next.clone()..).next() {
            steps += 1;
            match compare(filter, topic, &mut next) {
                Verdict::Match => found.push(topic),
                Verdict::Miss => {}
                Verdict::End => break,
            }
            assert!(next > *topic);
        }
        (found, steps)
    }

    #[test]
    fn skipping_finds_the_same_as_comparing_every_topic() {
        const LEVELS: [&str; 12] = ["", "a", "a!", "a0", "ab", "$a", "%", "0", "é", "+", "+", "+"];
        let mut random = fastrand::Rng::with_seed(1);
        let mut name =
            |choices| (0..random.usize(1..4)).map(|_| LEVELS[random.usize(..choices)]).collect::<Vec<_>>();
        let topics: BTreeSet<String> = (0..600).map(|_| name(9).join("/")).collect();
        for round in 0..400 {
            let mut filter = name(12);
            if round % 3 == 0 {
                *filter.last_mut().unwrap() = "#";
            }
            let is_visible = |topic: &&String| !(topic.starts_with('$') && ["+", "#"].contains(&filter[0]));
            let is_match = |topic: &&String| matches(&filter, &topic.split('/').collect::<Vec<_>>());
            let expected: Vec<_> = topics.iter().filter(is_visible).filter(is_match).collect();
            assert_eq!(search(&filter.join("/"), &topics).0, expected, "{filter:?}");
        }
    }

    #[test]
    fn a_narrow_filter_looks_at_few_topics() {
        let topics = (0..5000).map(|number| format!("devices/{number}/state")).collect();
        for filter in ["devices/1/#", "+/1/+", "devices/1/state"] {
            let (found, steps) = search(filter, &topics);
            assert_eq!((found.len(), steps), (1, 3), "{filter}");
        }
    }
}
