//! One store, two partition leaders and the target topics. Time stands still during a call, so a model can predict its outcome.

use std::collections::BTreeMap;
use std::mem::take;

use fastrand::Rng;
use queue_types::*;

use crate::pipe::{Output, Pipe};
use crate::tests::fixtures::{Topology, number_of};
use crate::tests::node::Node;
use crate::tests::walk::tiny_config;
use crate::{Config, Now, TopicAppend, TopicResult};

pub(super) struct Rig {
    pub(super) rng: Rng,
    pub(super) node: Node,
    pub(super) topology: Topology,
    pub(super) now_ms: u64,
    /// The gateway that sends the commands.
    pub(super) sender: usize,
    /// What each gateway last heard about the share-partition.
    pub(super) work: [ShareWork; 2],
    /// The topic, number and time of each appended message.
    pub(super) appended: Vec<(String, u64, u64)>,
    pub(super) has_topics: bool,
    pub(super) peak_memory: u64,
    has_faults: bool,
    has_input: bool,
    pipes: [Pipe<()>; 2],
    attempt: u64,
    outcome: Option<Outcome>,
    appends: BTreeMap<Vec<u8>, TopicAppend>,
}

fn gateway(index: usize) -> GatewayId {
    GatewayId { node: index.try_into().unwrap(), incarnation: 0, shard: 0 }
}

fn pipe(attempt: u64) -> Pipe<()> {
    let mut pipe = Pipe::new(attempt, 1 << 20);
    pipe.connected();
    pipe
}

pub(super) fn share_key(group: &str) -> ShareKey {
    ShareKey { group: group.into(), partition: TopicPartition::default() }
}

/// The copy of a record whose value is its offset.
pub(super) fn copy(offset: u64) -> Message {
    let value = offset.to_le_bytes();
    let record = KafkaRecord {
        offset: offset.cast_signed(),
        exchange: "out",
        value: Some(&value),
        ..KafkaRecord::default()
    };
    Message::from_kafka(&record, std::iter::empty())
}

impl Rig {
    pub(super) fn new(config: Config) -> Self {
        Self {
            rng: Rng::with_seed(0),
            node: Node::new(Config { silence_ms: 1 << 40, ..config }, Now::default()),
            topology: Topology::default(),
            now_ms: 0,
            sender: 0,
            work: Default::default(),
            appended: Vec::new(),
            has_topics: true,
            peak_memory: 0,
            has_faults: false,
            has_input: true,
            pipes: [pipe(1), pipe(1)],
            attempt: 1,
            outcome: None,
            appends: BTreeMap::new(),
        }
    }

    /// A rig with tiny limits, slow commits and reads, broken links and lost leaders.
    pub(super) fn faulty(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let config = tiny_config(0, &mut rng);
        Self { rng, has_faults: true, ..Self::new(config) }
    }

    pub(super) const fn now(&self) -> Now {
        Now { monotonic_us: self.now_ms * 1000, wall_us: self.now_ms.cast_signed() * 1000 }
    }

    fn fails(&mut self, one_in: u8) -> bool {
        self.has_faults && self.rng.u8(..one_in) == 0
    }

    pub(super) const fn store(&mut self) -> &mut crate::Store {
        self.has_input = true;
        &mut self.node.store
    }

    /// Returns whether there may be more to do. The store is polled only after an input or at its deadline.
    fn turn(&mut self) -> bool {
        let now = self.now();
        for (index, pipe) in self.pipes.iter_mut().enumerate() {
            // Keep-alives would hide a missed wake-up.
            for frame in pipe.take_frames(0) {
                self.node.store.receive(Sender::Gateway(gateway(index)), frame, now, &self.topology);
                self.has_input = true;
            }
        }
        let is_polled = take(&mut self.has_input) || self.node.is_due(now);
        if is_polled {
            self.node.poll(now, &self.topology);
            self.peak_memory = self.peak_memory.max(self.node.store.stats().memory_bytes);
        }
        self.deliver_events();
        // The tests of scale run without faults, and are too large to check at each turn.
        if self.has_faults {
            self.node.store.check_invariants().unwrap();
            self.pipes.iter().for_each(|pipe| pipe.check_invariants().unwrap());
        }
        let results: Vec<_> =
            take(&mut self.node.out.to_topics).into_iter().map(|it| (self.append(&it), it.topic)).collect();
        let batches = if self.fails(2) { self.rng.usize(..4) } else { usize::MAX };
        self.has_input |= self.node.commit(batches);
        if self.fails(60) {
            self.fail_over();
            return true;
        }
        results.into_iter().for_each(|(result, topic)| self.store().topic_done(&topic, result));
        if !self.fails(2) {
            for read in take(&mut self.node.out.reads) {
                self.node.read(&read, usize::MAX);
                self.has_input = true;
            }
        }
        is_polled
            || self.has_input
            || self.node.committed < self.node.end()
            || !self.node.out.reads.is_empty()
    }

