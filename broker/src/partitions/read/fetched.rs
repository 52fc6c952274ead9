//! What the partitions of a fetch answer.

use model::{ErrorCode, NodeId};
use runtime::Effects;
use storage::AbortedTxn;

use crate::partitions::read::Part;
use crate::partitions::read::item::{Item, Trouble};
use crate::partitions::response_records::RecordSource;
use crate::replicas::CurrentLeader;

/// The limits that all partitions of a request share.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) max_bytes: usize,
    pub(crate) min_bytes: usize,
    pub(crate) committed_only: bool,
    /// If not, a partition that needs the disk only says so, and ends the wait.
    pub(crate) reads_disk: bool,
    /// From version 10 on (KIP-110).
    pub(crate) knows_zstd: bool,
    /// A follower may answer, not only the leader.
    pub(crate) from_followers: bool,
    /// The records may come as ranges of files, for sendfile.
    pub(crate) takes_file_ranges: bool,
}

/// What one partition answers.
pub(crate) struct Fetched<E: Effects> {
    pub(crate) slot: usize,
    pub(crate) error: ErrorCode,
    /// Why it was not read: this node did not lead it for the client.
    pub(crate) not_led: Option<ErrorCode>,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start: i64,
    pub(crate) current_leader: Option<CurrentLeader>,
    pub(crate) diverging: Option<(i32, i64)>,
    /// Who has the records nearer to the client.
    pub(crate) preferred_reader: Option<NodeId>,
    /// The client has to hear of it at once.
    pub(crate) urgent: bool,
    /// There was no memory for what there is.
    pub(crate) starved: bool,
    /// Its next records are not in memory.
    pub(crate) is_cold: bool,
    /// Its next records are only in the bucket.
    pub(crate) is_remote: bool,
    /// The partition's count of responses from the bucket before the read.
    pub(crate) loads: u32,
    pub(crate) source: Option<RecordSource>,
    pub(crate) parts: Vec<Part<E>>,
    /// The transactions among the records that the client has to leave out.
    pub(crate) aborted: Vec<AbortedTxn>,
    pub(crate) bytes: usize,
    /// What counts for `min_bytes`: where there is more than could be read at once, all that is asked for.
    pub(crate) counted: usize,
}

impl<E: Effects> Fetched<E> {
    pub(crate) fn failed(slot: usize, error: ErrorCode) -> Self {
        Self {
            slot,
            error,
            not_led: None,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start: -1,
            current_leader: None,
            diverging: None,
            preferred_reader: None,
            urgent: false,
            starved: false,
            is_cold: false,
            is_remote: false,
            loads: 0,
            source: None,
            parts: Vec::new(),
            aborted: Vec::new(),
            bytes: 0,
            counted: 0,
        }
    }

    /// Leave the records for the next request.
    pub(crate) fn leave(&mut self) {
        self.parts.clear();
        self.aborted.clear();
        (self.bytes, self.counted) = (0, 0);
    }

    /// What it takes of the fetch's limit. A batch that was read from the disk in vain counts too, so that few are.
    pub(crate) const fn cost(&self, item: &Item) -> usize {
        if self.is_cold && self.bytes == 0 && self.source.is_some() { item.max_bytes } else { self.bytes }
    }

    pub(crate) fn trouble(&self) -> Option<Trouble> {
        let diverging = self.diverging.map(|(epoch, end)| Trouble::Diverging(epoch, end));
        if self.error == ErrorCode::None { diverging } else { Some(Trouble::Error(self.error)) }
    }
}

/// Whether something could not be read for want of memory.
pub(crate) fn is_starved<E: Effects>(fetched: &[Fetched<E>]) -> bool {
    fetched.iter().any(|answer| answer.starved)
}

/// Whether there is nothing to send yet, but records are on their way from the bucket.
pub(crate) fn awaits_bucket<E: Effects>(fetched: &[Fetched<E>]) -> bool {
    fetched.iter().all(|answer| answer.bytes == 0 && !answer.urgent)
        && fetched.iter().any(|answer| answer.is_remote)
}

/// Whether there is enough to answer with.
pub(crate) fn enough<E: Effects>(fetched: &[Fetched<E>], limits: Limits) -> bool {
    let bytes: usize = fetched.iter().map(|answer| answer.counted).sum();
    bytes >= limits.min_bytes || fetched.iter().any(|answer| answer.urgent)
}

/// Put the answers in the order of the wishes. Every shard has read up to the limit of the whole request; what is
/// too much together stays for the next one.
pub(crate) fn trim<E: Effects>(mut fetched: Vec<Fetched<E>>, max_bytes: usize) -> Vec<Fetched<E>> {
    fetched.sort_by_key(|answer| answer.slot);
    let mut total = 0;
    for answer in &mut fetched {
        if total > 0 && total + answer.bytes > max_bytes {
            answer.leave();
        }
        total += answer.bytes;
    }
    fetched
}
