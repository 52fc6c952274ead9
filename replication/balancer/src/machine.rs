//! The balancer of one controller term. Each step reviews the moves in progress, makes a plan, and starts what the mode allows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use model::NodeId;

use crate::describe::{Situation, describe};
use crate::layout::{Band, Layout, Measure, Standing};
use crate::loads::Loads;
use crate::mutant::{Mutant, planted};
use crate::planner::{MOVES_MAX, Planned, Planner, Reason};
use crate::running::Running;
use crate::{Action, Cluster, Goal, Key, Mode, Report, Settings, Status};

/// Load is not balanced while more than this share of the brokers is away.
const ABSENT_PERCENT_MAX: usize = 5;
/// The band widens by two standard errors of a broker's traffic, but by at most this share.
pub(crate) const NOISE_ALLOWANCE_MAX: f64 = 0.3;
/// How long a suggested plan can be applied after it was last shown, at least.
const OFFER_MS: u64 = 60_000;
/// How long an applied plan waits when none of its remaining moves is allowed.
const BLOCKED_MS: u64 = 60_000;

/// The result of a step.
#[derive(Debug)]
pub struct Output {
    /// To be committed before the next step. The balancer tolerates their loss.
    pub actions: Vec<Action>,
    /// The bytes per second at which brokers may receive copies.
    pub rates: BTreeMap<NodeId, u64>,
    /// What operators see. The caller counts the completed and cancelled moves.
    pub status: Status,
    /// The time until the next step.
    pub pause_ms: u64,
}

/// Why load is not balanced at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Off,
    OldBrokers,
    /// This many brokers are down.
    Outage(usize),
    WarmingUp,
    /// One of the brokers that are away.
    Absent(usize),
    /// This many reassignments are not the balancer's.
    Reassignments(usize),
}

impl Hold {
    const fn allows(self, goal: Goal) -> bool {
        matches!((self, goal), (Self::WarmingUp | Self::Absent(_) | Self::Reassignments(_), Goal::Replace))
    }
}

/// The state machine. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Balancer {
    loads: Loads,
    running: Running,
    imbalances: Imbalances,
    measuring_since: Option<u64>,
    /// Recent suggestions, the newest last: id, time and moves.
    offers: VecDeque<(String, u64, Vec<Planned>)>,
    /// The rest of the plan that an operator has applied, or of a combination of moves that `auto` has begun.
    applied: Vec<Planned>,
    /// Since when none of those moves has been allowed.
    blocked_since: Option<u64>,
    /// The mode at the last step.
    mode: Mode,
}

impl Balancer {
    /// Take a broker's report, which arrived at `now`.
    pub fn report(&mut self, node: NodeId, report: Report, settings: &Settings, now: u64) {
        match report {
            Report::Partitions { elapsed_ms, samples } => {
                samples.into_iter().for_each(|it| self.loads.add_partition(it, elapsed_ms, settings));
            }
            Report::Broker(sample) => self.loads.add_broker(node, sample, now, settings),
            Report::Progress { is_slow, remaining } => {
                self.running.budgets.entry(node).and_modify(|it| it.adjust(is_slow, settings));
                remaining.into_iter().for_each(|(key, bytes)| self.running.note_progress(key, bytes, now));
            }
        }
    }

    /// Take the bytes of a partition's last reported size that are also in the bucket, so that a new replica does not copy them.
    pub fn report_tiered(&mut self, key: Key, bytes: u64) {
        self.loads.partitions.entry(key).and_modify(|it| it.tiered = bytes);
    }

    /// Carry out a suggested plan once. Returns `false` if it is unknown or outdated.
    pub fn apply(&mut self, plan_id: &str) -> bool {
        let Some((_, _, plan)) = self.offers.iter_mut().find(|(id, ..)| id == plan_id) else { return false };
        self.applied = std::mem::take(plan);
        self.offers.clear();
        true
    }

