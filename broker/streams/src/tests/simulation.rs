//! Seeded runs with crashing members, lost responses, failed and partial appends, slow assignments, compaction and new coordinators.
//! `STREAMS_SEEDS` sets the number of runs.

use std::collections::{BTreeMap, BTreeSet};

use net::protocol::records::GroupRecord;
use net::protocol::records::streams_group_member_metadata::Endpoint;
use net::protocol::streams_group_heartbeat::{EndpointToPartitions, StreamsGroupHeartbeatResponse};

use super::{Broker, join};
use crate::layout::Layout;
use crate::member::{JOIN, LEAVE, LEAVE_FOR_NOW};
use crate::task::{Role, Tasks, tasks_of, with_role};
use crate::{Entry, Group, Heartbeat, Job, Mutant, Record, plant};

const TOPOLOGY: &str = "in >keyed; <keyed=4 +log";

/// A stream thread. It starts tasks at once, and takes its time to close or demote them.
#[derive(Default)]
struct Client {
    id: String,
    process: u16,
    instance_id: Option<String>,
    epoch: i32,
    assigned: Tasks,
    running: Tasks,
    reported: Option<Tasks>,
    endpoint_epoch: i32,
    endpoints: Vec<EndpointToPartitions>,
}

impl Client {
    fn request(&mut self) -> Heartbeat {
        let has_news = self.reported.replace(self.running.clone()).as_ref() != Some(&self.running);
        let rest = match self.epoch {
            JOIN => Heartbeat {
                process_id: Some(self.process.to_string()),
                endpoint: Some(Endpoint { host: "host".into(), port: self.process }),
                ..join(&self.id, TOPOLOGY)
            },
            epoch => {
                Heartbeat { epoch, owned: has_news.then(|| self.running.clone()), ..Heartbeat::default() }
            }
        };
        Heartbeat {
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            endpoint_epoch: self.endpoint_epoch,
            ..rest
        }
    }

    fn receive(&mut self, response: StreamsGroupHeartbeatResponse) {
        (self.epoch, self.endpoint_epoch) = (response.member_epoch, response.endpoint_information_epoch);
        if let Some(endpoints) = response.partitions_by_user_endpoint {
            self.endpoints = endpoints;
        }
        let Some((active, standby)) = response.active_tasks.zip(response.standby_tasks) else { return };
        self.assigned.clear();
        for (list, role) in [(active, Role::Active), (standby, Role::Standby)] {
            let tasks = list.into_iter().flat_map(|it| tasks_of(&it.subtopology_id, it.partitions));
            self.assigned.extend(tasks.map(|task| (task, role)));
        }
        for (task, role) in &self.assigned {
            if self.running.get(task) != Some(&Role::Active) {
                self.running.insert(task.clone(), *role);
            }
        }
    }

    fn lose_tasks(&mut self) {
        (self.epoch, self.assigned, self.running) = (JOIN, Tasks::new(), Tasks::new());
    }
}

struct World {
    random: fastrand::Rng,
    has_faults: bool,
    broker: Broker,
    log: Vec<Record>,
    clients: Vec<Client>,
    job: Option<Job>,
}

type Checked = Result<(), &'static str>;

fn ensure(holds: bool, violation: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(violation) }
}

/// All records of a group as it is now.
fn snapshot(group: &Group) -> Vec<Record> {
    let of_member =
        |id: &String| [Entry::Profile, Entry::Target, Entry::Current].map(|entry| entry(id.clone()));
    let entries = group.members.keys().flat_map(of_member).chain([
        Entry::Epoch,
        Entry::Topology,
        Entry::AssignmentEpoch,
    ]);
    entries.map(|entry| group.record(entry)).collect()
}

impl World {
    fn fault(&mut self, percent: u8) -> bool {
        self.has_faults && self.random.u8(..100) < percent
    }

    /// Append what is due, and return whether all of it was committed.
    fn commit(&mut self) -> bool {
        let mut due = self.broker.group.take_unwritten();
        let written = if self.fault(15) { self.random.usize(..=due.len()) } else { due.len() };
        self.log.extend(due.drain(..written).map(|(_, record)| record));
        if due.is_empty() {
            return true;
        }
        self.broker.group.write_again(due.into_iter().map(|(entry, _)| entry).collect());
        false
    }

