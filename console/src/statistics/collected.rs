//! The nodes' answers, shared by all users, so that the work of the shards does not grow with the number of open pages.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;

use super::figures::{Figures, History, Merge, SPAN_S};
use super::view::Metadata;
use super::{NodeStatus, Question, SUBJECT, TopicLags, Traffic};
use crate::{Background, Call, Cluster, Result};

/// An answer is reused for this long, and longer for each entry: 21 s with 100,000 topics.
const AGE_MAX: Duration = Duration::from_secs(1);
const AGE_PER_ENTRY: Duration = Duration::from_micros(200);
/// Answers are freed when the console has not been used for this long.
const IDLE: Duration = Duration::from_secs(60);
/// In a cluster of up to so many nodes, the histories are copied even while no page is open, so that they outlive a broker.
const COPYING_NODES_MAX: usize = 16;
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// The most nodes whose history is kept and shown.
const HISTORIES_MAX: usize = 256;

/// Each node's status, or why there is none.
pub(crate) type Statuses = BTreeMap<i32, Result<NodeStatus>>;

#[derive(Default)]
struct Collected {
    statuses: Recent<i32, Result<NodeStatus>>,
    traffic: Recent<String, Traffic>,
    lags: Recent<String, TopicLags>,
    metadata: Mutex<Option<Arc<Metadata>>>,
    histories: Mutex<Histories>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

type Shared<K, V> = Arc<BTreeMap<K, V>>;

/// A map with its expiry time.
struct Recent<K, V>(Mutex<Option<(Instant, Shared<K, V>)>>);

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<K, V> Recent<K, V> {
    fn get(&self, collect: impl FnOnce() -> Result<BTreeMap<K, V>>) -> Result<Shared<K, V>> {
        let mut known = lock(&self.0);
        if let Some((_, map)) = known.as_ref().filter(|(expiry, _)| Instant::now() < *expiry) {
            return Ok(Arc::clone(map));
        }
        let map = Arc::new(collect()?);
        *known = Some((Instant::now() + AGE_MAX + AGE_PER_ENTRY.mul_f64(map.len() as f64), Arc::clone(&map)));
        Ok(map)
    }
}

/// The answers of the nodes that respond.
pub(super) fn ask_responsive<A: DeserializeOwned + Send>(
    call: &Call<'_>,
    question: &Question,
) -> Result<BTreeMap<i32, A>> {
    let answers = call.ask_all::<A>(SUBJECT, question)?;
    Ok(answers.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).collect())
}

pub(super) fn statuses(call: &Call<'_>) -> Result<Arc<Statuses>> {
    call.state::<Collected>().statuses.get(|| call.ask_all(SUBJECT, &Question::Status))
}

pub(super) fn traffic(call: &Call<'_>) -> Result<Shared<String, Traffic>> {
    call.state::<Collected>().traffic.get(|| {
        let mut sum = BTreeMap::<String, Traffic>::new();
        for (topic, traffic) in
            ask_responsive::<BTreeMap<String, Traffic>>(call, &Question::Topics)?.into_values().flatten()
        {
            sum.entry(topic).or_default().merge(&traffic);
        }
        Ok(sum)
    })
}

pub(super) fn lags(call: &Call<'_>) -> Result<Shared<String, TopicLags>> {
    let collect = || {
        Ok(ask_responsive::<BTreeMap<String, TopicLags>>(call, &Question::Lags)?
            .into_values()
            .flatten()
            .collect())
    };
    call.state::<Collected>().lags.get(collect)
}

/// This node's current metadata, which is read again only after a change.
pub(super) fn metadata(cluster: &Cluster) -> Result<Arc<Metadata>> {
    let collected = cluster.state::<Collected>();
    let mut known = lock(&collected.metadata);
    if let Some(layout) =
        cluster.ask(cluster.node(), SUBJECT, &Question::Layout(known.as_ref().map(|it| it.version)))?
    {
        *known = Some(Arc::new(Metadata::new(layout)));
    }
    Ok(known.clone().unwrap_or_default())
}

