//! The follower's end of a lane.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use model::{LeaderEpoch, Offset};

use super::deferral::BULK_BYTES;
use super::{Acked, FollowerFrame, Handle, LeaderFrame, LogExtent, PartitionKey, Watermarks};
use crate::mutant::{Mutant, planted};
use crate::{Input, MalformedFrame};

/// A deferred report withholds at most this part of the credit, so that the leader can keep sending.
const WITHHELD_SHARE: u32 = 8;

/// What a frame has for a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Received {
    /// The leader has compared the logs: something for [`crate::PartitionReplica::step`], then its watermarks.
    Attached(Input, Watermarks),
    /// Whole record batches that go on where the log ends. Their room is given back by [`Receiver::stored`].
    Records(Bytes, Watermarks),
    /// The log is committed further.
    Watermarks(Watermarks),
    /// The broker at the other end does not lead in this replica's epoch; it knows this one.
    Refused(LeaderEpoch),
}

/// The follower's end.
///
/// Invariant: batches that were received and have neither been stored nor dropped take at most the room that was offered, and
/// one batch more.
#[derive(Debug)]
pub struct Receiver {
    /// Bytes of batches that the leader may send as far as it has been told; below 0 if the last one was larger.
    offered: i64,
    next_handle: u32,
    attached: BTreeMap<Handle, Attachment>,
    handles: BTreeMap<PartitionKey, Handle>,
    /// Bytes for which there is room again.
    room: u32,
    /// Replicas that have moved since the leader was last told.
    moved: BTreeSet<Handle>,
    /// One of them has more to report than a longer log.
    is_urgent: bool,
    /// Replicas whose last report had records that were not durable. Each will report again after its sync.
    syncing: BTreeSet<Handle>,
    /// The most credit that a deferred report may withhold.
    withheld_max: u32,
}

#[derive(Debug)]
struct Attachment {
    key: PartitionKey,
    epoch: LeaderEpoch,
    /// Whether the leader has said where the logs agree: before that it must not hear how far this one goes.
    is_compared: bool,
    /// The newest of the replica.
    at: Option<(Offset, Option<Offset>)>,
}

impl Receiver {
    /// Offer room for `room` bytes of record batches at a time, as the leader's [`super::Sender::new`] has to know.
    #[must_use]
    pub fn new(room: u32) -> Self {
        Self {
            offered: i64::from(room),
            next_handle: 0,
            attached: BTreeMap::new(),
            handles: BTreeMap::new(),
            room: 0,
            moved: BTreeSet::new(),
            is_urgent: false,
            syncing: BTreeSet::new(),
            withheld_max: room / WITHHELD_SHARE,
        }
    }

    /// Ask to follow a partition in `epoch`. Done anew in every epoch, whoever leads it (KAFKA-7164).
    pub fn attach(&mut self, key: PartitionKey, epoch: LeaderEpoch, log: LogExtent) -> FollowerFrame {
        self.forget(key);
        let handle = Handle(self.next_handle);
        self.next_handle += 1;
        self.attached.insert(handle, Attachment { key, epoch, is_compared: false, at: None });
        self.handles.insert(key, handle);
        FollowerFrame::Attach { handle, key, epoch, log }
    }

    /// Follow a partition no longer; `None` if it was not followed here.
    pub fn detach(&mut self, key: PartitionKey) -> Option<FollowerFrame> {
        self.forget(key).map(|handle| FollowerFrame::Detach { handle })
    }

    /// Sort out a frame; `batches` are behind its header. What is for an attachment that is over is dropped.
    ///
    /// # Errors
    /// [`MalformedFrame`] if the lengths of the batches do not add up, there was no room for them, or the log that they are for
    /// has not been cut yet.
    pub fn receive(
        &mut self,
        frame: LeaderFrame,
        mut batches: Bytes,
    ) -> Result<Vec<(PartitionKey, Received)>, MalformedFrame> {
        let mut received = Vec::new();
        match frame {
            LeaderFrame::Attached { handle, epoch_start, at, watermarks } => {
                received.extend(self.attached.get_mut(&handle).map(|attachment| {
                    attachment.is_compared = true;
                    let input = Input::Attached { epoch: attachment.epoch, epoch_start, at };
                    (attachment.key, Received::Attached(input, watermarks))
                }));
            }
            LeaderFrame::Records(pieces) => {
                for piece in pieces {
                    if self.offered <= 0 {
                        return Err(MalformedFrame(
                            "the leader sent more records than the follower's credit allows",
                        ));
                    }
                    self.offered -= i64::from(piece.bytes);
                    let bytes = usize::try_from(piece.bytes).ok().filter(|bytes| *bytes <= batches.len());
                    let records = batches.split_to(
                        bytes.ok_or(MalformedFrame("the frame has fewer bytes than its header says"))?,
                    );
                    match self.attached.get(&piece.handle) {
                        Some(attachment) if attachment.at.is_none() => {
                            return Err(MalformedFrame(
                                "records arrived before the follower truncated its log",
                            ));
                        }
                        Some(attachment) => {
                            received.push((attachment.key, Received::Records(records, piece.watermarks)));
                            if planted(Mutant::GivesRoomEarly) {
                                self.stored(piece.bytes);
                            }
                        }
                        None if planted(Mutant::KeepsRoom) => {}
                        None => self.stored(piece.bytes),
                    }
                }
            }
            LeaderFrame::Pong => {}
            LeaderFrame::Watermarks(told) => {
                received.extend(told.into_iter().filter_map(|(handle, watermarks)| {
                    Some((self.attached.get(&handle)?.key, Received::Watermarks(watermarks)))
                }));
            }
            LeaderFrame::Refused { handle, epoch } => {
                if let Some(key) = self.attached.get(&handle).map(|attachment| attachment.key) {
                    self.forget(key);
                    received.push((key, Received::Refused(epoch)));
                }
            }
        }
        if batches.is_empty() {
            Ok(received)
        } else {
            Err(MalformedFrame("the frame has bytes that belong to no partition"))
        }
    }