    fn heartbeat(&mut self, index: usize) {
        let outcome = self.broker.heartbeat(self.clients[index].request());
        let is_committed = self.commit();
        for topic in outcome.iter().filter(|_| is_committed).flat_map(|reply| &reply.topics_to_create) {
            self.broker.set_topic(&topic.name, topic.partitions);
            self.broker.group.creation_ended(None, self.broker.now_ms);
        }
        match outcome {
            _ if !is_committed || self.fault(15) => self.clients[index].reported = None,
            Ok(reply) => self.clients[index].receive(reply.response),
            Err(_) => self.clients[index].lose_tasks(),
        }
    }

    fn advance(&mut self, ms: u64) {
        self.broker.advance(ms);
        self.commit();
        // A removed member is fenced: it cannot commit, so its tasks do not count.
        let removed = self.clients.iter_mut().filter(|it| self.broker.group.member_epoch(&it.id).is_none());
        removed.for_each(Client::lose_tasks);
    }

    /// Finish the running job, and start the next.
    fn work(&mut self) -> Checked {
        if let Some(job) = self.job.take() {
            let targets = (!self.fault(10)).then(|| job.run());
            let before = self.broker.group.assignment_epoch;
            let is_complete = self.broker.step(|group, context| {
                group.finish_job(targets, context);
                let actives = group.members.values().flat_map(|it| with_role(&it.target, Role::Active));
                actives.count() == group.layout.iter().flat_map(Layout::tasks).count()
            });
            let Group { epoch, assignment_epoch, .. } = self.broker.group;
            ensure(
                is_complete || assignment_epoch == before || assignment_epoch < epoch,
                "a task has no target",
            )?;
            self.commit();
        }
        self.job = self.broker.step(Group::take_job);
        Ok(())
    }

    fn compact(&mut self) {
        let mut seen = BTreeSet::new();
        self.log.reverse();
        self.log.retain(|(key, value)| seen.insert(key.clone()) && value.is_some());
        self.log.reverse();
    }

    fn load(&self) -> (Group, bool) {
        let mut group = Group::new("app");
        let records = self.log.iter().map(|(key, value)| GroupRecord::decode(key, value.as_deref()).unwrap());
        let exists = records.fold(false, |existed, record| group.replay(record, existed));
        (group, exists)
    }

    fn change_coordinator(&mut self) -> Checked {
        if self.fault(50) {
            self.compact();
        }
        let (loaded, live) = (self.load().0, &self.broker.group);
        ensure(
            !live.unwritten.is_empty() || snapshot(&loaded) == snapshot(live),
            "the log has another state",
        )?;
        (self.broker.group, self.job) = (loaded, None);
        self.broker.now_ms += 1_000;
        self.broker.step(Group::resume);
        self.clients.iter_mut().for_each(|client| client.reported = None);
        Ok(())
    }

    fn start_client(&mut self) {
        let instance_id = self.random.bool().then(|| self.random.u8(..3).to_string());
        let instance_id =
            instance_id.filter(|id| self.clients.iter().all(|it| it.instance_id.as_ref() != Some(id)));
        let (id, process) = (self.random.u32(..).to_string(), self.random.u16(..3));
        self.clients.push(Client { id, process, instance_id, ..Client::default() });
    }

    fn stop_client(&mut self, index: usize) {
        if !self.fault(30) {
            let client = &mut self.clients[index];
            client.epoch = if client.instance_id.is_some() { LEAVE_FOR_NOW } else { LEAVE };
            self.heartbeat(index);
        }
        self.clients.remove(index);
    }

    fn restart_client(&mut self, index: usize) {
        let (process, instance_id) = (self.clients[index].process, self.clients[index].instance_id.clone());
        self.stop_client(index);
        self.clients.push(Client {
            id: self.random.u32(..).to_string(),
            process,
            instance_id,
            ..Client::default()
        });
    }

    fn disturb(&mut self) -> Checked {
        let index = self.random.usize(..self.clients.len());
        match self.random.u8(..100) {
            0..6 if self.clients.len() < 6 => self.start_client(),
            6..9 if self.clients.len() > 1 => self.stop_client(index),
            9..12 => self.change_coordinator()?,
            12 => self.broker.settings.standbys = self.random.usize(..3),
            13 => self.broker.set_topic("in", self.random.i32(1..6)),
            14 if self.fault(30) => {
                self.broker.topics.remove("log");
                self.broker.topics_version += 1;
            }
            15..27 => self.advance(100),
            27..47 => self.clients[index].running = self.clients[index].assigned.clone(),
            47..53 => self.work()?,
            53..55 => self.restart_client(index),
            _ => self.heartbeat(index),
        }
        self.check_safety()
    }