    fn deliver_events(&mut self) {
        let is_broken = [self.fails(15), self.fails(15)];
        for (to, events) in take(&mut self.node.out.events) {
            let index = usize::from(to == Sender::Gateway(gateway(1)));
            for event in events.into_iter().filter(|_| !is_broken[index]) {
                if let FromStore::Share(event) = &event {
                    self.work[index] = event.work;
                }
                self.pipes[index].receive(event);
                self.take_answers(index);
            }
        }
        for index in (0..2).filter(|&index| is_broken[index]) {
            self.pipes[index].connected();
            self.has_input = true;
        }
    }

    fn take_answers(&mut self, index: usize) {
        for output in self.pipes[index].take_outputs() {
            let Output::Answered(_, (), outcome) = output else { continue };
            if let Some(Outcome::Topic(outcome)) = &outcome
                && let TopicOutcome::Share(status, _) = **outcome
            {
                self.work[index] = status.work;
            }
            self.outcome = outcome;
        }
    }

    /// A topic with idempotent producers.
    fn append(&mut self, append: &TopicAppend) -> TopicResult {
        if !self.has_topics || &*append.topic == "missing" {
            return TopicResult::Gone;
        }
        let Some(&state) = append.producer.first_chunk() else {
            return TopicResult::Prepared { producer: self.rng.u64(..1 << 63).to_le_bytes().into() };
        };
        match self.appends.insert(append.producer.clone(), append.clone()) {
            Some(earlier) => assert!(earlier == *append, "a repeated append differs"),
            None => self.appended.extend(
                append.messages.iter().map(|it| (append.topic.to_string(), number_of(it), self.now_ms)),
            ),
        }
        TopicResult::Appended {
            producer: (u64::from_le_bytes(state) + 1).to_le_bytes().into(),
            refused: Vec::new(),
        }
    }

    pub(super) fn appended_numbers(&self) -> Vec<u64> {
        self.appended.iter().map(|it| it.1).collect()
    }

    pub(super) fn fail_over(&mut self) {
        self.node.check_replay(self.now());
        self.node.fail_over(self.now());
        self.pipes.iter_mut().for_each(Pipe::connected);
    }

    /// Replace the sender's pipe.
    pub(super) fn restart_sender(&mut self) {
        self.attempt += 1;
        self.pipes[self.sender] = pipe(self.attempt);
    }

    /// Block publishers or shrink the memory, or end both.
    pub(super) fn change_limits(&mut self) {
        let (reason, memory) =
            (self.fails(4).then_some(BlockReason::Disk), if self.fails(3) { 6000 } else { 1 << 20 });
        let cache = self.node.config.cache_bytes;
        self.store().set_blocked(reason);
        self.store().set_memory(memory, cache);
    }

    pub(super) fn end_faults(&mut self) {
        (self.has_faults, self.has_topics) = (false, true);
        self.change_limits();
    }

    /// Let the time jump, and run until nothing is left to do.
    pub(super) fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        assert!((0..200_000).any(|_| !self.turn()), "the store never becomes idle");
    }

    pub(super) fn assert_space_returns(&mut self) {
        (0..3).for_each(|_| self.wait(70_000));
        let end = self.node.end();
        self.wait(70_000);
        assert_eq!(self.node.end(), end, "an idle store keeps writing");
        assert!(self.node.log_bytes() < 2000, "the log has {} bytes", self.node.log_bytes());
        self.fail_over();
    }

    pub(super) fn call(&mut self, command: TopicCommand) -> TopicOutcome {
        self.pipes[self.sender].push(0, self.topology.version(), Command::Topic(Box::new(command)), Some(()));
        while self.turn() && (self.outcome.is_none() || !self.has_faults) {}
        let Some(Outcome::Topic(outcome)) = self.outcome.take() else { panic!("the command has no outcome") };
        *outcome
    }

    pub(super) fn share(&mut self, command: ShareCommand) -> TopicOutcome {
        self.call(TopicCommand::Share(share_key("group"), command))
    }

    pub(super) fn feed(&mut self, command: FeedCommand) -> TopicOutcome {
        self.call(TopicCommand::Feed(FeedKey::default(), command))
    }

    /// Feed copies with these delays.
    pub(super) fn feed_copies(&mut self, from: u64, delays: &[u64], target: FeedTarget) -> FeedStatus {
        let records = (from..).map(copy).zip(delays.iter().copied()).collect();
        let batch = FeedBatch {
            from,
            to: from + delays.len() as u64,
            target,
            unix_ms: self.now_ms.cast_signed(),
            records,
        };
        let TopicOutcome::Feed(status) = self.feed(FeedCommand::Append(batch)) else { panic!("no status") };
        status
    }
}
