//! One store and one gateway without faults, for scripted tests.

use queue_types::*;

use super::fixtures::{Topology, message, number_of, publish, settle};
use super::node::Node;
use crate::pipe::{Output, Pipe};
use crate::{Config, Now};

pub(super) const GATEWAY: Sender = Sender::Gateway(GatewayId { node: 1, incarnation: 1, shard: 0 });

/// The highest values after any poll.
#[derive(Debug, Default)]
pub(super) struct Peaks {
    pub(super) memory_bytes: u64,
    pub(super) cache_bytes: u64,
    pub(super) written_bytes: usize,
}

pub(super) struct Single {
    pub(super) node: Node,
    pub(super) topology: Topology,
    pub(super) now: Now,
    pub(super) peaks: Peaks,
    pub(super) reads: u64,
    pub(super) is_silent: bool,
    /// A read fails if it includes one of these offsets.
    pub(super) damaged: std::ops::Range<u64>,
    pub(super) pipe: Pipe<()>,
    /// With their consumers.
    pub(super) deliveries: Vec<(u64, Delivery)>,
    outcome: Option<Option<Outcome>>,
}

pub(super) const fn config() -> Config {
    Config::new(StoreId::Shared(0))
}

/// A store whose only queue has one open, one delayed and three ready entries.
pub(crate) fn busy_store() -> crate::Store {
    let mut it = Single::new(config());
    let queue = it.declare(QueueSettings::default());
    it.fill(queue, 0..4);
    it.send([publish(queue, message(4, None, None), 60_000)]);
    it.send([Command::Attach { queue, consumer: ConsumerId(1), prefetch: 1, priority: 0, exclusive: false }]);
    it.node.store
}

impl Single {
    pub(super) fn new(config: Config) -> Self {
        let (topology, now, peaks, deliveries) = Default::default();
        let mut pipe = Pipe::new(1, 1 << 20);
        pipe.connected();
        Self {
            node: Node::new(config, now),
            topology,
            now,
            peaks,
            reads: 0,
            is_silent: false,
            damaged: 0..0,
            pipe,
            deliveries,
            outcome: None,
        }
    }

    /// A store that has to read almost every entry and message from its log.
    pub(super) fn cold() -> Self {
        Self::new(Config { page_entries: 2, heap_entries: 3, cache_bytes: 0, rest_ms: 500, ..config() })
    }

    pub(super) fn declare(&mut self, settings: QueueSettings) -> QueueId {
        self.topology.declare(0, settings)
    }

    pub(super) fn stats(&self, queue: QueueId) -> QueueStats {
        self.node.store.queue_stats(queue).unwrap_or_default()
    }

    /// Run until nothing is left to do at this time.
    pub(super) fn run(&mut self) {
        loop {
            if !self.is_silent {
                for frame in self.pipe.take_frames(self.now.monotonic_us / 1000) {
                    self.node.store.receive(GATEWAY, frame, self.now, &self.topology);
                }
            }
            let written = self.node.poll(self.now, &self.topology);
            let (stats, peaks) = (self.node.store.stats(), &mut self.peaks);
            peaks.written_bytes = peaks.written_bytes.max(written);
            peaks.memory_bytes = peaks.memory_bytes.max(stats.memory_bytes);
            peaks.cache_bytes = peaks.cache_bytes.max(stats.cache_bytes);
            let out = &mut self.node.out;
            if written + out.events.len() + out.reads.len() + out.remove.len() == 0
                && !self.node.is_due(self.now)
            {
                return;
            }
            self.carry_out();
        }
    }

    pub(super) fn carry_out(&mut self) {
        self.node.commit(usize::MAX);
        self.node.out.remove.drain(..).for_each(|queue| self.topology.remove(queue));
        for read in std::mem::take(&mut self.node.out.reads) {
            self.reads += 1;
            if read.offsets.iter().any(|offset| self.damaged.contains(offset)) {
                self.node.store.read_failed(read.id);
            } else {
                self.node.read(&read, usize::MAX);
            }
        }
        self.node
            .out
            .events
            .drain(..)
            .flat_map(|(_, events)| events)
            .for_each(|event| self.pipe.receive(event));
        for output in self.pipe.take_outputs() {
            match output {
                Output::Answered(_, (), outcome) => self.outcome = Some(outcome),
                Output::Deliver(_, (_, consumer), delivery) => self.deliveries.push((consumer.0, delivery)),
                _ => {}
            }
        }
    }

    /// Let time pass, and run at each deadline.
    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.now.monotonic_us + ms * 1000;
        while self.now.monotonic_us < end {
            let deadline = self.node.store.deadline().unwrap_or(u64::MAX).max(self.now.monotonic_us);
            self.skip((deadline.min(end) - self.now.monotonic_us) / 1000);
            if deadline <= end {
                self.run();
            }
        }
    }

    /// Let time pass without running.
    pub(super) const fn skip(&mut self, ms: u64) {
        self.now.monotonic_us += ms * 1000;
        self.now.wall_us += ms.cast_signed() * 1000;
    }

    pub(super) fn fail_over(&mut self) {
        self.node.check_replay(self.now);
        self.node.fail_over(self.now);
        self.pipe.connected();
        self.run();
    }

    /// Answer the question for the last transfer number as a store that has got none.
    pub(super) fn agree_with(&mut self, other: StoreId) {
        self.node.out.to_stores.clear();
        self.node.store.receive_answer(other, FromStore::Resumed { pipe: PipeId(1) });
        self.node.store.receive_answer(other, FromStore::Answered { through: 0, outcomes: Vec::new() });
        self.run();
    }

    pub(super) fn send(&mut self, commands: impl IntoIterator<Item = Command>) {
        commands.into_iter().for_each(|command| self.pipe.push(0, self.topology.version(), command, None));
        self.run();
    }

    pub(super) fn call(&mut self, command: Command) -> Option<Outcome> {
        self.pipe.push(0, self.topology.version(), command, Some(()));
        self.run();
        self.outcome.take().expect("the command is answered")
    }

    pub(super) fn fill(&mut self, queue: QueueId, numbers: std::ops::Range<u64>) {
        self.send(numbers.map(|number| publish(queue, message(number, None, None), 0)));
    }

    /// Settle all deliveries so far, and return their consumers and numbers.
    pub(super) fn settle_all(&mut self, queue: QueueId, how: Settlement) -> Vec<(u64, u64)> {
        let deliveries = std::mem::take(&mut self.deliveries);
        for (consumer, delivery) in &deliveries {
            self.pipe.drained(ConsumerId(*consumer), delivery.message.as_bytes().len() as u64);
        }
        self.send(deliveries.iter().map(|(_, delivery)| settle(queue, delivery.entry, how)));
        deliveries.iter().map(|(consumer, delivery)| (*consumer, number_of(&delivery.message))).collect()
    }

    pub(super) fn get(&mut self, queue: QueueId) -> Delivery {
        match self.call(Command::Get { queue }) {
            Some(Outcome::Got(delivery, _)) => *delivery,
            other => panic!("expected a message, got {other:?}"),
        }
    }

    /// The numbers of the ready messages.
    pub(super) fn peek(&mut self, queue: QueueId) -> Vec<u64> {
        self.node.store.peek(0, queue, usize::MAX);
        self.run();
        self.node.out.peeked.pop().unwrap().1.iter().map(|it| number_of(&it.delivery.message)).collect()
    }
}