    fn check_safety(&self) -> Checked {
        let (mut active, mut copies, group) = (BTreeSet::new(), BTreeSet::new(), &self.broker.group);
        for client in &self.clients {
            if client.epoch > JOIN && client.reported.is_some() {
                let assigned = &group.members[&client.id].current.assigned;
                ensure(
                    [&client.assigned, &client.running].contains(&assigned),
                    "a client has missed its tasks",
                )?;
            }
            ensure(
                client.running.keys().all(|task| copies.insert((client.process, task))),
                "a process has two copies of a task",
            )?;
            for task in with_role(&client.running, Role::Active) {
                ensure(active.insert(task), "a task is active twice")?;
                let input = (if &*task.subtopology == "0" { "in" } else { "keyed" }, task.partition);
                ensure(group.may_commit(&client.id, client.epoch, input), "the owner cannot commit")?;
                let mut others = self.clients.iter().filter(|it| it.id != client.id && it.epoch > JOIN);
                ensure(
                    !others.any(|it| group.may_commit(&it.id, it.epoch - 1, input)),
                    "a stale commit is accepted",
                )?;
            }
        }
        Ok(())
    }

    fn converge(&mut self) -> Checked {
        self.has_faults = false;
        for _ in 0..20 {
            self.advance(100);
            self.work()?;
            for index in 0..self.clients.len() {
                self.heartbeat(index);
                self.clients[index].running = self.clients[index].assigned.clone();
            }
            self.check_safety()?;
        }
        let Broker { group, settings, topics, .. } = &self.broker;
        ensure(
            group.state() == "Stable" && group.members.len() == self.clients.len(),
            "the group is not stable",
        )?;
        let running = |role| self.clients.iter().flat_map(|it| with_role(&it.running, role)).count();
        let processes = self.clients.iter().map(|it| it.process).collect::<BTreeSet<_>>().len();
        ensure(running(Role::Active) == 4 + usize::try_from(topics["in"]).unwrap(), "a task does not run")?;
        ensure(running(Role::Standby) == 4 * settings.standbys.min(processes - 1), "a standby does not run")?;
        ensure(
            self.clients.iter().all(|it| it.endpoints == group.endpoints()),
            "a client has stale endpoints",
        )?;
        let epoch = group.epoch;
        self.change_coordinator()?;
        self.heartbeat(0);
        ensure(self.broker.group.epoch == epoch, "a new coordinator rebalances a stable group")
    }

    fn delete(&mut self) -> Checked {
        self.has_faults = true;
        self.advance(10_000);
        self.log.extend(self.broker.group.tombstones().map(|key| (key, None)));
        let latest: BTreeMap<_, _> = self.log.iter().cloned().collect();
        ensure(!self.load().1 && latest.values().all(Option::is_none), "a deleted group has left records")
    }
}

fn run(seed: u64) -> Checked {
    let (mut random, mut broker) = (fastrand::Rng::with_seed(seed), Broker::new(&[("in", 3)]));
    broker.settings.standbys = random.usize(..3);
    broker.settings.initial_delay_ms = 200 * random.u32(..2);
    broker.settings.assignment_interval_ms = 100 * random.u32(..2);
    broker.inline_size_max = random.usize(..50);
    let mut world =
        World { random, has_faults: true, broker, log: Vec::new(), clients: Vec::new(), job: None };
    world.start_client();
    (0..300).try_for_each(|_| world.disturb())?;
    world.converge()?;
    world.delete()
}

#[test]
fn groups_stay_safe_and_converge() {
    for seed in 0..std::env::var("STREAMS_SEEDS").map_or(60, |count| count.parse().unwrap()) {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn every_planted_bug_is_caught() {
    for (mutant, violation) in [
        (Mutant::RevokesUnconfirmed, "the owner cannot commit"),
        (Mutant::AssignsUnreleased, "a task is active twice"),
        (Mutant::IgnoresSiblings, "a process has two copies of a task"),
        (Mutant::NeverResends, "a client has missed its tasks"),
        (Mutant::ForgetsUnwritten, "the log has another state"),
        (Mutant::ForgetsRevocations, "the log has another state"),
        (Mutant::KeepsEndpointEpoch, "a client has stale endpoints"),
        (Mutant::AcceptsStaleCommits, "a stale commit is accepted"),
        (Mutant::LosesStaticTarget, "a task has no target"),
        (Mutant::TakesOldTargetsForCurrent, "a task has no target"),
    ] {
        plant(Some(mutant));
        assert!((0..200).any(|seed| run(seed) == Err(violation)), "{mutant:?}");
    }
    plant(None);
}
