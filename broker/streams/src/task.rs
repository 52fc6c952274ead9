//! Tasks and sets of them.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The work of one subtopology on one partition of each of its input topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub(crate) subtopology: Arc<str>,
    pub(crate) partition: i32,
}

/// What a member does with a task. Warm-up tasks are never assigned, and count as standbys if a member reports any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Active,
    Standby,
}

pub(crate) type Tasks = BTreeMap<Task, Role>;

/// The memory of a task in one map.
pub(crate) const TASK_BYTES: usize = 64;

/// The tasks of one entry in a request or record.
pub(crate) fn tasks_of<P: IntoIterator<Item = i32>>(
    subtopology: &str,
    partitions: P,
) -> impl Iterator<Item = Task> + use<P> {
    let subtopology = Arc::from(subtopology);
    partitions.into_iter().map(move |partition| Task { subtopology: Arc::clone(&subtopology), partition })
}

pub(crate) fn with_role(tasks: &Tasks, role: Role) -> impl Iterator<Item = &Task> {
    tasks.iter().filter(move |(_, it)| **it == role).map(|(task, _)| task)
}

/// The tasks of one role as responses and records list them, with one `entry` for each subtopology.
pub(crate) fn listed<T>(tasks: &Tasks, role: Role, entry: impl Fn(String, Vec<i32>) -> T) -> Vec<T> {
    let tasks: Vec<&Task> = with_role(tasks, role).collect();
    tasks
        .chunk_by(|a, b| a.subtopology == b.subtopology)
        .map(|run| entry(run[0].subtopology.to_string(), run.iter().map(|it| it.partition).collect()))
        .collect()
}
