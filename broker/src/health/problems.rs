//! The problems that have been raised on a node. Shared by all shards, and never used on the data path.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use model::TopicPartition;

use super::Kind;

/// The most subjects of one kind. Further ones are not recorded.
const SUBJECTS_MAX: usize = 1 << 17;
/// A subject that is raised while its kind has this many is recorded without its cause.
const CAUSES_MAX: usize = 100;
/// A longer name or cause is truncated.
const TEXT_BYTES_MAX: usize = 512;

/// What has a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// This node as a whole.
    Broker,
    /// This node's replica of a partition.
    Partition(TopicPartition),
    /// Anything else, such as a directory.
    Named(String),
}

impl From<&TopicPartition> for Subject {
    fn from(partition: &TopicPartition) -> Self {
        Self::Partition(partition.clone())
    }
}

impl From<&Path> for Subject {
    fn from(path: &Path) -> Self {
        Self::Named(bounded(&path.display()))
    }
}

impl From<&str> for Subject {
    fn from(name: &str) -> Self {
        Self::Named(bounded(&name))
    }
}

/// A handle to a node's problems. Clones share the list.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The number of entries, so that a healthy node clears without locking.
    count: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    kinds: BTreeMap<Kind, BTreeMap<Subject, Entry>>,
    raises: u64,
}

#[derive(Debug)]
struct Entry {
    cause: String,
    /// The number of the latest raise.
    raise: u64,
}

/// Clears its problem when it is dropped, unless the problem has been raised again since.
#[derive(Debug)]
#[must_use = "dropping it clears the problem"]
pub(crate) struct Raised {
    problems: Problems,
    kind: Kind,
    subject: Subject,
    raise: u64,
}

impl Problems {
    /// Report a problem until it is cleared. Raising it again replaces the cause, which is a clause without a full stop.
    pub(crate) fn raise(&self, kind: Kind, subject: impl Into<Subject>, cause: impl fmt::Display) {
        self.insert(kind, subject.into(), &cause);
    }

    /// Report a problem until the result is dropped.
    pub(crate) fn raise_scoped(
        &self,
        kind: Kind,
        subject: impl Into<Subject>,
        cause: impl fmt::Display,
    ) -> Raised {
        let subject = subject.into();
        let raise = self.insert(kind, subject.clone(), &cause);
        Raised { problems: self.clone(), kind, subject, raise }
    }

    /// End a problem, if it was raised. This takes no lock while the node has no problems.
    pub(crate) fn clear(&self, kind: Kind, subject: impl Into<Subject>) {
        if self.0.count.load(Ordering::Acquire) > 0 {
            self.remove(kind, &subject.into(), None);
        }
    }

    /// The subjects that have a problem of this kind, in order, each with its cause.
    #[cfg(test)]
    pub(crate) fn of_kind(&self, kind: Kind) -> Vec<(Subject, String)> {
        let state = self.lock();
        let entries = state.kinds.get(&kind).into_iter().flatten();
        entries.map(|(subject, entry)| (subject.clone(), entry.cause.clone())).collect()
    }

    fn insert(&self, kind: Kind, subject: Subject, cause: &dyn fmt::Display) -> u64 {
        let cause = bounded(cause);
        let mut state = self.lock();
        state.raises += 1;
        let raise = state.raises;
        let entries = state.kinds.entry(kind).or_default();
        let others = entries.len();
        match entries.get_mut(&subject) {
            Some(entry) => {
                entry.raise = raise;
                if others <= CAUSES_MAX || !entry.cause.is_empty() {
                    entry.cause = cause;
                }
            }
            None if others < SUBJECTS_MAX => {
                let cause = if others < CAUSES_MAX { cause } else { String::new() };
                entries.insert(subject, Entry { cause, raise });
                self.0.count.fetch_add(1, Ordering::Release);
            }
            None => {}
        }
        raise
    }

    fn remove(&self, kind: Kind, subject: &Subject, only_raise: Option<u64>) {
        let mut state = self.lock();
        let Some(entries) = state.kinds.get_mut(&kind) else { return };
        if entries.get(subject).is_some_and(|entry| only_raise.is_none_or(|raise| raise == entry.raise)) {
            entries.remove(subject);
            self.0.count.fetch_sub(1, Ordering::Release);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.problems.remove(self.kind, &self.subject, Some(self.raise));
    }
}

fn bounded(text: &dyn fmt::Display) -> String {
    let text = text.to_string();
    let end = (0..=TEXT_BYTES_MAX.min(text.len())).rfind(|at| text.is_char_boundary(*at));
    text[..end.unwrap_or(0)].to_owned()
}

#[cfg(test)]
mod tests {
    use model::PartitionId;

    use super::*;

    #[test]
    fn a_problem_lasts_until_it_is_cleared() {
        let (problems, path) = (Problems::default(), Path::new("/a"));
        problems.raise(Kind::DiskFull, path, "first");
        problems.clone().raise(Kind::DiskFull, path, "second");
        problems.clear(Kind::DiskFailed, path);
        problems.clear(Kind::DiskFull, Subject::Broker);
        assert_eq!(problems.of_kind(Kind::DiskFull), [(path.into(), "second".to_owned())]);
        problems.clear(Kind::DiskFull, path);
        assert_eq!(problems.of_kind(Kind::DiskFull), []);
    }

    #[test]
    fn a_task_that_ends_late_does_not_clear_the_problem_of_its_successor() {
        let problems = Problems::default();
        let old = problems.raise_scoped(Kind::StoreUnavailable, "s", "old");
        let new = problems.raise_scoped(Kind::StoreUnavailable, "s", "new");
        drop(old);
        assert_eq!(problems.of_kind(Kind::StoreUnavailable), [("s".into(), "new".to_owned())]);
        drop(new);
        assert_eq!(problems.of_kind(Kind::StoreUnavailable), []);
    }

    #[test]
    fn many_subjects_are_counted_but_keep_few_causes() {
        let (problems, cause) = (Problems::default(), "ü".repeat(TEXT_BYTES_MAX));
        for index in 0..1_000 {
            problems.raise(Kind::RolledBack, &TopicPartition::new("t", PartitionId(index)), &cause);
        }
        let raised = problems.of_kind(Kind::RolledBack);
        assert_eq!(raised.len(), 1_000);
        assert_eq!(raised.iter().map(|(_, cause)| cause.len()).sum::<usize>(), CAUSES_MAX * TEXT_BYTES_MAX);
    }
}
