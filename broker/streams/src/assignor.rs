//! The sticky assignor. In order of priority:
//!
//! 1. The members' numbers of active tasks differ by at most one, and the copies of a task are in different processes.
//! 2. The copies of a task differ in the rack-aware tags.
//! 3. A task stays with its member, or else goes to a process that has its state.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::context::Settings;
use crate::member::Member;
use crate::task::{Role, Task, Tasks};

/// The zones that are compared for one standby. It bounds the work if every process has its own tag values.
const ZONES_COMPARED_MAX: usize = 16;

/// The targets of `members`, in their order. `tasks` are sorted, and each comes with whether it has state.
pub(crate) fn assign(
    tasks: impl Iterator<Item = (Task, bool)>,
    members: &[&Member],
    settings: &Settings,
) -> Vec<Tasks> {
    if members.is_empty() {
        return Vec::new();
    }
    let (mut slots, mut loads) = (slots(tasks, members), Loads::new(members, &settings.tags));
    // In this order, a member that must give up tasks keeps some of each subtopology.
    slots.sort_by_key(|slot| slot.task.partition);
    place_actives(&mut slots, &mut loads);
    place_standbys(&mut slots, &mut loads, standbys(members.iter().copied(), settings));
    let mut targets = vec![Tasks::new(); members.len()];
    for slot in slots {
        for (copy, member) in slot.holders.into_iter().enumerate() {
            targets[member].insert(slot.task.clone(), if copy == 0 { Role::Active } else { Role::Standby });
        }
    }
    targets
}

/// The number of standbys that each stateful task can have.
pub(crate) fn standbys<'a>(members: impl Iterator<Item = &'a Member>, settings: &Settings) -> usize {
    let mut processes = BTreeSet::new();
    members.filter(|it| processes.insert(&it.profile.process_id)).skip(1).take(settings.standbys).count()
}

/// A task to be placed. Members, processes and zones are indexes from here on.
struct Slot {
    task: Task,
    is_stateful: bool,
    /// The members that have its state, the freshest first.
    warm: Vec<(Warmth, usize)>,
    /// The active member, followed by the standbys.
    holders: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Warmth {
    Active,
    Standby,
    OnDisk(Reverse<i64>),
}

fn slots(tasks: impl Iterator<Item = (Task, bool)>, members: &[&Member]) -> Vec<Slot> {
    let mut slots: Vec<Slot> = tasks
        .map(|(task, is_stateful)| Slot { task, is_stateful, warm: Vec::new(), holders: Vec::new() })
        .collect();
    for (index, member) in members.iter().enumerate() {
        let warmth = |role| if role == Role::Active { Warmth::Active } else { Warmth::Standby };
        let on_disk = member.offsets.iter().map(|(task, offset)| (task, Warmth::OnDisk(Reverse(*offset))));
        for (task, warmth) in member.target.iter().map(|(task, role)| (task, warmth(*role))).chain(on_disk) {
            if let Ok(found) = slots.binary_search_by(|slot| slot.task.cmp(task)) {
                slots[found].warm.push((warmth, index));
            }
        }
    }
    slots.iter_mut().for_each(|slot| slot.warm.sort_unstable());
    slots
}

fn place_actives(slots: &mut [Slot], loads: &mut Loads) {
    let (share, mut extra) = (slots.len() / loads.tasks.len(), slots.len() % loads.tasks.len());
    for keeps_only in [true, false] {
        for slot in slots.iter_mut().filter(|slot| slot.holders.is_empty()) {
            let has_room = |member: &usize| loads.tasks[*member] < share + usize::from(extra > 0);
            let found = if keeps_only {
                slot.warm.first().filter(|it| it.0 == Warmth::Active).map(|it| it.1).filter(has_room)
            } else {
                loads.with_state(slot).find(has_room)
            };
            if let Some(member) = found {
                extra -= usize::from(loads.tasks[member] == share);
                loads.place(slot, member);
            }
        }
    }
    let mut open: Vec<&mut Slot> = slots.iter_mut().filter(|slot| slot.holders.is_empty()).collect();
    // Dealing them out by subtopology spreads each subtopology, and the state, over the members.
    open.sort_by(|a, b| (!a.is_stateful, &a.task).cmp(&(!b.is_stateful, &b.task)));
    for slot in open {
        if let Some(&(.., member)) = loads.ranking.first() {
            loads.place(slot, member);
        }
    }
}

fn place_standbys(slots: &mut [Slot], loads: &mut Loads, standbys: usize) {
    let copies = slots.len() + standbys * slots.iter().filter(|slot| slot.is_stateful).count();
    let share = copies.div_ceil(loads.tasks.len());
    for keeps_only in [true, false] {
        for (turn, slot) in slots.iter_mut().filter(|slot| slot.is_stateful).enumerate() {
            while slot.holders.len() <= standbys
                && let Some(best) = loads.best_standby(slot, turn)
            {
                let limit = if keeps_only { share } else { share.max(loads.tasks[best] + 1) };
                let warm = loads.with_state(slot).find(|&member| {
                    loads.tasks[member] < limit
                        && loads.is_free(slot, member)
                        && loads.shared_tags(slot, member) <= loads.shared_tags(slot, best)
                });
                let Some(member) = warm.or((!keeps_only).then_some(best)) else { break };
                loads.place(slot, member);
            }
        }
    }
}

/// Orders processes by the tasks of their idlest member, then by their tasks per member. The last field is that member.
type Rank = (usize, usize, usize);

/// How many tasks each member and process has been given so far.
#[derive(Default)]
struct Loads {
    tasks: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    zones: Vec<Zone>,
    ranking: BTreeSet<Rank>,
}

#[derive(Default)]
struct Process {
    zone: usize,
    tasks: usize,
    /// Each member with its number of tasks in front.
    members: BTreeSet<(usize, usize)>,
}

/// The processes that have the same values in all rack-aware tags.
struct Zone {
    values: Vec<usize>,
    ranking: BTreeSet<Rank>,
}

impl Process {
    fn rank(&self) -> Rank {
        let (tasks, member) = self.members.first().copied().unwrap_or_default();
        (tasks, (self.tasks << 10) / self.members.len(), member)
    }
}

/// Numbers keys in the order in which they first occur.
fn index_of<K: Ord>(known: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = known.len();
    *known.entry(key).or_insert(next)
}

impl Loads {
    fn new(members: &[&Member], tags: &[String]) -> Self {
        let mut loads = Self { tasks: vec![0; members.len()], ..Self::default() };
        let (mut processes, mut zones, mut texts) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for (index, member) in members.iter().enumerate() {
            let process = index_of(&mut processes, &member.profile.process_id);
            if process == loads.processes.len() {
                let values: Vec<usize> =
                    tags.iter().map(|key| index_of(&mut texts, member.tag(key))).collect();
                let zone = index_of(&mut zones, values.clone());
                if zone == loads.zones.len() {
                    loads.zones.push(Zone { values, ranking: BTreeSet::new() });
                }
                loads.processes.push(Process { zone, ..Process::default() });
            }
            loads.processes[process].members.insert((0, index));
            loads.process_of.push(process);
        }
        for process in &loads.processes {
            loads.ranking.insert(process.rank());
            loads.zones[process.zone].ranking.insert(process.rank());
        }
        loads
    }