    /// Give back the room of batches that have been copied to their log, or are not wanted.
    pub fn stored(&mut self, bytes: u32) {
        self.room += bytes;
    }

    /// Note how far a replica is that follows, its log cut where that was to be.
    pub fn moved(&mut self, key: PartitionKey, log_end: Offset, durable_end: Option<Offset>) {
        let Some(handle) = self.handles.get(&key) else { return };
        let at = Some((log_end, durable_end));
        if let Some(attachment) = self.attached.get_mut(handle)
            && (attachment.is_compared || planted(Mutant::ReportsUncompared))
            && attachment.at != at
        {
            self.is_urgent |= attachment.at.is_none_or(|(_, before)| before != durable_end);
            attachment.at = at;
            self.moved.insert(*handle);
        }
    }

    /// Whether the next report can wait for the one after a sync that is already pending. It then says only that more records are in
    /// memory, which acknowledges nothing before a majority has synced them. That does not hold for `durability=kafka`.
    #[must_use]
    pub fn can_defer_progress(&self) -> bool {
        !self.is_urgent && !self.syncing.is_empty() && (BULK_BYTES..=self.withheld_max).contains(&self.room)
    }

    /// Tell the leader what is new: once per turn of the shard, for all partitions together.
    pub fn take_progress(&mut self) -> Option<FollowerFrame> {
        let acked: Vec<_> = std::mem::take(&mut self.moved)
            .into_iter()
            .filter_map(|handle| {
                let (log_end, durable_end) = self.attached.get(&handle)?.at?;
                if durable_end < Some(log_end) {
                    self.syncing.insert(handle);
                } else {
                    self.syncing.remove(&handle);
                }
                Some(Acked { handle, log_end, durable_end })
            })
            .collect();
        self.is_urgent = false;
        let room = std::mem::take(&mut self.room);
        self.offered += i64::from(room);
        (room > 0 || !acked.is_empty()).then_some(FollowerFrame::Progress { room, acked })
    }

    fn forget(&mut self, key: PartitionKey) -> Option<Handle> {
        let handle = self.handles.remove(&key)?;
        self.attached.remove(&handle);
        self.moved.remove(&handle);
        self.syncing.remove(&handle);
        Some(handle)
    }
}

#[cfg(test)]
mod tests {
    use model::{PartitionId, Uuid};

    use super::*;
    use crate::AttachAt;
    use crate::lane::Piece;

    #[test]
    fn a_leader_that_sends_too_much_or_too_early_ends_the_lane() {
        let key = PartitionKey { topic: Uuid([1; 16]), partition: PartitionId(0) };
        let log = LogExtent { start: Offset::ZERO, end: Offset::ZERO, epochs: Vec::new() };
        let mut receiver = Receiver::new(10);
        receiver.attach(key, LeaderEpoch(0), log);
        let watermarks = Watermarks { high_watermark: Offset::ZERO, log_start: Offset::ZERO };
        let (handle, epoch_start, at) = (Handle(0), Offset::ZERO, AttachAt::End(Offset::ZERO));
        let attached = LeaderFrame::Attached { handle, epoch_start, at, watermarks };
        receiver.receive(attached, Bytes::new()).unwrap();
        let send = |bytes: u32, receiver: &mut Receiver| {
            let pieces = vec![Piece { handle: Handle(0), bytes, watermarks }];
            let batches = vec![0; usize::try_from(bytes).unwrap()];
            receiver.receive(LeaderFrame::Records(pieces), batches.into()).map(|received| received.len())
        };
        assert!(send(0, &mut receiver).is_err(), "the log may have to be cut first");
        receiver.moved(key, Offset::ZERO, None);
        assert!(receiver.take_progress().is_some());
        assert_eq!(send(6, &mut receiver), Ok(1));
        assert_eq!(send(6, &mut receiver), Ok(1), "the last batch may be larger than the rest of the room");
        assert!(send(1, &mut receiver).is_err());
        receiver.stored(12);
        assert!(send(1, &mut receiver).is_err(), "the leader has not been told");
        assert_eq!(receiver.take_progress(), Some(FollowerFrame::Progress { room: 12, acked: Vec::new() }));
        assert_eq!(send(1, &mut receiver), Ok(1));
    }
}
