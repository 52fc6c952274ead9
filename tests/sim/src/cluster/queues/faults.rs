//! Small limits and faults that reach the stores through `broker::Probe`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use model::NodeId;
use queue_engine::{Config, Output};
use queue_types::StoreId;
use runtime::Clock;

use super::links::{LinkFault, Links, Trigger};
use super::plan::pick;
use crate::cluster::stage::Stage;

/// Limits under which a few messages cause pages, timer runs, disk reads and marks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(super) cache_bytes: usize,
    pub(super) rest_ms: u64,
    pub(super) silence_ms: u64,
    pub(super) batch_bytes: usize,
    pub(super) page_entries: usize,
    pub(super) heap_entries: usize,
    pub(super) work_per_poll: usize,
    pub(super) transfers_max: usize,
}

impl Limits {
    pub(super) fn draw(rng: &mut Rng, net_us_max: u64) -> Self {
        // A transfer takes half a second on the slowest network, and a run with a drill can leave over 1,000 dead letters. With four at
        // a time, they outlast the last readers.
        let (fewest_transfers, few_transfers) = if net_us_max >= 100_000 { (8, 16) } else { (1, 4) };
        Self {
            cache_bytes: pick(rng, [0, 8 << 10, 64 << 10, 1 << 20]),
            rest_ms: pick(rng, [300, 1_000, 1_000]),
            silence_ms: pick(rng, [4_000, 10_000]),
            batch_bytes: pick(rng, [200, 2_000, 16 << 10]),
            page_entries: rng.usize(2..16),
            heap_entries: rng.usize(2..16),
            work_per_poll: pick(rng, [8, 64, 2_048]),
            transfers_max: pick(rng, [fewest_transfers, few_transfers, 2_048, 2_048]),
        }
    }

    pub(super) const fn apply(self, config: &mut Config) {
        config.cache_bytes = self.cache_bytes;
        config.rest_ms = self.rest_ms;
        config.silence_ms = self.silence_ms;
        config.batch_bytes = self.batch_bytes;
        config.page_entries = self.page_entries;
        config.heap_entries = self.heap_entries;
        config.work_per_poll = self.work_per_poll;
        config.transfers_max = self.transfers_max;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreFault {
    /// The next such poll of any shared store appends only some of its batches. The store is then loaded again.
    FailAppend(Moment),
    /// The broker's stores have only this much memory for their state.
    LimitMemory { bytes: usize, for_ms: u64 },
    /// The reads of the broker's shared stores wait, even those that memory could serve.
    HoldReads { for_ms: u64 },
    /// The broker gets no topology changes, although it keeps its lease.
    LoseTopology { for_ms: u64 },
    /// Hits the first link, of any broker, that carries the trigger.
    Link(Trigger, LinkFault),
}

/// What a poll has, besides something to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    Any,
    Message,
    SeveralBatches,
    Refusal,
    Transfer,
    /// A transfer to a topic, with a producer id.
    TopicAppend,
}

/// The faults that are in effect.
pub(super) struct Faults {
    rng: Rng,
    appends: Vec<Moment>,
    pub(super) links: Links,
    pub(super) memory_bytes: BTreeMap<NodeId, usize>,
    pub(super) without_reads: BTreeSet<NodeId>,
    pub(super) without_topology: BTreeSet<NodeId>,
}

impl StoreFault {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let for_ms = pick(rng, [500, 3_000]);
        match rng.u8(0..6) {
            0 => Self::LimitMemory { bytes: pick(rng, [0, 4 << 10, 16 << 10]), for_ms },
            1 => Self::LoseTopology { for_ms },
            2 => Self::HoldReads { for_ms },
            _ => Self::FailAppend(pick(
                rng,
                [Moment::Any, Moment::SeveralBatches, Moment::Refusal, Moment::Transfer],
            )),
        }
    }

    /// Start the fault, and end it after its time.
    pub(crate) async fn happen(self, stage: &Stage, node: NodeId) {
        let (clock, stores) = (stage.world.clock(), &stage.stores);
        match self {
            Self::FailAppend(moment) => stores.borrow_mut().faults.appends.push(moment),
            Self::Link(trigger, fault) => stores.borrow_mut().faults.links.armed.push((trigger, fault)),
            Self::LimitMemory { bytes, for_ms } => {
                stores.borrow_mut().faults.memory_bytes.insert(node, bytes);
                clock.sleep(Duration::from_millis(for_ms)).await;
                stores.borrow_mut().faults.memory_bytes.remove(&node);
            }
            Self::HoldReads { for_ms } => {
                stores.borrow_mut().faults.without_reads.insert(node);
                clock.sleep(Duration::from_millis(for_ms)).await;
                stores.borrow_mut().faults.without_reads.remove(&node);
            }
            Self::LoseTopology { for_ms } => {
                stores.borrow_mut().faults.without_topology.insert(node);
                clock.sleep(Duration::from_millis(for_ms)).await;
                stores.borrow_mut().faults.without_topology.remove(&node);
            }
        }
    }
}

impl Faults {
    pub(super) fn new(seed: u64) -> Self {
        let (appends, links, memory_bytes, without_reads, without_topology) = Default::default();
        Self { rng: Rng::with_seed(seed), appends, links, memory_bytes, without_reads, without_topology }
    }

    /// If this poll's append is to fail: how many of its batches come before the failure.
    pub(super) fn failing_append(
        &mut self,
        at: (NodeId, StoreId),
        out: &Output,
        has_refused: bool,
    ) -> Option<usize> {
        if self.links.failing_appends.remove(&at) {
            return Some(0);
        }
        let count = out.batches.len();
        let (index, kept) = self.appends.iter().enumerate().find_map(|(index, moment)| match moment {
            Moment::Any => Some((index, 0..=count)),
            Moment::Message if out.batches.iter().any(|it| it.end - it.base > 1) => Some((index, 0..=0)),
            Moment::SeveralBatches if count > 1 => Some((index, 1..=count - 1)),
            Moment::Refusal if has_refused => Some((index, count..=count)),
            Moment::Transfer if !out.to_stores.is_empty() => Some((index, 0..=0)),
            Moment::TopicAppend if out.to_topics.iter().any(|it| !it.producer.is_empty()) => {
                Some((index, 0..=0))
            }
            _ => None,
        })?;
        self.appends.remove(index);
        Some(self.rng.usize(kept))
    }
}
