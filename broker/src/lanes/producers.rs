//! Sends producer state to a follower whose log starts empty ([`storage::Log::export_producers`]).
//!
//! No frame header changes for this, so brokers of earlier releases interoperate. A follower announces the feature in the body of
//! its greeting, which older leaders ignore. A leader that has seen the announcement puts the state in the body of its
//! [`replication::lane::LeaderFrame::Attached`]. The follower stores the state before it reports any progress, and so before it
//! receives records or joins the ISR.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use model::Offset;
use replication::AttachAt;
use replication::lane::{LogExtent, PartitionKey};
use runtime::Effects;
use runtime::sync::Notify;

use crate::replicas::{News, ReplicaManager};

/// The bit of the first byte of a greeting's body by which a follower accepts producer state.
const ACCEPTS_PRODUCERS: u8 = 1;

/// The body of this broker's greeting.
pub(super) const FEATURES: &[u8] = &[ACCEPTS_PRODUCERS];

/// Whether the follower that sent this greeting body accepts producer state.
pub(super) fn is_accepted(features: &[u8]) -> bool {
    features.first().is_some_and(|bits| bits & ACCEPTS_PRODUCERS != 0)
}

/// The producer state for the follower whose attachment `news` answers; empty if it needs none. Runs on the partition's shard.
pub(super) async fn export<E: Effects>(replicas: &ReplicaManager<E>, news: &News) -> Bytes {
    let News::Attached(attach, Some(led)) = news else { return Bytes::new() };
    let partition = replicas.hosted(attach.key.topic, attach.key.partition);
    match (partition, empty_start(&led.log, &attach.log)) {
        (Some(partition), Some(start)) => partition.log.export_producers(start).await.unwrap_or_default(),
        _ => Bytes::new(),
    }
}

/// The offset at which a follower's log starts, if it will be empty once attached and records existed before that offset.
fn empty_start(leader: &LogExtent, follower: &LogExtent) -> Option<Offset> {
    let start = match leader.attach_at(follower) {
        AttachAt::LogStart(start) => start,
        // The follower may have reset its log and then lost the connection before it stored the state.
        AttachAt::End(end) if end == follower.start => end,
        AttachAt::End(_) => return None,
    };
    (start > Offset::ZERO).then_some(start)
}

/// Producer state that a follower has received on one connection and not stored yet.
///
/// A partition's state goes from `received` to `ready` when its log has been reset, and on to `storing`. The follower reports no
/// progress for a partition that is in any of the three.
#[derive(Default)]
pub(super) struct PendingProducers {
    received: RefCell<BTreeMap<PartitionKey, (Offset, Bytes)>>,
    ready: RefCell<BTreeMap<PartitionKey, (Offset, Bytes)>>,
    storing: RefCell<Option<PartitionKey>>,
    wake: Notify,
}

impl PendingProducers {
    /// Replace what is pending for a partition with the body of a new `Attached` frame.
    pub(super) fn receive(&self, key: PartitionKey, at: AttachAt, state: Bytes) {
        self.forget(key);
        if !state.is_empty() {
            let (AttachAt::End(start) | AttachAt::LogStart(start)) = at;
            self.received.borrow_mut().insert(key, (start, state));
        }
    }

    /// Drop the state of a partition that is detached.
    pub(super) fn forget(&self, key: PartitionKey) {
        self.received.borrow_mut().remove(&key);
        self.ready.borrow_mut().remove(&key);
    }

    /// Note that a partition's log agrees with the leader's. Returns whether its progress must still be withheld.
    pub(super) fn withholds(&self, key: PartitionKey) -> bool {
        if let Some(state) = self.received.borrow_mut().remove(&key) {
            self.ready.borrow_mut().insert(key, state);
            self.wake.notify_all();
        }
        self.ready.borrow().contains_key(&key) || *self.storing.borrow() == Some(key)
    }

    /// Mark the previous state as stored, and wait for the next one.
    pub(super) async fn next(&self) -> (PartitionKey, Offset, Bytes) {
        self.storing.take();
        loop {
            if let Some((key, (start, state))) = self.ready.borrow_mut().pop_first() {
                self.storing.replace(Some(key));
                return (key, start, state);
            }
            self.wake.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use model::{LeaderEpoch, PartitionId, Uuid};

    use super::*;

    fn extent(start: i64, end: i64) -> LogExtent {
        let epochs = if start < end { vec![(LeaderEpoch(0), Offset(start))] } else { Vec::new() };
        LogExtent { start: Offset(start), end: Offset(end), epochs }
    }

    #[test]
    fn only_a_follower_that_starts_empty_above_zero_gets_state() {
        for (leader, follower, start) in [
            (extent(0, 50), extent(0, 0), None),
            (extent(20, 50), extent(0, 0), Some(20)),
            (extent(20, 50), extent(0, 10), Some(20)),
            (extent(20, 50), extent(20, 20), Some(20)),
            (extent(50, 50), extent(0, 0), Some(50)),
            (extent(20, 50), extent(0, 20), None),
            (extent(20, 50), extent(20, 30), None),
        ] {
            assert_eq!(empty_start(&leader, &follower), start.map(Offset), "{leader:?} {follower:?}");
        }
    }

    #[test]
    fn a_follower_of_an_earlier_release_gets_no_state() {
        assert!(!is_accepted(&[]) && !is_accepted(&[2]));
        assert!(is_accepted(FEATURES) && is_accepted(&[3, 9]), "later releases may announce more");
    }

    #[test]
    fn progress_is_withheld_until_the_state_is_stored() {
        let (pending, at) = (PendingProducers::default(), AttachAt::LogStart(Offset(7)));
        let key = PartitionKey { topic: Uuid([1; 16]), partition: PartitionId(0) };
        pending.receive(key, at, Bytes::new());
        assert!(!pending.withholds(key), "the leader sent nothing");
        pending.receive(key, at, Bytes::from_static(b"state"));
        assert_eq!(pending.next().now_or_never(), None, "the log is still being reset");
        assert!(pending.withholds(key));
        assert_eq!(pending.next().now_or_never(), Some((key, Offset(7), Bytes::from_static(b"state"))));
        assert!(pending.withholds(key), "it is being stored");
        assert_eq!(pending.next().now_or_never(), None);
        assert!(!pending.withholds(key));
    }
}
