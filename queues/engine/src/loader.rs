//! Rebuilds a store from its log.

use queue_types::WallTime;

use crate::log::Log;
use crate::log::format::{self, Header};
use crate::state::queue::Queue;
use crate::state::{Common, Effect, Queues};
use crate::{BadRecord, Config, Now, Store};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Start,
    /// Inside the first checkpoint. Effects on a queue are skipped until its snapshot, which includes them.
    Restoring,
    Complete,
}

/// Replays the batches from [`crate::Anchors::replay_from`] to the end of the log.
#[derive(Debug)]
pub struct Loader {
    config: Config,
    phase: Phase,
    queues: Queues,
    common: Common,
    /// The header and the end offset of the last batch.
    last: Option<(Header, u64)>,
    bytes: u64,
}

impl Loader {
    /// A loader that has seen no batch.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            config,
            phase: Phase::Start,
            queues: Queues::new(),
            common: Common::default(),
            last: None,
            bytes: 0,
        }
    }

    /// Apply the next whole batches.
    ///
    /// # Errors
    /// If a batch is missing or invalid. The loader must then be dropped.
    pub fn replay(&mut self, batches: &[u8]) -> Result<(), BadRecord> {
        for batch in format::batches(batches) {
            let batch = batch?;
            let offsets = format::offsets(&batch);
            if self.last.is_some_and(|(_, end)| end != offsets.start) {
                return Err(BadRecord("gap between batches"));
            }
            let (header, mut effects) = format::control(&batch)?;
            while !effects.is_empty() {
                let effect;
                (effect, effects) = format::take(effects)?;
                if self.phase == Phase::Start {
                    self.start(&effect, header.anchors.replay_from == offsets.start)?;
                }
                self.apply(effect).ok_or(BadRecord("an effect does not fit the state"))?;
            }
            self.last = Some((header, offsets.end));
            self.bytes += batch.size() as u64;
        }
        Ok(())
    }

    fn start(&mut self, first: &Effect<'_>, is_anchor: bool) -> Result<(), BadRecord> {
        self.phase = match first {
            Effect::Begin(common) => {
                self.common = format::decode(common)?;
                Phase::Restoring
            }
            _ if is_anchor => Phase::Complete,
            _ => return Err(BadRecord("replay does not start at a checkpoint")),
        };
        Ok(())
    }

    fn apply(&mut self, effect: Effect<'_>) -> Option<()> {
        let is_restoring = self.phase == Phase::Restoring;
        match effect {
            Effect::Queue(id, change) => match self.queues.get_mut(&id) {
                Some(queue) => drop(queue.apply(&change)?),
                None => is_restoring.then_some(())?,
            },
            Effect::Pipes(change) => self.common.pipes.apply(&change)?,
            Effect::Timers(change) => self.common.timers.apply(&change)?,
            Effect::Transfers(change) => drop(self.common.transfers.apply(&change)?),
            Effect::Create(id) => drop(self.queues.insert(id, Box::default())),
            Effect::Drop(id) => drop(self.queues.remove(&id)),
            Effect::Snapshot(id, queue) if is_restoring => {
                drop(self.queues.insert(id, Queue::restore(&queue).ok()?))
            }
            Effect::Mqtt(change) => self.common.mqtt.apply(change.into_owned()),
            Effect::End => self.phase = Phase::Complete,
            // A checkpoint may renumber the transfers.
            Effect::Begin(common) if !is_restoring => {
                self.common.transfers = format::decode::<Common>(&common).ok()?.transfers
            }
            Effect::Begin(_) | Effect::Snapshot(..) | Effect::Clock => {}
        }
        Some(())
    }

    /// The time to [`finish`](Self::finish) at. It is on the clock of the last batch, so that a step since then does not count as downtime.
    #[must_use]
    pub fn without_steps(&self, now: Now, wall: &WallTime) -> Now {
        let logged = self.last.map_or(wall.unix_ms, |(header, _)| header.stamp.wall_ms);
        let ahead_ms = wall.for_timestamp(logged).saturating_sub(wall.unix_ms);
        Now { wall_us: now.wall_us.saturating_add(ahead_ms.saturating_mul(1000)), ..now }
    }

    /// The store, ready to lead. All replayed batches must be committed.
    ///
    /// # Errors
    /// If the log ended inside the checkpoint.
    pub fn finish(self, now: Now) -> Result<Store, BadRecord> {
        let last = self.last.filter(|_| self.phase == Phase::Complete);
        let (header, end) = last.ok_or(BadRecord("incomplete checkpoint"))?;
        let mut log = Log::new(header, end, self.config.cache_bytes);
        log.since_checkpoint = self.bytes;
        Ok(Store::lead(self.config, log, self.queues, self.common, now))
    }
}
