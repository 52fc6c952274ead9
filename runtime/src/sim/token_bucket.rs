//! A disk whose operations and bytes are refilled continuously, like a cloud volume under ext4. Operations pass in order of arrival.

use std::collections::BTreeSet;

use super::op::{InodeId, Op};

/// The buckets hold what is refilled in this time.
const BURST_NS: u64 = 20_000_000;

/// A larger request counts as several operations.
const REQUEST_BYTES: u64 = 256 << 10;

/// The operations with which the file system makes new blocks durable.
const METADATA_OPERATIONS: u64 = 4;

#[derive(Debug)]
pub(super) struct TokenBucket {
    /// Operations and bytes.
    per_second: [u64; 2],
    /// When each bucket is full again.
    full_at_ns: [u64; 2],
    /// The files whose blocks were written with zeros.
    zeroed: BTreeSet<InodeId>,
    /// Operations that arrive at the same moment share a commit of the file system.
    last_commit_ns: u64,
}

impl TokenBucket {
    pub(super) fn new(operations: u64, bytes: u64) -> Self {
        Self {
            per_second: [operations.max(1), bytes.max(1)],
            full_at_ns: [0; 2],
            zeroed: BTreeSet::new(),
            last_commit_ns: 0,
        }
    }

    /// Charge an operation, and return how long it waits.
    pub(super) fn charge(&mut self, op: &Op, now_ns: u64) -> u64 {
        let (bytes, commits) = match op {
            Op::Write { inode, content, .. } => (content.len() as u64, !self.zeroed.contains(inode)),
            Op::Prewrite { inode, only_reserves: true, .. } => {
                self.zeroed.remove(inode);
                (0, true)
            }
            Op::Prewrite { inode, from, to, .. } => {
                self.zeroed.insert(*inode);
                (to - from, true)
            }
            Op::Read { length, .. } | Op::ReadRange { length, .. } => (*length as u64, false),
            Op::Sync { .. } | Op::SyncDir | Op::Truncate { .. } | Op::Rename { .. } => (0, true),
            _ => return 0,
        };
        let commits = commits && std::mem::replace(&mut self.last_commit_ns, now_ns) != now_ns;
        let costs = [bytes.div_ceil(REQUEST_BYTES) + u64::from(commits) * METADATA_OPERATIONS, bytes];
        for ((full_at_ns, cost), per_second) in self.full_at_ns.iter_mut().zip(costs).zip(self.per_second) {
            *full_at_ns = now_ns.max(*full_at_ns) + cost * 1_000_000_000 / per_second;
        }
        self.full_at_ns[0].max(self.full_at_ns[1]).saturating_sub(now_ns + BURST_NS)
    }
}
