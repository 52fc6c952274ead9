//! Runs a node's rollback check: raises the generations of the directories that are written to, stores them, and reports them to the
//! voters. docs/internals/rollback.md has the reasoning.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use model::{DirectoryId, NodeId};
use replication::rollback::Member;
use runtime::{Clock, Effects, Monotonic};

use crate::controller::Controller;
use crate::controller::generations::Generations;
use crate::health::{Kind, Subject};
use crate::peers::RequestLine;
use crate::shard::services::ShardServices;

/// How often a directory that is written to gets a new generation. A copy that is less than two periods old may go unnoticed.
const PERIOD: Duration = Duration::from_secs(1);
/// How often a voter looks for changes of the metadata.
const LOOK: Duration = Duration::from_millis(250);
/// The time between two looks, and between two exchanges with a node, until the check is over.
const CHECK_PAUSE: Duration = Duration::from_millis(50);

/// A node that this one reports to.
struct Peer<E: Effects> {
    line: RequestLine<E>,
    /// The [`Generations::version`] that it has.
    reported: Cell<Option<u64>>,
    /// No exchange starts before this. There is none while an exchange runs.
    free_at: Cell<Option<Monotonic>>,
}

/// Run until the node stops; run on shard 0. A single broker does nothing until another one joins.
pub(super) async fn run<E: Effects>(services: Rc<ShardServices<E>>, controller: Rc<Controller<E>>) {
    let Some(generations) = controller.generations() else { return };
    if controller.others().await.is_err() {
        return;
    }
    let clock = services.effects.clock();
    let (mut peers, mut activity, mut shown) = (BTreeMap::new(), Activity::default(), Findings::default());
    let mut period_end = clock.now() + PERIOD;
    while !services.stopping() {
        let is_period_over = clock.now() >= period_end;
        if is_period_over {
            period_end = clock.now() + PERIOD;
            let samples = services.call_all(|shard| async move { durable_bytes(&shard) }).await.concat();
            let active = activity.observe(&samples, controller.committed_offset().0.cast_unsigned());
            active.into_iter().for_each(|directory| generations.check().advance(directory));
            controller.replace_damaged_snapshot(&services);
        }
        controller.review_generations();
        generations.store_in_background(&services.effects, is_period_over);
        report(&services.effects, &controller, generations, &mut peers);
        shown.update(&services, generations);
        let pause = if generations.check().is_over() { LOOK } else { CHECK_PAUSE };
        clock.finish_by(period_end.min(clock.now() + pause), pin!(generations.changed.notified())).await;
    }
}

/// Complete when the check is over, so that a registration can name the directories that were rolled back.
pub(super) async fn checked<E: Effects>(services: &ShardServices<E>, controller: &Controller<E>) {
    let Some(generations) = controller.generations() else { return };
    loop {
        controller.review_generations();
        if generations.check().is_over() || services.stopping() {
            return generations.changed.notify_all();
        }
        services.effects.clock().sleep(CHECK_PAUSE).await;
    }
}

/// The directories whose replicas must not count as copies.
pub(super) fn rolled_back<E: Effects>(controller: &Controller<E>) -> Vec<DirectoryId> {
    controller.generations().map(|it| it.check().rolled_back().collect()).unwrap_or_default()
}

/// Store what this node has heard, before it stops.
pub(super) async fn store<E: Effects>(services: &ShardServices<E>, controller: &Controller<E>) {
    let Some(generations) = controller.generations() else { return };
    controller.review_generations();
    let (clock, stored) = (services.effects.clock(), pin!(generations.store_all(&services.effects)));
    if let Some(Err(error)) = clock.finish_by(clock.now() + PERIOD, stored).await {
        tracing::warn!(%error, "cannot write a log directory's generation");
    }
}

/// Start the exchanges that are due: with every peer until the check is over, and then whenever there is a new generation.
fn report<E: Effects>(
    effects: &E,
    controller: &Rc<Controller<E>>,
    generations: &Generations,
    peers: &mut BTreeMap<NodeId, Rc<Peer<E>>>,
) {
    let members: Vec<Member> = generations.check().peers().cloned().collect();
    for (_, former) in peers.extract_if(.., |node, _| members.iter().all(|it| it.node != *node)) {
        former.line.end();
    }
    let (now, version, is_over) =
        (effects.clock().now(), generations.version.get(), generations.check().is_over());
    for member in members {
        let peer = peers.entry(member.node).or_insert_with(|| {
            Rc::new(Peer {
                line: controller.new_line(),
                reported: Cell::new(None),
                free_at: Cell::new(Some(now)),
            })
        });
        if peer.free_at.get().is_none_or(|at| now < at) || (is_over && peer.reported.get() == Some(version)) {
            continue;
        }
        peer.free_at.set(None);
        let (peer, controller, clock) = (Rc::clone(peer), Rc::clone(controller), effects.clock().clone());
        effects.spawn(async move {
            let has_responded = controller.exchange_generations(&peer.line, &member).await;
            peer.reported.set(has_responded.then_some(version));
            let pause = if is_over && !has_responded { PERIOD } else { CHECK_PAUSE };
            peer.free_at.set(Some(clock.now() + pause));
        });
    }
}

