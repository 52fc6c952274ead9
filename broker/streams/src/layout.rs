//! A topology applied to the cluster's topics: partition counts, tasks, and what is missing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use net::protocol::records::streams_group_topology::{CopartitionGroup, Subtopology, TopicInfo};

use crate::context::Context;
use crate::response::Status;
use crate::task::Task;
use crate::topology::{Counts, Topology, inputs, internal_topics, picked};

/// Bounds the time that a step takes on a shard.
const TASKS_MAX: i64 = 20_000;
/// Bounds the endpoint information in a response.
const INPUT_PARTITIONS_MAX: i64 = 100_000;
const NAMES_LISTED_MAX: usize = 5;

type Problem = (Status, String);

#[derive(Debug, Default)]
pub(crate) struct Layout {
    /// The [`Context::topics_version`] that it was computed for.
    pub(crate) topics_version: u64,
    /// Of the ids and partition counts of the required topics.
    pub(crate) hash: i64,
    /// By subtopology. Empty if there is a problem.
    pub(crate) stages: BTreeMap<Arc<str>, Stage>,
    /// The partition counts of the internal topics, if they could be derived.
    pub(crate) internal: BTreeMap<String, i32>,
    pub(crate) missing: Vec<TopicInfo>,
    pub(crate) problem: Option<Problem>,
}

/// The tasks of one subtopology.
#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) tasks: i32,
    pub(crate) is_stateful: bool,
    /// Its input topics with their partition counts, the largest first.
    pub(crate) inputs: Vec<(String, i32)>,
}

impl Layout {
    pub(crate) fn new(topology: &Topology, context: &Context<'_>) -> Self {
        let hash = topology
            .required_topics()
            .filter_map(context.topic)
            .fold(0, |hash, (id, count)| crc32c::crc32c_append(hash, format!("{id}{count}").as_bytes()));
        let mut layout =
            Self { topics_version: context.topics_version, hash: hash.into(), ..Self::default() };
        layout.problem = layout.derive(topology, &|name| (context.topic)(name).map(|(_, count)| count)).err();
        layout
    }

    fn derive(&mut self, topology: &Topology, existing: &dyn Fn(&str) -> Option<i32>) -> Result<(), Problem> {
        let absent: BTreeSet<&str> =
            topology.source_topics().filter(|name| existing(name).is_none()).collect();
        if !absent.is_empty() {
            let detail = format!("Source topics {} are missing.", summary(absent.into_iter()));
            return Err((Status::MissingSourceTopics, detail));
        }
        let sources = topology.source_topics().filter_map(|name| Some((name, existing(name)?)));
        let (all, mut counts) =
            (&topology.value.subtopologies, topology.with_repartition_counts(sources.collect()));
        for it in all {
            it.copartition_groups.iter().try_for_each(|group| copartition(it, group, &mut counts))?;
        }
        let stages: Vec<Stage> = all.iter().map(|it| Stage::new(it, &counts)).collect();
        check_size(&stages)?;
        for (it, stage) in all.iter().zip(&stages) {
            for changelog in &it.state_changelog_topics {
                let count = counts.entry(&changelog.name).or_default();
                *count = stage.tasks.max(*count);
            }
        }
        let (mut internal, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for topic in all.iter().flat_map(internal_topics) {
            let (name, partitions) = (topic.name.as_str(), count_of(&counts, &topic.name));
            internal.insert(name.to_owned(), partitions);
            match existing(name) {
                None => drop(missing.insert(name, TopicInfo { partitions, ..topic.clone() })),
                Some(found) if found != partitions => {
                    let detail =
                        format!("Internal topic {name} has {found} partitions, but needs {partitions}.");
                    return Err((Status::IncorrectlyPartitionedTopics, detail));
                }
                Some(_) => {}
            }
        }
        self.internal = internal;
        if !missing.is_empty() {
            let detail = format!("Internal topics are missing: {}", summary(missing.keys()));
            self.missing = missing.into_values().collect();
            return Err((Status::MissingInternalTopics, detail));
        }
        self.stages = all.iter().map(|it| it.subtopology_id.as_str().into()).zip(stages).collect();
        Ok(())
    }

    pub(crate) fn contains(&self, task: &Task) -> bool {
        self.stages.get(&task.subtopology).is_some_and(|stage| (0..stage.tasks).contains(&task.partition))
    }

    /// All tasks in order, each with whether it has state.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = (Task, bool)> {
        self.stages.iter().flat_map(|(id, stage)| {
            (0..stage.tasks)
                .map(|partition| (Task { subtopology: Arc::clone(id), partition }, stage.is_stateful))
        })
    }
}

impl Stage {
    fn new(it: &Subtopology, counts: &Counts<'_>) -> Self {
        let sorted: BTreeSet<_> = inputs(it).map(|name| (Reverse(count_of(counts, name)), name)).collect();
        let inputs: Vec<_> = sorted.into_iter().map(|(count, name)| (name.to_owned(), count.0)).collect();
        let tasks = inputs.first().map_or(0, |(_, count)| *count);
        Self { tasks, is_stateful: !it.state_changelog_topics.is_empty(), inputs }
    }
}

fn count_of(counts: &Counts<'_>, topic: &str) -> i32 {
    counts.get(topic).copied().unwrap_or(0)
}

/// Give the topics of a join the same partition count. Only repartition topics without a fixed count can adapt.
fn copartition<'a>(
    it: &'a Subtopology,
    group: &'a CopartitionGroup,
    counts: &mut Counts<'a>,
) -> Result<(), Problem> {
    let (flexible, fixed): (Vec<_>, Vec<_>) =
        picked(&it.repartition_source_topics, &group.repartition_source_topics)
            .partition(|it| it.partitions == 0);
    let fixed = picked(&it.source_topics, &group.source_topics).chain(fixed.into_iter().map(|it| &it.name));
    let by_count: BTreeMap<i32, &String> = fixed.map(|name| (count_of(counts, name), name)).collect();
    if by_count.len() > 1 {
        let found = summary(by_count.iter().map(|(count, name)| format!("{name} has {count}")));
        let detail = format!("Copartitioned topics need the same number of partitions, but {found}.");
        return Err((Status::IncorrectlyPartitionedTopics, detail));
    }
    let largest = || flexible.iter().map(|it| count_of(counts, &it.name)).max();
    if let Some(count) = by_count.into_keys().next().or_else(largest) {
        counts.extend(flexible.into_iter().map(|it| (it.name.as_str(), count)));
    }
    Ok(())
}

fn check_size(stages: &[Stage]) -> Result<(), Problem> {
    let tasks: i64 = stages.iter().map(|it| i64::from(it.tasks)).sum();
    let partitions: i64 = stages.iter().flat_map(|it| &it.inputs).map(|(_, count)| i64::from(*count)).sum();
    if tasks <= TASKS_MAX && partitions <= INPUT_PARTITIONS_MAX {
        return Ok(());
    }
    let detail = format!(
        "The topology has {tasks} tasks and {partitions} input partitions. The limits are {TASKS_MAX} and {INPUT_PARTITIONS_MAX}."
    );
    Err((Status::IncorrectlyPartitionedTopics, detail))
}

/// The first few items, and the number of the others.
pub(crate) fn summary(items: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = items.len().saturating_sub(NAMES_LISTED_MAX);
    let first = items.take(NAMES_LISTED_MAX).map(|it| it.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}
