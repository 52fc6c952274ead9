//! Random walks of three brokers with late, lost and repeated messages, fencing, and leaders that outlive their term.

use std::collections::BTreeMap;

use fastrand::Rng;
use queue_types::TableVersion;

use super::*;
use crate::cluster::{Follower, Leader, Member, Next, Proposal, Push, Report, Term, recover};
use crate::mutant::{Mutant, plant};

fn member(node: i32) -> Member {
    Member { node, epoch: 0 }
}

pub(super) fn term(index: usize) -> Term {
    Term { epoch: index.try_into().unwrap(), load: 0 }
}

pub(super) fn collect(follower: &mut Follower, term: Term, node: i32) -> Vec<Report> {
    let first = follower.report(term, node, None);
    std::iter::successors(first, |last| follower.report(term, node, Some(last.next.as_ref()?))).collect()
}

pub(super) fn replay(log: &[Record]) -> RoutingTable {
    let mut table = RoutingTable::default();
    log.iter().for_each(|record| table.apply(record.clone()));
    table
}

#[derive(Default)]
struct World {
    /// One for each term. Only the last can write to the log.
    leaders: Vec<Leader>,
    followers: BTreeMap<i32, Follower>,
    fenced: Option<i32>,
    committed: Vec<Record>,
    uncommitted: Vec<Record>,
    in_flight: Vec<(usize, i32, Push, TableVersion)>,
    unanswered: Vec<(usize, Queue)>,
    answered: Vec<Queue>,
    seen: BTreeMap<TableVersion, BTreeSet<Name>>,
}

impl World {
    fn members(&self) -> Vec<Member> {
        (0..3).filter(|node| self.fenced != Some(*node)).map(member).collect()
    }

    fn elect(&mut self, keeps_tail: bool) {
        self.committed.extend(self.uncommitted.drain(..).filter(|_| keeps_tail));
        let (term, members) = (term(self.leaders.len()), self.members());
        let reports =
            members.iter().flat_map(|it| collect(self.followers.entry(it.node).or_default(), term, it.node));
        let mut leader = Leader::new(recover(
            replay(&self.committed),
            &reports.collect::<Vec<_>>(),
            term,
            TableVersion(0),
        ));
        leader.set_members(&members);
        self.leaders.push(leader);
    }

    /// Fence one broker for good. Its exclusive queues are no longer promised.
    fn fence(&mut self, node: i32) {
        self.fenced.get_or_insert(node);
        let members = self.members();
        self.leaders.last_mut().unwrap().set_members(&members);
    }

    fn declare(&mut self, at: usize, node: i32, line: &str) {
        let may_write = at + 1 == self.leaders.len();
        let change = parse(self.leaders[at].decided(), "/", line, owner(node));
        let proposal = self.leaders[at].propose(&change, CAPACITY, |records| {
            self.uncommitted.extend(records.iter().filter(|_| may_write).cloned());
            may_write
        });
        if let Proposal::Decided(applied) = proposal {
            let queue = self.leaders[at].decided().queue_by_id(applied.unwrap().queue.unwrap().0).unwrap();
            self.unanswered.push((at, Queue::clone(queue)));
        }
    }

    fn send(&mut self, at: usize, node: i32) {
        if self.leaders[at].behind().any(|it| it.node == node) {
            let (push, version) = match self.leaders[at].next(member(node)) {
                Next::Changes(push, version) => (push, version),
                Next::Snapshot(table) => (Push::snapshot(&table).next().unwrap(), table.version()),
            };
            self.in_flight.push((at, node, push, version));
        }
    }

    fn deliver(&mut self, index: usize, loses_reply: bool) -> Result<(), &'static str> {
        let (at, node, push, version) = self.in_flight.swap_remove(index);
        let follower = self.followers.get_mut(&node).unwrap();
        let is_accepted = follower.receive(term(at), push);
        if !loses_reply {
            self.leaders[at].acknowledge(member(node), is_accepted.then_some(version));
        }
        let table = follower.table();
        let names: BTreeSet<_> = table.queues.values().map(|queue| queue.name.clone()).collect();
        if *self.seen.entry(table.version()).or_insert_with(|| names.clone()) != names {
            return Err("two tables have one version");
        }
        let is_logged = |queue: &Queue| {
            self.committed.iter().any(|it| matches!(it, Record::Queue(logged) if logged == queue))
        };
        if table.queues.values().any(|queue| queue.owner.is_none() && !is_logged(queue)) {
            return Err("a broker has an uncommitted queue");
        }
        self.check_answers()
    }

    fn check_answers(&mut self) -> Result<(), &'static str> {
        let settled =
            self.unanswered.extract_if(.., |(at, queue)| self.leaders[*at].settled().0 > queue.id.0);
        self.answered.extend(settled.map(|(_, queue)| queue));
        self.answered.retain(|queue| queue.owner.is_none_or(|owner| self.fenced != Some(owner.gateway.node)));
        for member in self.members() {
            let table = self.followers[&member.node].table();
            if self.answered.iter().any(|queue| table.queue_by_id(queue.id).is_none_or(|it| **it != *queue)) {
                return Err("an unfenced broker lacks an answered queue");
            }
        }
        Ok(())
    }
}

