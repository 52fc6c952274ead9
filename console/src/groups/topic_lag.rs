//! The groups that read each topic, with their lag.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use client::brokers::LATEST;
use client::groups::{self, Kind};
use client::{Client, share_groups};
use serde::Serialize;

use super::list::{Listed, directory};
use super::{MAX_AGE, brokers_of, may_describe};
use crate::{Call, Result};

const GROUPS_AT_ONCE: usize = 50;
/// Each coordinator is asked until one of these limits is reached, first about groups with members.
const OFFSETS_MAX: usize = 100_000;
const TIME_MAX: Duration = Duration::from_secs(2);

/// A group's lag in one topic.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct GroupLag {
    pub(crate) group: String,
    pub(crate) kind: &'static str,
    /// In offsets, over the partitions whose leaders respond.
    pub(crate) lag: i64,
}

enum Position {
    Committed(i64),
    /// The records that a share group has not finished.
    Unfinished(i64),
}

type Group<'a> = (&'a String, &'a Listed);
type Found<'a> = Vec<(Group<'a>, (String, i32), Position)>;

/// The groups of these topics, with the largest lag first. A topic without groups has no entry.
pub(crate) fn lag_by_topic(call: &Call<'_>, topics: &[&str]) -> Result<BTreeMap<String, Vec<GroupLag>>> {
    // Offsets and ends are cached together. Old offsets with new ends would show a lag that does not exist.
    let key = format!("topic-lag/{}", topics.join("/"));
    let lags = call.cached(&key, MAX_AGE, || measure(call, &topics.iter().copied().collect()))?;
    Ok(BTreeMap::clone(&lags))
}

fn measure(call: &Call<'_>, topics: &BTreeSet<&str>) -> Result<BTreeMap<String, Vec<GroupLag>>> {
    let (directory, mut asked) = (directory(call)?, BTreeMap::<i32, Vec<Group<'_>>>::new());
    for group in directory.groups.iter().filter(|it| !topics.is_empty() && may_describe(call, it.0)) {
        asked.entry(group.1.coordinator).or_default().push(group);
    }
    asked.values_mut().for_each(|groups| groups.sort_by_key(|it| it.1.is_empty()));
    let responses = call
        .brokers_for(&[])?
        .survey(&asked.keys().copied().collect(), |id, client| positions(client, &asked[&id], topics));
    let found: Found<'_> = responses.into_values().flatten().flatten().collect();
    let partitions = BTreeSet::from_iter(found.iter().map(|it| &it.1));
    let ends = groups::offsets_at(&brokers_of(call, partitions.iter().copied())?, partitions, LATEST);
    let mut sums = BTreeMap::<_, i64>::new();
    for ((group, listed), key, position) in &found {
        let lag = match (position, ends.get(key)) {
            (Position::Unfinished(records), _) => *records,
            (Position::Committed(offset), Some(end)) => (end - offset).max(0),
            (Position::Committed(_), None) => continue,
        };
        let sum = sums.entry((&key.0, *group, listed.kind.name())).or_default();
        *sum = sum.saturating_add(lag);
    }
    let mut lags = BTreeMap::<String, Vec<GroupLag>>::new();
    for ((topic, group, kind), lag) in sums {
        lags.entry(topic.clone()).or_default().push(GroupLag { group: group.clone(), kind, lag });
    }
    lags.values_mut().for_each(|groups| groups.sort_by_key(|it| Reverse(it.lag)));
    Ok(lags)
}

fn positions<'a>(
    client: &mut Client,
    all: &[Group<'a>],
    topics: &BTreeSet<&str>,
) -> client::Result<Found<'a>> {
    let (began, mut found, mut read) = (Instant::now(), Found::new(), 0);
    for some in all.chunks(GROUPS_AT_ONCE) {
        if read >= OFFSETS_MAX || began.elapsed() >= TIME_MAX {
            break;
        }
        let mut committed =
            groups::committed_by_many(client, &Vec::from_iter(some.iter().map(|it| it.0.as_str())))?;
        for &group in some {
            let mut offsets = committed.remove(group.0).unwrap_or_default();
            read += offsets.len();
            offsets.retain(|key, _| topics.contains(&*key.0));
            if group.1.kind != Kind::Share {
                found.extend(
                    offsets.into_iter().map(|(key, offset)| (group, key, Position::Committed(offset))),
                );
            } else if !offsets.is_empty() && began.elapsed() < TIME_MAX {
                let progress = share_groups::progress_at(client, group.0).into_iter().flatten();
                let chosen = progress.filter(|(key, _)| offsets.contains_key(key));
                found.extend(chosen.map(|(key, (_, records))| (group, key, Position::Unfinished(records))));
            }
        }
    }
    Ok(found)
}
