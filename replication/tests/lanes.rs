//! Three replicas of two partitions become the same over their lanes, whatever happens: leaders that change, connections
//! that are reset, images that come late to some, cuts that take their time, records that are deleted before a follower has them.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{BufMut, Bytes, BytesMut};
use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use replication::lane::{
    FollowerFrame, LeaderFrame, Led, LogExtent, PartitionKey, Read, Received, Receiver, Sender, Watermarks,
    decode, encode,
};
use replication::{
    Action, BrokerState, Brokers, Input, Millis, Mutant, PartitionRecord, PartitionReplica, ReplicaConfig,
    Role, plant,
};

const NODES: i32 = 3;
const STEPS: u32 = 3_000;
const STEPS_TO_HEAL: u32 = 50_000;
/// Room for a few records of 8 bytes.
const ROOM: u32 = 40;
const NOW: Millis = Millis(0);

#[test]
fn replicas_become_the_same() {
    (0..60).for_each(run);
}

#[test]
fn planted_bugs_are_caught() {
    for mutant in [Mutant::SendsBeforeCut, Mutant::ReportsUncompared, Mutant::KeepsRoom] {
        plant(Some(mutant));
        let caught = (0..20).find(|seed| catch_unwind(AssertUnwindSafe(|| run(*seed))).is_err());
        plant(None);
        println!("{mutant:?}: caught by seed {caught:?}");
        assert!(caught.is_some(), "{mutant:?} goes unnoticed");
    }
}

fn run(seed: u64) {
    let mut world = World::new(seed);
    for _ in 0..STEPS {
        world.step();
        world.check();
    }
    world.heal();
}

/// A partition's log: the epoch and the value of each record.
struct Replica {
    machine: PartitionReplica,
    start: Offset,
    records: Vec<(i32, u32)>,
    /// What the disk still has to do, in order.
    pending: VecDeque<Action>,
}

impl Replica {
    fn end(&self) -> Offset {
        Offset(self.start.0 + i64::try_from(self.records.len()).unwrap())
    }

    fn place(&self, offset: Offset) -> usize {
        usize::try_from(offset.0 - self.start.0).unwrap()
    }

    fn extent(&self) -> LogExtent {
        let mut epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for (offset, (epoch, _)) in (self.start.0..).zip(&self.records) {
            if epochs.last().is_none_or(|(last, _)| last.0 < *epoch) {
                epochs.push((LeaderEpoch(*epoch), Offset(offset)));
            }
        }
        LogExtent { start: self.start, end: self.end(), epochs }
    }

    fn watermarks(&self) -> Watermarks {
        Watermarks { high_watermark: self.machine.high_watermark(), log_start: self.start }
    }

    fn delete_below(&mut self, start: Offset) {
        let start = start.min(self.machine.high_watermark()).max(self.start);
        self.records.drain(..self.place(start));
        self.start = start;
    }

    fn is_being_cut(&self) -> bool {
        self.pending.iter().any(|action| matches!(action, Action::Truncate(_) | Action::Reset(_)))
    }

    fn led(&self) -> Option<Led> {
        let leads = self.machine.role() == Role::Leader && !self.is_being_cut();
        let epoch_start = self.machine.epoch_start().filter(|_| leads)?;
        let (epoch, log) = (self.machine.epoch(), self.extent());
        Some(Led { epoch, epoch_start, log, watermarks: self.watermarks() })
    }
}

/// A connection between a follower and a leader.
struct Lane {
    sender: Sender,
    receiver: Receiver,
    up: VecDeque<Bytes>,
    down: VecDeque<Bytes>,
    read: Option<Read>,
}

impl Lane {
    fn new(follower: i32) -> Self {
        Self {
            sender: Sender::new(NodeId(follower), BrokerEpoch(0), ROOM),
            receiver: Receiver::new(ROOM),
            up: VecDeque::new(),
            down: VecDeque::new(),
            read: None,
        }
    }

    fn say_up(&mut self, frame: Option<FollowerFrame>) {
        self.up.extend(frame.map(|frame| encode(&frame)));
    }