    fn place(&mut self, slot: &mut Slot, member: usize) {
        slot.holders.push(member);
        let process = &mut self.processes[self.process_of[member]];
        let before = process.rank();
        process.members.remove(&(self.tasks[member], member));
        self.tasks[member] += 1;
        process.tasks += 1;
        process.members.insert((self.tasks[member], member));
        for ranking in [&mut self.ranking, &mut self.zones[process.zone].ranking] {
            ranking.remove(&before);
            ranking.insert(process.rank());
        }
    }

    fn process(&self, member: usize) -> &Process {
        &self.processes[self.process_of[member]]
    }

    /// The members that have a task's state, each followed by the idlest member of its process.
    fn with_state(&self, slot: &Slot) -> impl Iterator<Item = usize> {
        slot.warm.iter().flat_map(|&(_, member)| [member, self.process(member).rank().2])
    }

    /// Whether the member's process has no copy of the task yet.
    fn is_free(&self, slot: &Slot, member: usize) -> bool {
        slot.holders.iter().all(|holder| self.process_of[*holder] != self.process_of[member])
    }

    /// How often a tag of the member has the same value for a holder of the task.
    fn shared_tags(&self, slot: &Slot, member: usize) -> usize {
        let values = |member| &self.zones[self.process(member).zone].values;
        slot.holders
            .iter()
            .flat_map(|holder| values(*holder).iter().zip(values(member)))
            .filter(|(a, b)| a == b)
            .count()
    }

    /// The idlest of the free members that share the fewest tags with the task's holders.
    fn best_standby(&self, slot: &Slot, turn: usize) -> Option<usize> {
        let (wrapped, first) = self.zones.split_at(turn % self.zones.len());
        let rankings =
            std::iter::once(&self.ranking).chain(first.iter().chain(wrapped).map(|zone| &zone.ranking));
        let idlest = rankings.filter_map(|ranking| ranking.iter().find(|rank| self.is_free(slot, rank.2)));
        idlest
            .take(1 + ZONES_COMPARED_MAX)
            .min_by_key(|rank| (self.shared_tags(slot, rank.2), **rank))
            .map(|rank| rank.2)
    }
}