    /// Decide what to do at `now`.
    pub fn step(&mut self, cluster: &Cluster, settings: &Settings, now: u64) -> Output {
        match settings.mode {
            Mode::Off => *self = Self::default(),
            mode if mode != self.mode => self.applied.clear(),
            _ => {}
        }
        self.mode = settings.mode;
        self.loads.follow(cluster, now, settings);
        let mut actions = self.running.review(cluster, &mut self.loads, settings, now);
        let loads = std::mem::take(&mut self.loads);
        let layout = Layout::new(cluster, &loads, settings, now);
        self.measuring_since = self
            .measuring_since
            .or(Some(now))
            .filter(|_| settings.mode != Mode::Off && !cluster.has_old_brokers);
        let measured_ms = now - self.measuring_since.unwrap_or(now);
        let hold = self.hold(&layout, measured_ms);
        self.imbalances.observe(&layout, measured_ms);

        let (Planner { nodes: after, mut plan, .. }, is_applied) = self.plan(&layout, hold);
        let is_executing = is_applied || settings.mode == Mode::Auto || planted(Mutant::AppliesSuggestions);
        let started = if is_executing { self.running.start(&mut plan, &layout) } else { Vec::new() };
        if is_applied {
            plan.append(&mut self.applied);
            self.applied.clone_from(&plan);
        }
        let is_moving = !started.is_empty()
            || !actions.is_empty()
            || !self.running.copies.is_empty()
            || (is_executing && !plan.is_empty());
        if is_moving || is_executing || matches!(hold, Some(Hold::Reassignments(_))) {
            self.offers.clear();
        }
        let plan_id = self.offer(if is_moving { &[] } else { &plan }, &layout);

        let rates = self.running.rates(settings);
        let situation = Situation {
            layout: &layout,
            loads: &loads,
            after: &after,
            plan: &plan,
            running: &self.running,
            rates: &rates,
            hold,
            is_moving,
            finishing: actions.iter().filter(|it| matches!(it, Action::Forget(_))).count()
                + started.iter().filter(|it| it.added().is_none()).count(),
            outlier: self.imbalances.lasting(&layout).next(),
            is_uneven: !self.imbalances.since.is_empty(),
        };
        let status = Status { plan_id, ..describe(&situation) };
        self.loads = loads;
        for change in &started {
            let load = self.loads.partitions.entry(change.key).or_default();
            // Other moves begin their cooldown when the replicas change.
            if change.from == change.to {
                load.note_move(now, settings);
            } else {
                load.is_starting = true;
            }
        }
        actions.extend(started.into_iter().map(Action::Start));
        let idle_ms = settings.report_interval_ms(cluster.partitions.len());
        let busy_ms = settings.progress_interval_ms().max(cluster.partitions.len() as u64 / 50);
        Output { actions, rates, status, pause_ms: if is_moving { busy_ms } else { idle_ms } }
    }

    fn hold(&self, layout: &Layout<'_>, measured_ms: u64) -> Option<Hold> {
        let Layout { cluster, settings, .. } = *layout;
        if settings.mode == Mode::Off {
            return Some(Hold::Off);
        }
        let down = layout.holders(&[Standing::Down, Standing::Gone]).len();
        let brokers = down + cluster.brokers.iter().filter(|it| it.is_up).count();
        let absent = layout.holders(&[Standing::Down, Standing::Draining, Standing::Unmeasured]);
        let foreign = cluster.partitions.iter().filter(|it| it.is_moving).count() - self.running.copies.len();
        if cluster.has_old_brokers {
            Some(Hold::OldBrokers)
        } else if down > 1
            && down * 100 > brokers * settings.replace_max_percent
            && !planted(Mutant::ReplacesInOutage)
        {
            Some(Hold::Outage(down))
        } else if measured_ms < settings.short_window_ms() {
            Some(Hold::WarmingUp)
        } else if absent.len() * 100 > brokers * ABSENT_PERCENT_MAX {
            Some(Hold::Absent(absent[0]))
        } else {
            (foreign > 0).then_some(Hold::Reassignments(foreign))
        }
    }

    /// Also returns whether the next step continues this plan instead of making a new one.
    fn plan<'a>(&mut self, layout: &'a Layout<'a>, hold: Option<Hold>) -> (Planner<'a>, bool) {
        let is_auto = layout.settings.mode == Mode::Auto;
        let mut planner = Planner::new(layout);
        if hold.is_none_or(|it| it.allows(Goal::Replace)) {
            planner.replace();
        }
        if hold.is_none() {
            planner.spread_over_racks();
            planner.relieve_disks(&self.imbalances.relieved);
        }
        let is_urgent = !planner.plan.is_empty();
        if is_auto && (is_urgent || hold.is_some()) {
            self.applied.clear();
        }
        if !self.applied.is_empty() {
            return (self.rest_of_applied(layout, hold), true);
        }
        self.blocked_since = None;
        if hold.is_none() {
            let due = self.imbalances.due(Measure::Traffic, layout);
            let may_combine = !is_urgent && !due.is_empty() && !planted(Mutant::OnlyGreedy);
            planner.even_out(Measure::Traffic, due);
            if may_combine && let Some(combined) = planner.combined() {
                self.imbalances.continue_with(&[]);
                return (combined, is_auto);
            }
            planner.even_out(Measure::Disk, self.imbalances.due(Measure::Disk, layout));
        }
        self.imbalances.continue_with(if is_auto { &planner.plan } else { &[] });
        (planner, false)
    }

    /// The moves of the applied plan that are allowed at present. Those that may be allowed later stay in `applied`.
    fn rest_of_applied<'a>(&mut self, layout: &'a Layout<'a>, hold: Option<Hold>) -> Planner<'a> {
        let (mut planner, cluster) = (Planner::new(layout), layout.cluster);
        for planned in std::mem::take(&mut self.applied) {
            let Planned { change, source, target, .. } = &planned;
            let found = (
                cluster.partition_index(change.key),
                cluster.broker_index(*source),
                cluster.broker_index(*target),
            );
            let (Some(partition), Some(from), Some(to)) = found else { continue };
            let placed = &layout.placed[partition];
            let has_returned = change.goal == Goal::Replace && layout.nodes[from].standing != Standing::Gone;
            if placed.partition.replicas != change.from || has_returned {
                continue;
            }
            let fits = || {
                (change.goal == Goal::Replace || layout.keeps_racks(partition, from, to))
                    && layout.has_space(&planner.nodes[to], placed.load.size)
            };
            if hold.is_none_or(|it| it.allows(change.goal))
                && layout.may_move(partition, change.goal)
                && layout.nodes[to].takes_load
                && (change.added().is_none() || fits())
            {
                planner.adopt(partition, planned);
            } else {
                self.applied.push(planned);
            }
        }
        self.blocked_since = self.blocked_since.or(Some(layout.now)).filter(|_| planner.plan.is_empty());
        if self.blocked_since.is_some_and(|since| layout.now - since >= BLOCKED_MS) {
            self.applied.clear();
        }
        planner
    }

    /// Keep a suggested plan for a while, so that an operator applies the plan that was shown. Returns its id.
    fn offer(&mut self, plan: &[Planned], layout: &Layout<'_>) -> Option<String> {
        self.offers.retain(|(_, at, _)| layout.now - at < OFFER_MS.max(layout.settings.window_ms));
        if plan.is_empty() {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        plan.iter().for_each(|it| (it.change.key, &it.change.to).hash(&mut hasher));
        let id = format!("{:012x}", hasher.finish() >> 16);
        self.offers.retain(|(other, ..)| *other != id);
        self.offers.push_back((id.clone(), layout.now, plan.to_vec()));
        while self.offers.iter().map(|(_, _, plan)| plan.len()).sum::<usize>() > 3 * MOVES_MAX {
            self.offers.pop_front();
        }
        Some(id)
    }
}

