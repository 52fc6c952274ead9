//! Moves in progress: when they start, how fast they copy, and when they are given up.

use std::collections::{BTreeMap, BTreeSet};

use model::NodeId;

use crate::layout::Layout;
use crate::loads::Loads;
use crate::mutant::{Mutant, planted};
use crate::planner::Planned;
use crate::throttle::Budget;
use crate::{Action, Cluster, Goal, Key, Mode, Move, Settings, whole};

/// Moves start in rounds. A round has one move, or several that carry at most this share of the clients' traffic.
const ROUND_SHARE: f64 = 0.05;
/// A broker takes part in this many copies at a time, or in more if they total less than [`SMALL_COPIES_BYTES`].
const COPIES_PER_BROKER: usize = 2;
const SMALL_COPIES_BYTES: u64 = 64 << 20;
/// The allowance for new records, as a multiple of their measured rate.
const WRITE_ALLOWANCE: f64 = 1.25;

#[derive(Debug)]
pub(crate) struct Copying {
    pub(crate) change: Move,
    /// The leader, which sends the records, and the new replica.
    ends: [NodeId; 2],
    size: u64,
    written_per_s: f64,
    /// The fewest bytes that the new replica has lacked.
    pub(crate) remaining: u64,
    progressed_at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Running {
    pub(crate) copies: BTreeMap<Key, Copying>,
    pub(crate) budgets: BTreeMap<NodeId, Budget>,
    next_round_at: u64,
}

impl Running {
    pub(crate) fn note_progress(&mut self, key: Key, remaining: u64, now: u64) {
        if let Some(copy) = self.copies.get_mut(&key).filter(|it| remaining < it.remaining) {
            (copy.remaining, copy.progressed_at) = (remaining, now);
        }
    }

    /// Compare the stored moves with the cluster. This also adopts the moves of an earlier controller.
    pub(crate) fn review(
        &mut self,
        cluster: &Cluster,
        loads: &mut Loads,
        settings: &Settings,
        now: u64,
    ) -> Vec<Action> {
        let (before, mut actions) = (std::mem::take(&mut self.copies), Vec::new());
        for change in cluster.moves.iter().cloned() {
            let partition = cluster.partition_index(change.key).map(|at| &cluster.partitions[at]);
            let own = partition.filter(|it| {
                it.is_moving && (it.replicas == change.to || planted(Mutant::KeepsOverriddenMove))
            });
            let (Some(partition), Some(target)) =
                (own, change.added().and_then(|it| cluster.broker_index(it)))
            else {
                actions.push(Action::Forget(change));
                continue;
            };
            let (target, load) = (&cluster.brokers[target], loads.partitions.entry(change.key).or_default());
            load.note_copying(now);
            let (remaining, progressed_at) =
                before.get(&change.key).map_or((u64::MAX, now), |it| (it.remaining, it.progressed_at));
            let is_stalled =
                now.saturating_sub(progressed_at) > settings.stall_ms() && !planted(Mutant::NeverCancels);
            let target_load = loads.brokers.entry(target.id).or_default();
            let is_full = target_load.is_fresh(now) && target_load.sample.free_bytes == 0;
            let is_unwanted =
                settings.mode == Mode::Off || target.is_draining || target.is_cordoned || is_full;
            // A new replica that is in sync may hold acknowledged records, and its move completes without the balancer.
            if (is_stalled || is_unwanted) && partition.out_of_sync.contains(&target.id) {
                if is_stalled {
                    target_load.avoided_until = now + settings.stall_ms();
                }
                actions.push(Action::Cancel(change.clone()));
            }
            let ends = [partition.leader.unwrap_or(target.id), target.id];
            let written_per_s = load.written.short.max(load.written.latest);
            self.copies.insert(
                change.key,
                Copying { change, ends, size: load.copy_size(), written_per_s, remaining, progressed_at },
            );
        }
        actions
    }

