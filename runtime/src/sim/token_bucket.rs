//! A disk whose operations and bytes are refilled continuously, like a cloud volume under ext4. Operations pass in order of arrival.

use std::collections::BTreeMap;

use super::op::{InodeId, Op};
use crate::WriteMode;

/// The buckets hold what is refilled in this time.
const BURST_NS: u64 = 20_000_000;

/// A larger request counts as several operations.
const REQUEST_BYTES: u64 = 256 << 10;

/// The operations of a commit of the file system. Each file in it takes one more.
const COMMIT_OPERATIONS: u64 = 3;

#[derive(Debug)]
pub(super) struct TokenBucket {
    /// Operations and bytes.
    per_second: [u64; 2],
    /// When each bucket is full again.
    full_at_ns: [u64; 2],
    /// How far the blocks of each file have been written.
    written_to: BTreeMap<InodeId, u64>,
    /// Operations that arrive at the same moment share a commit of the file system.
    last_commit_ns: u64,
}

impl TokenBucket {
    pub(super) fn new(operations: u64, bytes: u64) -> Self {
        Self {
            per_second: [operations.max(1), bytes.max(1)],
            full_at_ns: [0; 2],
            written_to: BTreeMap::new(),
            last_commit_ns: 0,
        }
    }

    /// Note a write that ends at `end`. Returns whether it reaches new blocks.
    fn extend(&mut self, inode: InodeId, end: u64) -> bool {
        let written_to = self.written_to.entry(inode).or_default();
        std::mem::replace(written_to, end.max(*written_to)) < end
    }

    /// Charge an operation, and return how long it waits.
    pub(super) fn charge(&mut self, op: &Op, now_ns: u64) -> u64 {
        let (bytes, commits) = match op {
            Op::Write { inode, content, offset, mode } => {
                let bytes = content.len() as u64;
                (bytes, self.extend(*inode, offset + bytes) && *mode == WriteMode::Durable)
            }
            Op::Prewrite { only_reserves: true, .. } => return 0,
            Op::Prewrite { inode, from, to, .. } => {
                self.extend(*inode, *to);
                (to - from, true)
            }
            Op::Truncate { inode, length } => {
                self.written_to.insert(*inode, *length);
                (0, true)
            }
            Op::Read { length, .. } | Op::ReadRange { length, .. } => (*length as u64, false),
            Op::Sync { .. } | Op::SyncDir | Op::Rename { .. } => (0, true),
            _ => return 0,
        };
        let is_first = commits && std::mem::replace(&mut self.last_commit_ns, now_ns) != now_ns;
        let costs = [
            bytes.div_ceil(REQUEST_BYTES) + u64::from(commits) + u64::from(is_first) * COMMIT_OPERATIONS,
            bytes,
        ];
        for ((full_at_ns, cost), per_second) in self.full_at_ns.iter_mut().zip(costs).zip(self.per_second) {
            *full_at_ns = now_ns.max(*full_at_ns) + cost * 1_000_000_000 / per_second;
        }
        self.full_at_ns[0].max(self.full_at_ns[1]).saturating_sub(now_ns + BURST_NS)
    }
}