/// The brokers whose load calls for moves.
#[derive(Debug, Default)]
struct Imbalances {
    /// Since when each has been outside the band without interruption, and when a sample last confirmed that.
    since: BTreeMap<(Measure, NodeId), (u64, u64)>,
    /// Those that are on their way to the inner band.
    unfinished: BTreeSet<(Measure, NodeId)>,
    /// Those whose disks are on their way from the limit to the target.
    relieved: BTreeSet<NodeId>,
}

impl Imbalances {
    fn continue_with(&mut self, plan: &[Planned]) {
        (self.unfinished, self.relieved) = Default::default();
        for planned in plan {
            match planned.reason {
                Reason::Uneven(measure, _) => self.unfinished.insert((measure, planned.subject)),
                Reason::DiskFull(_) => self.relieved.insert(planned.subject),
                Reason::Gone | Reason::SharesRack => continue,
            };
        }
    }

    fn observe(&mut self, layout: &Layout<'_>, measured_ms: u64) {
        // An average of few samples is less certain, so a new controller starts with a wider band.
        let doubt = (layout.settings.window_ms as f64 / measured_ms.max(1) as f64).sqrt().clamp(1.0, 2.0);
        let (before, recent_mean) = (std::mem::take(&mut self.since), layout.mean(|it| it.recent_traffic));
        let latest_mean = layout.mean(|it| it.latest_traffic);
        for measure in [Measure::Traffic, Measure::Disk] {
            let Some(band) = measure.band(layout) else { continue };
            for (at, node) in layout.nodes.iter().enumerate() {
                let noise = if measure == Measure::Traffic {
                    2.0 * node.traffic_variance.sqrt() / band.mean
                } else {
                    0.0
                };
                let width = band.width * doubt + noise.min(band.width * NOISE_ALLOWANCE_MAX);
                let side = Band { width, ..band }.side(measure.level(node));
                // The long average still shows a burst that has ended.
                let is_current = measure == Measure::Disk
                    || Band { mean: recent_mean, ..band.inner() }.side(node.recent_traffic) == side;
                if is_current
                    && ((side.is_gt() && node.standing.serves()) || (side.is_lt() && node.takes_load))
                {
                    let key = (measure, layout.id(at));
                    let (since, confirmed) = before.get(&key).copied().unwrap_or((layout.now, layout.now));
                    // When all traffic ends, the averages fall but keep their proportions.
                    let confirms = measure == Measure::Disk
                        || planted(Mutant::FollowsBursts)
                        || (latest_mean >= band.mean / 2.0
                            && Band { mean: latest_mean, ..band.inner() }.side(node.latest_traffic) == side);
                    self.since.insert(key, (since, if confirms { layout.now } else { confirmed }));
                }
            }
        }
    }

    fn lasting(&self, layout: &Layout<'_>) -> impl Iterator<Item = (Measure, NodeId)> {
        let has_lasted = |(since, confirmed): (u64, u64)| {
            confirmed - since >= layout.settings.short_window_ms() || planted(Mutant::FollowsNoise)
        };
        self.since.iter().filter(move |(_, since)| has_lasted(**since)).map(|(key, _)| *key)
    }

    fn due(&self, measure: Measure, layout: &Layout<'_>) -> Vec<usize> {
        let all = BTreeSet::from_iter(self.lasting(layout).chain(self.unfinished.iter().copied()));
        all.into_iter()
            .filter(|(of, _)| *of == measure)
            .filter_map(|(_, id)| layout.cluster.broker_index(id))
            .collect()
    }
}