    fn say_down(&mut self, frame: Option<LeaderFrame>) {
        self.down.extend(frame.map(|frame| encode(&frame)));
    }
}

struct World {
    rng: fastrand::Rng,
    controller: BTreeMap<PartitionKey, PartitionRecord>,
    images: BTreeMap<i32, VecDeque<(PartitionKey, PartitionRecord)>>,
    replicas: BTreeMap<(i32, PartitionKey), Replica>,
    /// By follower and leader.
    lanes: BTreeMap<(i32, i32), Lane>,
    /// Replicas that have been refused, or cut off.
    unattached: Vec<(i32, PartitionKey)>,
    acknowledged: BTreeMap<(PartitionKey, Offset), (i32, u32)>,
    values: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let config = ReplicaConfig::default();
        let directories = (0..NODES).map(|node| (NodeId(node), Uuid([u8::try_from(node).unwrap() + 1; 16])));
        let record = PartitionRecord::new(directories.collect(), NodeId(0), config);
        let keys = [0, 1].map(|index| PartitionKey { topic: Uuid([9; 16]), partition: PartitionId(index) });
        let mut world = Self {
            rng: fastrand::Rng::with_seed(seed),
            controller: keys.iter().map(|key| (*key, record.clone())).collect(),
            images: (0..NODES).map(|node| (node, keys.map(|key| (key, record.clone())).into())).collect(),
            replicas: BTreeMap::new(),
            lanes: BTreeMap::new(),
            unattached: Vec::new(),
            acknowledged: BTreeMap::new(),
            values: 0,
        };
        for node in 0..NODES {
            let others = (0..NODES).filter(|other| *other != node);
            world.lanes.extend(others.map(|leader| ((node, leader), Lane::new(node))));
            for key in keys {
                let (zero, none) = (Offset::ZERO, LeaderEpoch::NONE);
                let machine =
                    PartitionReplica::recovered(NodeId(node), zero, zero, none, zero, config).unwrap();
                let replica = Replica { machine, start: zero, records: Vec::new(), pending: VecDeque::new() };
                world.replicas.insert((node, key), replica);
            }
        }
        world
    }

    fn step(&mut self) {
        match self.rng.u32(..200) {
            0 => self.move_leader(),
            1 => self.reset_lane(),
            2..5 => self.delete(),
            5..8 => self.propose_isr(),
            8..30 => self.append(),
            _ => drop(self.go_on()),
        }
    }

    /// Do one thing that follows from what has happened; false if that was nothing.
    fn go_on(&mut self) -> bool {
        let node = self.rng.i32(0..NODES);
        let lane = *self.rng.choice(self.lanes.keys().copied().collect::<Vec<_>>().iter()).unwrap();
        match self.rng.u32(..9) {
            0 => self.apply_image(node),
            1 => self.work_disk(),
            2 => self.attach_again(),
            3 => self.begin_read(lane),
            4 => self.end_read(lane),
            5 => {
                let lane = self.lanes.get_mut(&lane).unwrap();
                let told = lane.sender.take_watermarks();
                let tells = told.is_some();
                lane.say_down(told);
                tells
            }
            6 => {
                let lane = self.lanes.get_mut(&lane).unwrap();
                let told = lane.receiver.take_progress();
                let tells = told.is_some();
                lane.say_up(told);
                tells
            }
            7 => self.hear_follower(lane),
            _ => self.hear_leader(lane),
        }
    }

    fn any_replica(&mut self) -> (i32, PartitionKey) {
        let all: Vec<_> = self.replicas.keys().copied().collect();
        *self.rng.choice(all.iter()).unwrap()
    }

    fn move_leader(&mut self) {
        let (to, key) = self.any_replica();
        self.change(key, |record| record.move_leader(NodeId(to), &brokers()));
    }

    /// Have the controller change a record, if it wants to.
    fn change<E>(&mut self, key: PartitionKey, change: impl FnOnce(&mut PartitionRecord) -> Result<(), E>) {
        let record = self.controller.get_mut(&key).unwrap();
        if change(record).is_ok() {
            self.images.values_mut().for_each(|images| images.push_back((key, record.clone())));
        }
    }

    /// Let some replicas lag, or in again.
    fn propose_isr(&mut self) {
        let (node, key) = self.any_replica();
        let isr = (0..NODES).filter(|other| *other == node || self.rng.bool()).map(NodeId).collect();
        let replica = &mut self.replicas.get_mut(&(node, key)).unwrap().machine;
        // Refused where this node does not lead, or somebody lacks too much.
        let Ok(actions) = replica.step(Input::ProposeIsr { isr }, NOW) else { return };
        for action in actions {
            if let Action::AlterIsr(proposal) = action {
                let config = ReplicaConfig::default();
                self.change(key, |record| record.alter_isr(NodeId(node), &proposal, &brokers(), config));
            }
        }
    }

    fn reset_lane(&mut self) {
        let all: Vec<_> = self.lanes.keys().copied().collect();
        let (follower, leader) = *self.rng.choice(all.iter()).unwrap();
        self.lanes.insert((follower, leader), Lane::new(follower));
        for ((node, key), replica) in &self.replicas {
            let of = match replica.machine.role() {
                Role::Follower { leader } | Role::Reconciling { leader: Some(leader) } => leader,
                Role::Leader | Role::Reconciling { leader: None } => continue,
            };
            if (*node, of) == (follower, NodeId(leader)) {
                self.unattached.push((*node, *key));
            }
        }
    }

    fn delete(&mut self) {
        let at = self.any_replica();
        let replica = self.replicas.get_mut(&at).unwrap();
        if replica.machine.role() == Role::Leader {
            replica.delete_below(replica.end());
            self.tell_watermarks(at);
        }
    }

    fn append(&mut self) {
        let (node, key) = self.any_replica();
        let replica = self.replicas.get_mut(&(node, key)).unwrap();
        if replica.machine.role() != Role::Leader || replica.is_being_cut() {
            return;
        }
        self.values += 1;
        replica.records.push((replica.machine.epoch().0, self.values));
        let log_end = replica.end();
        self.step_replica((node, key), Input::Appended { log_end });
        for ((_, leader), lane) in &mut self.lanes {
            if *leader == node {
                lane.sender.appended(key, log_end);
            }
        }
    }

    fn apply_image(&mut self, node: i32) -> bool {
        let Some((key, record)) = self.images.get_mut(&node).unwrap().pop_front() else { return false };
        let epoch = record.leader_epoch;
        let is_new = epoch > self.replicas[&(node, key)].machine.epoch();
        self.step_replica((node, key), Input::Image { record, config: ReplicaConfig::default() });
        if !is_new {
            return true;
        }
        for ((follower, leader), lane) in &mut self.lanes {
            if *leader == node {
                let refused = lane.sender.resign(key, epoch);
                lane.say_down(refused);
            }
            if *follower == node {
                let detached = lane.receiver.detach(key);
                lane.say_up(detached);
            }
        }
        self.attach((node, key));
        true
    }

    /// Ask the leader where to go on; later, if a cut is under way.
    fn attach(&mut self, (node, key): (i32, PartitionKey)) {
        let replica = &self.replicas[&(node, key)];
        let (Role::Reconciling { leader: Some(leader) } | Role::Follower { leader }) = replica.machine.role()
        else {
            return;
        };
        if replica.is_being_cut() {
            self.unattached.push((node, key));
        } else {
            let lane = self.lanes.get_mut(&(node, leader.0)).unwrap();
            let asked = lane.receiver.attach(key, replica.machine.epoch(), replica.extent());
            lane.say_up(Some(asked));
        }
    }

    fn attach_again(&mut self) -> bool {
        let Some(at) = self.unattached.pop() else { return false };
        self.attach(at);
        true
    }

    fn work_disk(&mut self) -> bool {
        let at = self.any_replica();
        let replica = self.replicas.get_mut(&at).unwrap();
        let input = match replica.pending.pop_front() {
            Some(Action::WriteView(view)) => Input::ViewWritten { view },
            Some(Action::Truncate(log_end)) => {
                replica.records.truncate(replica.place(log_end));
                Input::Truncated { log_end }
            }
            Some(Action::Reset(log_end)) => {
                (replica.start, replica.records) = (log_end, Vec::new());
                Input::Truncated { log_end }
            }
            Some(other) => panic!("the disk does not {other:?}"),
            None if replica.machine.durable_end() == replica.machine.log_end() => return false,
            None => Input::Durable { durable_end: replica.machine.log_end() },
        };
        self.step_replica(at, input);
        true
    }

    fn step_replica(&mut self, at: (i32, PartitionKey), input: Input) {
        let (node, key) = at;
        let replica = self.replicas.get_mut(&at).unwrap();
        for action in replica.machine.step(input, NOW).unwrap() {
            match action {
                Action::WriteView(_) | Action::Truncate(_) | Action::Reset(_) => {
                    replica.pending.push_back(action)
                }
                Action::HighWatermarkAdvanced(end) if replica.machine.role() == Role::Leader => {
                    for (offset, record) in (replica.start.0..end.0).zip(&replica.records) {
                        let known = self.acknowledged.entry((key, Offset(offset))).or_insert(*record);
                        assert_eq!(known, record, "offset {offset} acknowledged twice");
                    }
                }
                _ => {}
            }
        }
        replica.machine.check_invariants();
        if let Role::Follower { leader } = replica.machine.role() {
            let (log_end, durable_end) = (replica.machine.log_end(), replica.machine.reported_durable_end());
            let lane = self.lanes.get_mut(&(node, leader.0)).unwrap();
            lane.receiver.moved(key, log_end, durable_end);
        }
        self.tell_watermarks(at);
    }

    fn tell_watermarks(&mut self, (node, key): (i32, PartitionKey)) {
        let replica = &self.replicas[&(node, key)];
        for ((_, leader), lane) in &mut self.lanes {
            if *leader == node && replica.machine.role() == Role::Leader {
                lane.sender.committed(key, replica.watermarks());
            }
        }
    }

    fn begin_read(&mut self, at: (i32, i32)) -> bool {
        let lane = self.lanes.get_mut(&at).unwrap();
        let Some(read) = lane.sender.next_reads(1).pop() else { return false };
        assert_eq!(lane.read.replace(read), None, "one at a time");
        true
    }

    fn end_read(&mut self, at: (i32, i32)) -> bool {
        let lane = self.lanes.get_mut(&at).unwrap();
        let Some(read) = lane.read.take() else { return false };
        let replica = &self.replicas[&(at.1, read.key)];
        if replica.machine.role() == Role::Leader && read.from < replica.start {
            let refused = lane.sender.refuse(read, replica.machine.epoch());
            lane.say_down(refused);
            return true;
        }
        let mut batches = BytesMut::new();
        let records = if read.from > replica.end() {
            &[]
        } else {
            &replica.records[replica.place(read.from.max(replica.start))..]
        };
        for (epoch, value) in records.iter().take(usize::try_from(read.bytes_max / 8).unwrap().max(1)) {
            batches.put_i32_le(*epoch);
            batches.put_u32_le(*value);
        }
        let (end, batches) = (read.from.0 + i64::try_from(batches.len() / 8).unwrap(), batches.freeze());
        if batches.is_empty() {
            // What it leads by now has been cut.
            let refused = lane.sender.refuse(read, replica.machine.epoch());
            lane.say_down(refused);
        } else if let Some(piece) = lane.sender.read(read, batches.len(), Offset(end)) {
            let header = encode(&LeaderFrame::Records(vec![piece]));
            lane.down.push_back([header, batches].concat().into());
        }
        true
    }

    fn hear_follower(&mut self, at: (i32, i32)) -> bool {
        let lane = self.lanes.get_mut(&at).unwrap();
        let Some(frame) = lane.up.pop_front() else { return false };
        match decode::<FollowerFrame>(frame).unwrap().0 {
            FollowerFrame::Ping => {}
            FollowerFrame::Deleted { .. } => unreachable!("brokers say that, not their receivers"),
            FollowerFrame::Attach { handle, key, epoch, log } => {
                let led = self.replicas[&(at.1, key)].led();
                let answer = lane.sender.attach(handle, key, epoch, &log, led.as_ref()).unwrap();
                lane.say_down(Some(answer));
            }
            FollowerFrame::Progress { room, acked } => {
                for (key, input) in lane.sender.progress(room, &acked).unwrap() {
                    self.step_replica((at.1, key), input);
                }
            }
            FollowerFrame::Detach { handle } => drop(lane.sender.detach(handle)),
        }
        true
    }

    fn hear_leader(&mut self, at: (i32, i32)) -> bool {
        let lane = self.lanes.get_mut(&at).unwrap();
        let Some(frame) = lane.down.pop_front() else { return false };
        let (header, batches) = decode::<LeaderFrame>(frame).unwrap();
        for (key, received) in lane.receiver.receive(header, batches).unwrap() {
            let to = (at.0, key);
            match received {
                Received::Attached(input, watermarks) => {
                    self.step_replica(to, input);
                    self.take_watermarks(to, watermarks);
                }
                Received::Records(batches, watermarks) => {
                    let replica = self.replicas.get_mut(&to).unwrap();
                    replica.records.extend(batches.chunks(8).map(|record| {
                        let number = |from: usize| <[u8; 4]>::try_from(&record[from..from + 4]).unwrap();
                        (i32::from_le_bytes(number(0)), u32::from_le_bytes(number(4)))
                    }));
                    let log_end = replica.end();
                    self.step_replica(to, Input::Appended { log_end });
                    let room = u32::try_from(batches.len()).unwrap();
                    self.lanes.get_mut(&at).unwrap().receiver.stored(room);
                    self.take_watermarks(to, watermarks);
                }
                Received::Watermarks(watermarks) => self.take_watermarks(to, watermarks),
                Received::Refused(_) => self.unattached.push(to),
            }
        }
        true
    }

    fn take_watermarks(&mut self, to: (i32, PartitionKey), watermarks: Watermarks) {
        let (epoch, high_watermark) = (self.replicas[&to].machine.epoch(), watermarks.high_watermark);
        if let Role::Follower { .. } = self.replicas[&to].machine.role() {
            self.step_replica(to, Input::LeaderHighWatermark { epoch, high_watermark });
            self.replicas.get_mut(&to).unwrap().delete_below(watermarks.log_start);
        }
    }

    fn check(&self) {
        self.lanes.values().for_each(|lane| lane.sender.check_invariants());
        for ((_, key), replica) in &self.replicas {
            if replica.machine.role() == Role::Leader
                && replica.machine.epoch() == self.controller[key].leader_epoch
            {
                let from = (*key, replica.start);
                let known = self.acknowledged.range(from..).take_while(|((of, _), _)| of == key);
                for ((_, offset), record) in known {
                    assert_eq!(replica.records.get(replica.place(*offset)), Some(record), "lost {offset}");
                }
            }
        }
    }

    /// Without further faults everything comes to rest, and all logs are the same and committed.
    fn heal(&mut self) {
        let mut idle = 0;
        for _ in 0..STEPS_TO_HEAL {
            idle = if self.go_on() { 0 } else { idle + 1 };
            if idle > 1_000 {
                break;
            }
        }
        self.check();
        for ((node, key), replica) in &self.replicas {
            let leader = &self.replicas[&(self.controller[key].leader.unwrap().0, *key)];
            // Who led when records were deleted may have told some only.
            assert!(replica.start >= leader.start, "node {node} of {key:?}");
            let state = (replica.machine.high_watermark(), &replica.records[..]);
            let wanted = (leader.end(), &leader.records[leader.place(replica.start)..]);
            assert_eq!(state, wanted, "node {node} of {key:?}");
        }
    }
}

fn brokers() -> Brokers {
    let state = BrokerState { epoch: BrokerEpoch(0), is_fenced: false };
    (0..NODES).map(|node| (NodeId(node), state)).collect()
}
