//! A share session: the partitions in which a member of a share group fetches at this broker. A connection has one at most, and it ends with that.

use std::collections::BTreeSet;
use std::sync::Arc;

use replication::lane::PartitionKey;
use runtime::sync::oneshot;

use crate::coordination::shares::Acquirer;

/// Between two requests.
pub(crate) struct ShareSession {
    pub(crate) id: Acquirer,
    pub(crate) group_id: Arc<str>,
    pub(crate) member_id: String,
    /// Of its last request.
    pub(crate) epoch: i32,
    pub(crate) fetched: BTreeSet<PartitionKey>,
    /// Where it may have records.
    pub(crate) entered: BTreeSet<PartitionKey>,
    /// Gets those when it ends, in whatever way.
    pub(crate) ended: Option<oneshot::Sender<BTreeSet<PartitionKey>>>,
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        if let Some(ended) = self.ended.take() {
            let _stopped = ended.send(std::mem::take(&mut self.entered));
        }
    }
}

impl std::fmt::Debug for ShareSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} in epoch {}", self.member_id, self.group_id, self.epoch)
    }
}