/// Returns the number of answered declarations.
fn walk(seed: u64) -> Result<usize, &'static str> {
    let (random, mut world) = (&mut Rng::with_seed(seed), World::default());
    world.elect(false);
    let (mut at, mut declared) = (0, 0);
    for _ in 0..300 {
        let (newest, node) = (world.leaders.len() - 1, random.i32(0..3));
        match random.u8(..100) {
            0..2 => world.elect(random.bool()),
            2 => {
                world.fence(node);
                world.elect(random.bool());
            }
            3..10 => at = newest.saturating_sub(usize::from(random.u8(..4) == 0)),
            10..20 => {
                declared += 1;
                world.declare(
                    at,
                    node,
                    &format!("queue q{declared} {}", pick(random, &["durable", "exclusive"])),
                );
            }
            20..30 => {
                world.committed.append(&mut world.uncommitted);
                let leader = &mut world.leaders[newest];
                leader.commit(leader.decided().clone());
            }
            30..65 if !world.in_flight.is_empty() => {
                world.deliver(random.usize(..world.in_flight.len()), random.u8(..8) == 0)?
            }
            _ => world.send(at, node),
        }
    }
    Ok(world.answered.len())
}

#[test]
fn answered_changes_survive_leader_changes() {
    let answered: usize =
        (0..100).map(|seed| walk(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"))).sum();
    assert!(answered > 500, "{answered}");
}

#[test]
fn planted_bugs_are_caught() {
    use Mutant::*;
    for mutant in
        [PushesUncommitted, SettlesAtFirstBroker, FollowsOldLeader, ReusesVersions, ForgetsExclusiveQueues]
    {
        plant(Some(mutant));
        assert!((0..100).any(|seed| walk(seed).is_err()), "{mutant:?}");
    }
}

#[test]
fn large_snapshots_and_reports_come_in_parts() {
    let mut broker = Broker::new("queue shared; queue big exclusive");
    (0..700).for_each(|n| broker.run(&format!("queue q{n} exclusive; bind amq.direct big {n}")));
    let (parts, mut follower) = (Push::snapshot(&broker.table).collect::<Vec<_>>(), Follower::default());
    assert!(follower.receive(term(0), parts[0].clone()) && !follower.receive(term(0), parts[2].clone()));
    for part in parts {
        assert_eq!(follower.table().version(), TableVersion(0));
        assert!(follower.receive(term(0), decode(&encode(&part)).unwrap()));
    }
    let reports = collect(&mut follower, term(1), 0);
    assert_eq!(reports.len(), 3);
    assert_eq!(
        contents(&recover(replay(&broker.log), &reports, term(1), TableVersion(0))),
        contents(&broker.table)
    );
}

#[test]
fn a_stale_report_loses_against_newer_entries() {
    let mut broker = Broker::new(
        "exchange x fanout; queue a exclusive; queue b exclusive; queue c exclusive; bind amq.fanout a -; bind amq.fanout b -; bind x c -",
    );
    let report = |broker: &Broker, node| {
        let mut follower = Follower::default();
        follower.adopt(term(0), broker.table.clone());
        collect(&mut follower, term(1), node).remove(0)
    };
    let stale = report(&broker, 0);
    broker.run("remove a; queue a; remove b; queue b exclusive other; delete x; exchange x fanout");
    for reports in [[stale.clone(), report(&broker, 1)], [report(&broker, 1), stale]] {
        assert_eq!(
            contents(&recover(replay(&broker.log), &reports, term(1), TableVersion(0))),
            contents(&broker.table)
        );
    }
}

#[test]
fn an_overtaken_request_is_not_admitted() {
    let mut leader = Leader::new(RoutingTable::default());
    assert_eq!([2, 1, 2, 3].map(|number| leader.admit(owner(0).gateway, number)), [true, false, false, true]);
}

#[test]
fn a_silent_broker_bounds_the_backlog_until_it_is_fenced() {
    let mut leader = Leader::new(RoutingTable::default());
    leader.set_members(&[member(0), member(1)]);
    let is_busy = |leader: &mut Leader, n: usize| {
        let spec = QueueSpec {
            exclusive: true,
            arguments: Table::new().with("note", "n".repeat(60_000)),
            ..QueueSpec::default()
        };
        let (vhost, name) = ("/".into(), n.to_string().into());
        let change = Change::DeclareQueue { vhost, name, spec, by: Some(owner(0)), naming: Naming::Client };
        leader.propose(&change, CAPACITY, |_| false) == Proposal::Busy
    };
    assert!((0..100).any(|n| is_busy(&mut leader, n)));
    leader.acknowledge(member(0), Some(leader.committed().version()));
    assert!(is_busy(&mut leader, 100));
    leader.set_members(&[member(0)]);
    assert!(!is_busy(&mut leader, 100));
}