    /// The number and size of the copies in which each broker takes part.
    fn by_broker(&self) -> BTreeMap<NodeId, (usize, u64)> {
        let mut all = BTreeMap::new();
        self.copies.values().for_each(|copy| count(&mut all, copy.ends, copy.size));
        all
    }

    /// Choose the moves of a plan that start now, and remove them from it.
    ///
    /// A move stalls the partition's clients for about one retry backoff. The pause after a round grows with the traffic that it has
    /// touched, which bounds the share of all requests that are stalled. Replacements do not wait, because data is at risk.
    pub(crate) fn start(&mut self, plan: &mut Vec<Planned>, layout: &Layout<'_>) -> Vec<Move> {
        let (settings, now) = (layout.settings, layout.now);
        let total = layout.placed.iter().map(|it| it.client_traffic()).sum::<f64>().max(1.0);
        let is_round = now >= self.next_round_at || planted(Mutant::NoPacing);
        let (mut busy, mut round_share, mut started) = (self.by_broker(), None, Vec::new());
        let slots = settings.moves_max.saturating_sub(self.copies.len());
        // A later move may count on an earlier one to make room on its target.
        let mut awaited = BTreeSet::new();
        plan.retain(|Planned { change, source, target, .. }| {
            let Some(placed) = layout.cluster.partition_index(change.key).map(|at| &layout.placed[at]) else {
                return false;
            };
            let (share, size) =
                (round_share.unwrap_or(0.0) + placed.client_traffic() / total, placed.load.copy_size());
            let ends = placed.partition.leader.zip(change.added()).map(<[NodeId; 2]>::from);
            let is_free = |node: &NodeId| {
                busy.get(node).is_none_or(|(copies, bytes)| {
                    *copies < COPIES_PER_BROKER || bytes.saturating_add(size) < SMALL_COPIES_BYTES
                })
            };
            let is_paced = change.goal != Goal::Replace;
            let fits_round =
                is_round && (round_share.is_none() || share <= ROUND_SHARE) && !awaited.contains(target);
            if started.len() >= slots || (is_paced && !fits_round) || !ends.iter().flatten().all(is_free) {
                awaited.insert(*source);
                return true;
            }
            if let Some(ends) = ends {
                count(&mut busy, ends, size);
                let written_per_s = placed.load.written.short;
                self.copies.insert(
                    change.key,
                    Copying {
                        change: change.clone(),
                        ends,
                        size,
                        written_per_s,
                        remaining: u64::MAX,
                        progressed_at: now,
                    },
                );
            }
            round_share = is_paced.then_some(share).or(round_share);
            started.push(change.clone());
            false
        });
        if let Some(share) = round_share {
            self.next_round_at = now + whole(share.max(ROUND_SHARE) * settings.pace_ms as f64);
        }
        started
    }

    /// The rate at which each broker may receive copies. A copy gets its share of the tighter budget of its two ends.
    pub(crate) fn rates(&mut self, settings: &Settings) -> BTreeMap<NodeId, u64> {
        let (busy, mut rates) = (self.by_broker(), BTreeMap::new());
        self.budgets.retain(|node, _| busy.contains_key(node));
        for copy in self.copies.values() {
            let [sent, received] = copy
                .ends
                .map(|node| self.budgets.entry(node).or_default().rate(settings) / busy[&node].0 as f64);
            let allowance = if planted(Mutant::ThrottlesBelowWrites) { 0.0 } else { WRITE_ALLOWANCE };
            *rates.entry(copy.ends[1]).or_insert(0.0) += sent.min(received) + allowance * copy.written_per_s;
        }
        rates.into_iter().map(|(node, rate)| (node, whole(rate))).collect()
    }
}

fn count(all: &mut BTreeMap<NodeId, (usize, u64)>, ends: [NodeId; 2], size: u64) {
    for node in ends {
        let (copies, bytes) = all.entry(node).or_default();
        (*copies, *bytes) = (*copies + 1, bytes.saturating_add(size));
    }
}