/// Copies of the nodes' histories.
#[derive(Default)]
struct Histories {
    by_node: BTreeMap<i32, History<Figures>>,
    /// The nodes that answered last time have nothing new before this time.
    since: i64,
    copied_at: Option<Instant>,
}

type Answers = BTreeMap<i32, Result<History<Figures>>>;

impl Histories {
    fn refresh(&mut self, age_max: Duration, ask_all: impl Fn(&Question) -> Result<Answers>) -> Result<()> {
        if self.copied_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(());
        }
        let ask = |since| -> Result<Vec<_>> {
            let answers = ask_all(&Question::History(since))?.into_iter();
            Ok(answers.filter_map(|(node, answer)| Some((node, answer.ok()?))).take(HISTORIES_MAX).collect())
        };
        let mut answers = ask(self.since)?;
        // A node that is new or was unreachable has older points that the copy lacks.
        let needed =
            answers.iter().map(|(node, _)| self.by_node.get(node).and_then(History::end).unwrap_or(0)).min();
        if let Some(since) = needed.filter(|since| *since < self.since) {
            answers = ask(since)?;
        }
        self.since = answers.iter().filter_map(|(_, newer)| newer.end()).min().unwrap_or(self.since);
        answers.into_iter().for_each(|(node, newer)| self.by_node.entry(node).or_default().extend(newer));
        self.by_node.retain(|_, history| history.end().is_some_and(|end| end > self.since - SPAN_S));
        self.copied_at = Some(Instant::now());
        Ok(())
    }
}

/// The last hour of the cluster, or of one node.
pub(crate) fn history(call: &Call<'_>, only: Option<i32>) -> Result<History<Figures>> {
    super::require_describe_cluster(call)?;
    let collected = call.state::<Collected>();
    let mut histories = lock(&collected.histories);
    histories.refresh(AGE_MAX, |question| call.ask_all(SUBJECT, question))?;
    let chosen = histories.by_node.iter().filter(|(node, _)| only.is_none_or(|only| only == **node));
    Ok(History::sum(&Vec::from_iter(chosen.map(|(_, history)| history))))
}

/// Copy the histories when that is due, and free what no page uses.
pub(crate) fn sample(background: &Background<'_>) {
    let collected = background.state::<Collected>();
    if background.idle_for() > IDLE {
        *lock(&collected.metadata) = None;
        *lock(&collected.traffic.0) = None;
        *lock(&collected.lags.0) = None;
    }
    let _retried_later =
        lock(&collected.histories).refresh(COPY_INTERVAL, |question| match background.nodes()?.len() {
            2..=COPYING_NODES_MAX => background.ask_all(SUBJECT, question),
            _ => Ok(Answers::new()),
        });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_outlive_a_restart_and_fill_the_gap_after_an_outage() {
        let mut histories = Histories::default();
        // Node 2 is unreachable in the second round, and node 1 has restarted before the third.
        for round in [vec![(1, 0..20), (2, 0..20)], vec![(1, 0..50)], vec![(1, 60..70), (2, 0..70)]] {
            let ask_all = |question: &Question| {
                let Question::History(since) = question else { panic!("{question:?}") };
                let answers = round.iter().cloned().map(|(node, times)| {
                    let mut history = History::default();
                    times.for_each(|time| history.set(time, Figures { log_bytes: 1, ..Figures::default() }));
                    (node, Ok(history.since(*since)))
                });
                Ok(answers.collect())
            };
            histories.refresh(Duration::ZERO, ask_all).unwrap();
        }
        let sum = History::sum(&Vec::from_iter(histories.by_node.values()));
        assert_eq!(
            Vec::from_iter(sum.times().iter().map(|time| sum.at(*time).unwrap().log_bytes)),
            [2, 2, 2, 2, 2, 1, 2]
        );
    }
}
