//! Draws the clients, limits and faults of a run with queues.

use fastrand::Rng;

use super::consumer::Consumer;
use super::layout::{ARCHIVE, QUEUES, ROUTES};
use super::publisher::Publisher;
use super::{AMQP_PORT, Limits, Role, SEGMENT_BYTES, StoreFault, scenes};
use crate::cluster::faults::Trouble;
use crate::cluster::plan::{Item, Plan, Workload};
use crate::cluster::several::Aim;

/// One run in this many has a heavy load.
const HEAVY_EVERY: u8 = 40;

/// Three light runs in four have only the faults of this much time.
const SHORT_RUN_MS: u64 = 2_000;

/// What the clients of a run draw from. The cost of a run grows with its commits.
pub(super) struct Load {
    pauses_ms: [u64; 3],
    bursts: [usize; 3],
    pub(super) run_bytes_max: usize,
}

impl Load {
    const HEAVY: Self = Self { pauses_ms: [20, 100, 400], bursts: [1, 10, 100], run_bytes_max: 12 << 20 };
    pub(super) const LIGHT: Self =
        Self { pauses_ms: [1_000, 3_000, 8_000], bursts: [1, 5, 20], run_bytes_max: 256 << 10 };

    fn role(&self, number: usize, rng: &mut Rng) -> Role {
        let pause_ms = pick(rng, self.pauses_ms);
        match number % 5 {
            0 | 3 => Role::Publisher(Publisher {
                route: rng.bool().then(|| rng.usize(0..ROUTES.len())),
                burst: pick(rng, self.bursts),
                bytes_max: pick(rng, [16, 2_000, 200_000]),
                run_bytes_max: self.run_bytes_max,
                transactional: rng.u8(0..5) == 0,
                pause_ms,
            }),
            2 if rng.bool() => Role::Binder { pause_ms },
            _ => Role::Consumer(Consumer {
                queue: rng.choice(QUEUES).filter(|it| *it != ARCHIVE).unwrap_or(QUEUES[0]),
                prefetch: pick(rng, [None, Some(1), Some(20), Some(0)]),
                pause_ms,
            }),
        }
    }
}

pub(super) fn pick<T: Copy, const N: usize>(rng: &mut Rng, choices: [T; N]) -> T {
    choices[rng.usize(0..N)]
}

impl Plan {
    /// The same faults and those of stores, with AMQP clients in place of the Kafka clients.
    #[must_use]
    pub fn with_queues(mut self) -> Self {
        let rng = &mut Rng::with_seed(self.seed.rotate_left(8) ^ 0x616d_7170);
        self.workload = Workload::Queues;
        // Damage to the end of a log may lose confirmed messages, which the ledger has no exception for.
        self.items.retain(|_, it| {
            !matches!(it, Item::Admin { .. } | Item::Trouble { what: Trouble::Rot { .. }, .. })
        });
        let is_heavy = rng.u8(0..HEAVY_EVERY) == 0;
        let load = if is_heavy { Load::HEAVY } else { Load::LIGHT };
        for (number, item) in &mut self.items {
            match item {
                Item::Trouble { what, .. } => adapt(what, is_heavy),
                Item::Ending { .. } => {}
                _ => *item = Item::Amqp(load.role(*number, rng)),
            }
        }
        self.draw_stores(rng, is_heavy);
        if !is_heavy {
            scenes::add_one(&mut self, rng);
        }
        self
    }

    /// Draw the settings, limits and faults of the stores.
    pub(super) fn draw_stores(&mut self, rng: &mut Rng, is_heavy: bool) {
        self.set("millrace.amqp.listen", format!("0.0.0.0:{AMQP_PORT}"));
        self.set("millrace.queue.stores", rng.u8(1..5));
        self.set("millrace.queue.segment.bytes", SEGMENT_BYTES);
        self.set("millrace.queue.checkpoint.bytes", pick(rng, [1 << 10, 1 << 16, 1 << 24]));
        if !is_heavy && rng.u8(0..4) > 0 {
            self.shorten();
        }
        if self.items.values().any(|it| matches!(it, Item::Trouble { .. })) {
            for _ in 0..rng.u8(0..4) {
                let (at_ms, aim) = (rng.u64(0..self.trouble_ms), Aim::One(rng.usize(0..self.brokers)));
                self.add(Item::Trouble { at_ms, aim, what: Trouble::Store(StoreFault::draw(rng)) });
            }
        }
        if !is_heavy {
            self.store_limits = (rng.u8(0..4) > 0).then(|| Limits::draw(rng, self.net_us_max));
        }
    }

    /// Keep the last faults, and leave frequent retention checks and metadata snapshots to the other runs.
    pub(super) fn shorten(&mut self) {
        let skipped_ms = self.trouble_ms.saturating_sub(SHORT_RUN_MS);
        self.trouble_ms -= skipped_ms;
        self.items.retain(|_, item| match item {
            Item::Trouble { at_ms, .. } => {
                at_ms.checked_sub(skipped_ms).map(|earlier| *at_ms = earlier).is_some()
            }
            _ => true,
        });
        self.settings
            .retain(|key, _| !key.starts_with("metadata.log.") && key != "log.retention.check.interval.ms");
        self.is_short = true;
    }

    pub(super) fn set(&mut self, key: &str, value: impl ToString) {
        self.settings.insert(key.to_owned(), value.to_string());
    }

    pub(super) fn add(&mut self, item: Item) {
        let number = self.items.keys().next_back().map_or(0, |last| last + 1);
        self.items.insert(number, item);
    }
}

/// Make a disk fault hit files that this workload writes, within the operations that it causes.
pub(super) fn adapt(trouble: &mut Trouble, is_heavy: bool) {
    if let Trouble::PowerCutAt { path, .. }
    | Trouble::DiskError { path, .. }
    | Trouble::BitFlips { path, .. }
    | Trouble::SlowDisk { path, .. } = trouble
        && *path == "__consumer_offsets"
    {
        *path = "__topology";
    }
    if let Trouble::PowerCutAt { nth: count, .. } | Trouble::DiskError { skip: count, .. } = trouble
        && !is_heavy
    {
        *count = count.div_ceil(4);
    }
}