fn durable_bytes<E: Effects>(shard: &ShardServices<E>) -> Vec<(DirectoryId, u64)> {
    let samples = shard.logs.all().iter().map(|manager| {
        let stats = manager.stats();
        (manager.dir().directory_id(), stats.bytes_appended.wrapping_sub(stats.durable_lag_bytes))
    });
    samples.collect()
}

/// For each directory, a number that changes with its content, and whether it changed in the last period.
#[derive(Default)]
struct Activity(BTreeMap<DirectoryId, (u64, bool)>);

impl Activity {
    /// The directories that need a new generation. A change of the metadata leads to views, truncations and deletions in any
    /// directory, and a little later; so each change counts for two periods.
    fn observe(&mut self, samples: &[(DirectoryId, u64)], metadata_end: u64) -> Vec<DirectoryId> {
        let mut totals = BTreeMap::new();
        for (directory, bytes) in samples {
            let total = totals.entry(*directory).or_insert(metadata_end);
            *total = total.wrapping_add(*bytes);
        }
        totals.retain(|directory, total| {
            let (before, was_active) = self.0.get(directory).copied().unwrap_or_default();
            self.0.insert(*directory, (*total, *total != before));
            was_active || *total != before
        });
        totals.into_keys().collect()
    }
}

/// What has been logged, and put on the list of problems.
#[derive(Default, PartialEq)]
struct Findings {
    directories: Vec<DirectoryId>,
    /// Present while this node may lack metadata: the voters that it waits for.
    awaited: Option<Vec<NodeId>>,
}

impl Findings {
    fn update<E: Effects>(&mut self, services: &ShardServices<E>, generations: &Generations) {
        let now = {
            let check = generations.check();
            let awaited = || check.silent_voters().filter(|_| !check.is_over()).collect();
            Self {
                directories: check.rolled_back().collect(),
                awaited: check.has_lost_metadata().then(awaited),
            }
        };
        if now == *self {
            return;
        }
        let problems = services.replicas.problems();
        for dir in services.logs.dirs().all() {
            let (id, path) = (dir.directory_id(), dir.path());
            if !now.directories.contains(&id) {
                problems.clear(Kind::RolledBack, path);
            } else if !self.directories.contains(&id) {
                tracing::warn!(path = %path.display(), "this log directory is older than what the cluster knows of it; its replicas count as copies again when they have caught up, and a partition with no other replica lacks its later records");
                problems.raise(
                    Kind::RolledBack,
                    path,
                    "the directory is older than what the cluster knows of it",
                );
            }
        }
        match &now.awaited {
            awaited if *awaited == self.awaited => {}
            Some(awaited) => {
                let awaited: Vec<String> = awaited.iter().map(NodeId::to_string).collect();
                let cause = match awaited.is_empty() {
                    true => "this node has lost metadata, and is copying it from the quorum".to_owned(),
                    false => format!(
                        "this node has lost metadata, and waits for node {} before it votes",
                        awaited.join(", ")
                    ),
                };
                tracing::warn!("{cause}");
                problems.raise(Kind::RolledBack, Subject::Broker, cause);
            }
            None => {
                tracing::info!("this node has caught up with the metadata quorum");
                problems.clear(Kind::RolledBack, Subject::Broker);
            }
        }
        *self = now;
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;

    use super::*;

    #[test]
    fn an_idle_directory_is_not_written_to() {
        let ([a, b], mut activity) = ([1, 2].map(|id| Uuid([id; 16])), Activity::default());
        for (bytes, metadata_end, active) in [
            (0, 0, &[][..]),
            (5, 0, &[a]),
            (5, 0, &[a]),
            (5, 0, &[]),
            (5, 1, &[a, b]),
            (5, 1, &[a, b]),
            (5, 1, &[]),
        ] {
            assert_eq!(activity.observe(&[(a, 0), (b, 0), (a, bytes)], metadata_end), active);
        }
    }
}
