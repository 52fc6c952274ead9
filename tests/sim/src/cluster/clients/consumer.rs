//! A consumer without a group: it tails a topic, or jumps about in it.

use super::Client;
use super::reader::{FetchStyle, Reader};

/// What a consumer does.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerPlan {
    pub(crate) topic: &'static str,
    pub(crate) partitions: Vec<i32>,
    pub(crate) style: FetchStyle,
    pub(crate) with_sessions: bool,
    /// Jumps back every now and then.
    pub(crate) seeks: bool,
    /// The longest time between two fetches.
    pub(crate) pause_ms: u64,
}

/// A consumer at work.
pub(crate) struct Consumer {
    client: Client,
    plan: ConsumerPlan,
    reader: Reader,
}

impl Consumer {
    pub(crate) fn new(client: Client, plan: ConsumerPlan) -> Self {
        let mut reader = Reader::new(plan.topic, plan.style.clone(), plan.with_sessions);
        reader.positions.extend(plan.partitions.iter().map(|partition| (*partition, Default::default())));
        Self { client, plan, reader }
    }

    /// Read until faults are over, then up to an end of all its partitions.
    pub(crate) async fn run(mut self) {
        let (mut moved_at, mut late_fetches) = (self.client.now(), 0);
        loop {
            let last = self.client.stage.is_healed();
            let fetched = self.reader.fetch(&mut self.client).await;
            if !last || fetched.is_some_and(|bytes| bytes > 0) {
                moved_at = self.client.now();
            }
            if self.client.now() - moved_at > IDLE_NS_MAX {
                let what = format!("{} comes no further in {}", self.client.name, self.plan.topic);
                return self.client.stage.oracle.broke("progress", what);
            }
            let topic = self.client.topic(self.plan.topic).await;
            let at_end = |partition: &i32| {
                let is_there = topic.as_ref().is_some_and(|topic| topic.has(*partition));
                !is_there || self.reader.positions[partition].is_at_end()
            };
            if last && topic.is_some() && self.plan.partitions.iter().all(at_end) {
                return;
            }
            if fetched.is_none() {
                self.client.pause(200).await;
            } else if self.plan.seeks && !last && self.client.rng.u8(..) < 30 {
                let chosen = self.plan.partitions[self.client.rng.usize(0..self.plan.partitions.len())];
                let position = self.reader.positions.get_mut(&chosen).expect("it reads them all");
                position.offset =
                    self.client.rng.i64(position.log_start.min(position.offset)..=position.offset);
            }
            // However much there is, it comes to its end.
            let hurries = last && fetched.is_some_and(|bytes| bytes > 0);
            late_fetches += u32::from(hurries);
            if late_fetches == SMALL_FETCHES_MAX {
                self.reader.style.max_bytes = self.reader.style.max_bytes.max(1 << 20);
            }
            self.client.pause(if hurries { 0 } else { self.plan.pause_ms }).await;
        }
    }
}

/// How long a consumer may get nothing before its end, once faults are over.
const IDLE_NS_MAX: u64 = 120_000_000_000;
/// After the faults, a consumer raises its limit once this many fetches have brought records. On the slowest network, one batch for each
/// round trip would not reach the end in time. Empty fetches do not count, so a broker that starves small fetches is still caught.
const SMALL_FETCHES_MAX: u32 = 200;
