//! The metadata quorum keeps what it has committed and goes on when it can: voters in one thread, from a seed, with
//! messages that are lost, late and out of order, links cut one way, slow disks, crashes that forget what was not durable and
//! tear the write under way, members that come and go, and checkpoints. Planted bugs are caught by the same runs; those that
//! take a rarer row of events have a test of their own in `src/quorum/voter_test.rs`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use replication::quorum::{
    Checkpoint, Entry, MemberChange, Membership, Message, Payload, Quorum, Recovered, Role, VoterId, Write,
};
use replication::{Mutant, plant};

const STEPS: u32 = 3_000;
/// Messages under way, beyond which little else moves.
const WIRE_MAX: usize = 50;
/// Behind the last fault.
const STEPS_TO_HEAL: u32 = 20_000;

#[test]
fn committed_entries_stay_and_the_quorum_goes_on() {
    for seed in 0..150 {
        println!("seed {seed}");
        run(seed);
    }
}

#[test]
fn planted_bugs_are_caught() {
    let bugs =
        [(Mutant::SendsBeforeDurable, 50), (Mutant::ForgetsVote, 100), (Mutant::AppliesUncommitted, 5)];
    for (mutant, seeds) in bugs {
        plant(Some(mutant));
        let caught = (0..seeds).find(|seed| catch_unwind(AssertUnwindSafe(|| run(*seed))).is_err());
        plant(None);
        println!("{mutant:?}: caught by seed {caught:?}");
        assert!(caught.is_some(), "{mutant:?} goes unnoticed for {seeds} seeds");
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..STEPS {
        world.step();
        if world.chance(world.faults) {
            world.fault();
        }
        if world.has_blackouts && world.chance(50) && world.in_role(|role| role == Role::Elected).is_some() {
            world.blackout();
        }
    }
    world.heal();
}

/// What a proposal's length says about it is all there is to it: large ones cost nothing, and travel alone.
static ZEROS: [u8; 2 << 20] = [0; 2 << 20];

/// An entry's payload, in short.
type Said = (usize, Option<Membership>);

fn said(payload: &Payload) -> Said {
    match payload {
        Payload::TermStart(record) => {
            assert!(!record.is_empty(), "a term begins without a word");
            (ZEROS.len() + record.len(), None)
        }
        Payload::Records(records) => (records.len(), None),
        Payload::Members { members, .. } => (0, Some(members.clone())),
    }
}

struct Node {
    disk: Recovered,
    /// `None` while it is down.
    quorum: Option<Quorum>,
    writes: VecDeque<Write>,
    applied: u64,
}

impl Node {
    fn start(&mut self, id: VoterId) {
        self.applied = self.disk.checkpoint.index;
        let mut quorum = Quorum::recover(id, self.disk.clone()).unwrap();
        // Each says something else.
        let number = usize::from_str_radix(&id.to_string()[..2], 16).unwrap();
        quorum.begin_terms_with(ZEROS[..number].into());
        self.quorum = Some(quorum);
    }

    /// Lose power: earlier writes are whole, the one under way has got anywhere, later ones have not begun.
    fn crash(&mut self, rng: &mut fastrand::Rng) {
        self.quorum = None;
        let whole = rng.usize(..=self.writes.len());
        let mut writes = self.writes.drain(..);
        writes.by_ref().take(whole).for_each(|write| put(&mut self.disk, write));
        if let Some(mut torn) = writes.next() {
            if torn.install.is_some() && rng.bool() {
                return;
            }
            torn.ballot = torn.ballot.filter(|_| rng.bool());
            torn.entries.truncate(rng.usize(..=torn.entries.len()));
            put(&mut self.disk, torn);
        }
    }
}

fn put(disk: &mut Recovered, write: Write) {
    if let Some(checkpoint) = write.install {
        (disk.checkpoint, disk.entries) = (checkpoint, Vec::new());
    }
    disk.ballot = write.ballot.unwrap_or(disk.ballot);
    if let Some(first) = write.entries.first() {
        disk.entries.retain(|entry| entry.index < first.index);
    }
    disk.entries.extend(write.entries);
}

struct World {
    rng: fastrand::Rng,
    nodes: BTreeMap<VoterId, Node>,
    founders: Membership,
    wire: Vec<Message>,
    cuts: BTreeSet<(VoterId, VoterId)>,
    /// One message in so many is lost.
    loss: u32,
    /// One step in so many comes with a fault.
    faults: u32,
    /// Whether all lose power together, now and then, when somebody has just been elected.
    has_blackouts: bool,
    /// Among how many timeouts an election draws. With one, all voters stand at once.
    lots: u32,
    proposals: usize,
    /// The length of the first proposal.
    base: usize,
    leaders: BTreeMap<u64, VoterId>,
    /// All entries that ever were, by index and term.
    made: BTreeMap<(u64, u64), Said>,
    /// The committed ones, by index, with their term.
    committed: BTreeMap<u64, u64>,
}

impl World {
    /// One, three or five voters, and two nodes without anything.
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let voters = [3, 5, 3, 5, 1][rng.usize(..5)];
        let ids: Vec<_> = (1..=voters + 2).map(|n| VoterId::of(model::Uuid([n; 16])).unwrap()).collect();
        let founders = Membership::of_voters(ids[..usize::from(voters)].iter().copied());
        let node = |id: &VoterId| {
            let checkpoint = if founders.voters.contains(id) {
                Checkpoint::founding(founders.clone())
            } else {
                Checkpoint::default()
            };
            let disk = Recovered { checkpoint, ..Recovered::default() };
            let mut node = Node { disk, quorum: None, writes: VecDeque::new(), applied: 0 };
            node.start(*id);
            (*id, node)
        };
        Self {
            nodes: ids.iter().map(node).collect(),
            founders,
            wire: Vec::new(),
            cuts: BTreeSet::new(),
            loss: rng.u32(3..100),
            faults: [10, 25, 50][rng.usize(..3)],
            has_blackouts: rng.bool(),
            lots: [1, 2, u32::MAX][rng.usize(..3)],
            proposals: 0,
            base: if rng.bool() { 0 } else { 1 << 20 },
            leaders: BTreeMap::new(),
            made: BTreeMap::new(),
            committed: BTreeMap::from([(1, 1)]),
            rng,
        }
    }

    fn chance(&mut self, one_in: u32) -> bool {
        self.rng.u32(..one_in) == 0
    }

    fn any(&mut self) -> VoterId {
        *self.nodes.keys().nth(self.rng.usize(..self.nodes.len())).unwrap()
    }

    fn leader(&self) -> Option<VoterId> {
        self.in_role(|role| role == Role::Leader)
    }

    fn in_role(&self, wanted: impl Fn(Role) -> bool) -> Option<VoterId> {
        let is_in = |node: &Node| node.quorum.as_ref().is_some_and(|quorum| wanted(quorum.standing().role));
        self.nodes.iter().find(|(_, node)| is_in(node)).map(|(id, _)| *id)
    }

    /// Have one thing happen to one node.
    fn step(&mut self) {
        let id = self.any();
        let random = self.rng.u32(..self.lots);
        match self.rng.u32(..10) {
            kind if !self.wire.is_empty() && kind < if self.wire.len() > WIRE_MAX { 8 } else { 4 } => {
                let message = self.wire.swap_remove(self.rng.usize(..self.wire.len()));
                return self.deliver(message);
            }
            4..7 => return self.write(id),
            7 => {
                let _ = self.propose();
            }
            _ => {
                if let Some(quorum) = &mut self.nodes.get_mut(&id).unwrap().quorum {
                    quorum.tick(random);
                }
            }
        }
        self.act(id);
    }

    fn deliver(&mut self, message: Message) {
        let (from, to) = (message.from(), message.to());
        let is_lost = self.cuts.contains(&(from, to)) || self.chance(self.loss);
        let receiver = self.nodes.get_mut(&to).unwrap().quorum.as_mut().filter(|_| !is_lost);
        let arrives = receiver.is_some();
        let has_checkpoint = message.checkpoint().is_some();
        if let Some(quorum) = receiver {
            quorum.step(message).unwrap();
            assert!(!quorum.has_lost_entries(), "{to} has lost entries that it acknowledged");
            self.act(to);
        }
        if has_checkpoint && let Some(quorum) = &mut self.nodes.get_mut(&from).unwrap().quorum {
            quorum.checkpoint_sent(to, arrives);
            self.act(from);
        }
    }

    /// End the oldest write of a node.
    fn write(&mut self, id: VoterId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(write) = node.writes.pop_front() else { return };
        let number = write.number;
        if let Some(checkpoint) = &write.install {
            assert_eq!(
                self.committed.get(&checkpoint.index),
                Some(&checkpoint.term),
                "of what is not committed"
            );
            node.applied = checkpoint.index;
        }
        put(&mut node.disk, write);
        node.quorum.as_mut().unwrap().written(number);
        self.act(id);
    }

    fn propose(&mut self) -> Option<u64> {
        let leader = self.leader()?;
        self.proposals += 1;
        let records = Bytes::from_static(&ZEROS[..self.base + self.proposals]);
        let index = self.nodes.get_mut(&leader).unwrap().quorum.as_mut().unwrap().propose(records).ok();
        self.act(leader);
        index
    }

    /// Do what a node asks for, and judge it.
    fn act(&mut self, id: VoterId) {
        let mut fresh = Vec::new();
        let node = self.nodes.get_mut(&id).unwrap();
        while let Some(effects) = node.quorum.as_mut().and_then(Quorum::effects) {
            for entry in effects.write.iter().flat_map(|write| &write.entries) {
                let made = self.made.entry((entry.index, entry.term)).or_insert_with(|| said(&entry.payload));
                assert_eq!(*made, said(&entry.payload), "two entries {} of term {}", entry.index, entry.term);
            }
            node.writes.extend(effects.write);
            // Only small messages are worth the copy.
            let is_small = self.base == 0;
            let sent = |message: Message| {
                if is_small { Message::decode(message.encode()).unwrap() } else { message }
            };
            self.wire.extend(effects.send.into_iter().map(sent));
            for Entry { index, term, .. } in effects.committed {
                assert_eq!(index, node.applied + 1, "{id} misses an entry, or gets it twice");
                node.applied = index;
                let committed = *self.committed.entry(index).or_insert_with(|| {
                    fresh.push((index, term));
                    term
                });
                assert_eq!(committed, term, "{id} has another entry {index} than was committed");
            }
            if let Some(standing) = effects.standing
                && matches!(standing.role, Role::Elected | Role::Leader)
            {
                let leader = *self.leaders.entry(standing.term).or_insert(id);
                assert_eq!(leader, id, "two leaders in term {}", standing.term);
            }
        }
        for (index, term) in fresh {
            assert!(self.is_on_a_majority(index, term), "entry {index} is committed before it is durable");
        }
    }

    /// Whether the disks of a majority of the voters have this entry, by any membership so far.
    fn is_on_a_majority(&self, index: u64, term: u64) -> bool {
        let has_it = |id: &&VoterId| {
            let disk = &self.nodes[*id].disk;
            disk.checkpoint.index >= index
                || disk.entries.iter().any(|it| (it.index, it.term) == (index, term))
        };
        let later = self.made.values().filter_map(|(_, members)| members.as_ref());
        later.chain([&self.founders]).any(|it| it.voters.iter().filter(has_it).count() > it.voters.len() / 2)
    }

    fn fault(&mut self) {
        let (any, other) = (self.any(), self.any());
        let leads = |role| matches!(role, Role::Elected | Role::Leader);
        let id = self.in_role(leads).filter(|_| self.rng.bool()).unwrap_or(any);
        let node = self.nodes.get_mut(&id).unwrap();
        match self.rng.u32(..12) {
            0..5 if node.quorum.is_none() => node.start(id),
            0..5 => {
                node.crash(&mut self.rng);
                if self.rng.bool() {
                    node.start(id);
                }
                if self.rng.bool() {
                    self.wire.retain(|message| message.from() != id && message.to() != id);
                }
            }
            5 => drop(self.cuts.insert((id, other))),
            6 | 7 => drop(self.cuts.pop_first()),
            8 => self.checkpoint(id),
            9 => self.change_members(other),
            10 => self.transfer_lead(other),
            _ => {}
        }
    }

    fn blackout(&mut self) {
        self.wire.clear();
        for (id, node) in &mut self.nodes {
            node.crash(&mut self.rng);
            if self.rng.u32(..3) > 0 {
                node.start(*id);
            }
        }
    }

    fn checkpoint(&mut self, id: VoterId) {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(quorum) = &mut node.quorum else { return };
        if let Some(checkpoint) = quorum.checkpoint() {
            assert_eq!(checkpoint.index, node.applied);
            node.disk.entries.retain(|entry| entry.index > checkpoint.index);
            node.disk.checkpoint = checkpoint.clone();
            quorum.compact(checkpoint);
        }
    }

    /// Bring a node a step further: from stranger to learner to voter to stranger.
    fn change_members(&mut self, id: VoterId) {
        let Some(leader) = self.leader() else { return };
        let quorum = self.nodes.get_mut(&leader).unwrap().quorum.as_mut().unwrap();
        let members = quorum.members();
        let change = match () {
            () if members.learners.contains(&id) => MemberChange::Promote(id),
            () if members.voters.contains(&id) => MemberChange::Remove(id),
            () => MemberChange::AddLearner(id),
        };
        let _ = quorum.change_members(change, Bytes::new());
        self.act(leader);
    }

    fn transfer_lead(&mut self, to: VoterId) {
        let Some(leader) = self.leader() else { return };
        let _ = self.nodes.get_mut(&leader).unwrap().quorum.as_mut().unwrap().transfer_lead(to);
        self.act(leader);
    }

    /// End all faults, and want a new proposal applied by every member.
    fn heal(&mut self) {
        self.cuts.clear();
        (self.loss, self.lots) = (u32::MAX, u32::MAX);
        for (id, node) in self.nodes.iter_mut().filter(|(_, node)| node.quorum.is_none()) {
            node.start(*id);
        }
        let mut wanted = None;
        for step in 0..STEPS_TO_HEAL {
            self.step();
            let Some(leader) = self.leader().filter(|_| step % 100 == 0) else { continue };
            if let Some(index) = wanted
                && self.members_of(leader).iter().all(|id| self.nodes[id].applied >= index)
            {
                return;
            }
            self.checkpoint(leader);
            wanted = wanted.or_else(|| self.propose());
        }
        panic!("no progress though nothing is in the way");
    }

    fn members_of(&self, leader: VoterId) -> BTreeSet<VoterId> {
        let members = self.nodes[&leader].quorum.as_ref().unwrap().members();
        members.voters.into_iter().chain(members.learners).collect()
    }
}
