//! A store with a log that commits, loses its tail, and is swept.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::RecordBatch;
use queue_types::{Catalog, WallClock};

use crate::{Batch, Config, Live, Loader, Now, Output, Read, Store, anchors};

pub(super) struct Node {
    pub(super) config: Config,
    pub(super) store: Store,
    /// The batches, by their end offset.
    pub(super) log: BTreeMap<u64, Batch>,
    pub(super) committed: u64,
    pub(super) out: Output,
    /// The steps that the next leader has seen.
    pub(super) clock: WallClock,
}

impl Node {
    pub(super) fn new(config: Config, now: Now) -> Self {
        let store = Store::new(config.clone(), 0, now);
        Self {
            config,
            store,
            log: BTreeMap::new(),
            committed: 0,
            out: Output::default(),
            clock: WallClock::default(),
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.log.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn log_bytes(&self) -> usize {
        self.log.values().map(|batch| batch.bytes.len()).sum()
    }

    pub(super) fn is_due(&self, now: Now) -> bool {
        self.store.deadline().is_some_and(|at| at <= now.monotonic_us)
    }

    /// Returns the bytes that it wrote.
    pub(super) fn poll(&mut self, now: Now, topology: &dyn Catalog) -> usize {
        self.store.poll(now, topology, &mut self.out);
        let mut bytes = 0;
        for batch in std::mem::take(&mut self.out.batches) {
            assert_eq!(batch.base, self.end());
            bytes += batch.bytes.len();
            self.log.insert(batch.end, batch);
        }
        if let Some(live) = self.out.live.take() {
            self.sweep(&live);
        }
        bytes
    }

    /// Commit up to this many batches. Returns whether there were any.
    pub(super) fn commit(&mut self, batches: usize) -> bool {
        let Some((&end, _)) = self.log.range(self.committed + 1..).take(batches).last() else { return false };
        self.committed = end;
        self.store.committed(end);
        true
    }

    pub(super) fn batch_at(&self, offset: u64) -> &Batch {
        self.log.range(offset + 1..).next().unwrap().1
    }

    /// Serve up to `limit` offsets of a read.
    pub(super) fn read(&mut self, read: &Read, limit: usize) {
        assert!(read.offsets.iter().all(|&offset| offset < self.committed));
        let mut batches: Vec<_> =
            read.offsets.iter().take(limit).map(|&at| self.batch_at(at).bytes.clone()).collect();
        batches.dedup_by_key(|batch| batch.as_ptr());
        self.store.read_done(read.id, &batches).expect("each referenced offset is readable");
    }

    fn sweep(&mut self, live: &Live) {
        self.log.retain(|_, batch| live.count_in(batch.base..batch.end) > 0);
        for (_, batch) in self.log.range_mut(..=live.below()) {
            batch.bytes = only_live(batch, live);
        }
    }

    fn load(&self, now: Now) -> Store {
        let Some(last) = self.log.values().next_back() else {
            return Store::new(self.config.clone(), 0, now);
        };
        let anchors = anchors(&last.bytes).unwrap();
        if let Some(at) = anchors.live {
            assert!(Live::decode(&self.batch_at(at).bytes).unwrap().below() <= anchors.replay_from);
        }
        let mut loader = Loader::new(self.config.clone());
        for (_, batch) in self.log.range(anchors.replay_from + 1..) {
            loader.replay(&batch.bytes).unwrap();
        }
        let now = loader.without_steps(now, &self.clock.at(now.wall_us / 1000));
        loader.finish(now).unwrap()
    }

    /// Call it after a poll.
    pub(super) fn check_replay(&self, now: Now) {
        let successor = self.load(now);
        self.store.check_invariants().unwrap();
        successor.check_invariants().unwrap();
        assert!(successor.logged_state() == self.store.logged_state(), "replay differs from the leader");
    }

    /// Replace the leader by one whose log ends earlier. The log must not have been swept.
    pub(super) fn go_back(&mut self, end: u64, now: Now) {
        self.committed = end;
        self.fail_over(now);
    }

    /// Replace the leader by one that has only the committed batches.
    pub(super) fn fail_over(&mut self, now: Now) {
        self.log.split_off(&(self.committed + 1));
        self.out = Output::default();
        self.store = self.load(now);
    }
}

fn only_live(batch: &Batch, live: &Live) -> Bytes {
    let parsed = RecordBatch::parse(&batch.bytes).unwrap();
    let (mut bytes, mut count) = (batch.bytes[..RecordBatch::HEADER_SIZE].to_vec(), 0_i32);
    for record in model::raw_records(parsed.records(), parsed.record_count()).map(Result::unwrap) {
        if live.contains(batch.base + u64::try_from(record.offset_delta).unwrap()) {
            bytes.extend_from_slice(record.bytes);
            count += 1;
        }
    }
    let length = i32::try_from(bytes.len() - RecordBatch::LOG_OVERHEAD).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    bytes.into()
}
