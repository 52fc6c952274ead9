//! The leader's end of a lane: who is sent what next.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use model::{BrokerEpoch, LeaderEpoch, NodeId, Offset};

use super::deferral::BULK_BYTES;
use super::{Acked, Handle, LeaderFrame, LogExtent, PartitionKey, Piece, Watermarks};
use crate::mutant::{Mutant, planted};
use crate::{AttachAt, Input};

/// A partition that this broker leads, as its lanes have to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Led {
    /// The epoch in which it leads.
    pub epoch: LeaderEpoch,
    /// Where that starts.
    pub epoch_start: Offset,
    /// What its log has.
    pub log: LogExtent,
    /// How far that is committed.
    pub watermarks: Watermarks,
}

/// A wish for record batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Read {
    /// For whom.
    pub handle: Handle,
    /// From which log.
    pub key: PartitionKey,
    /// In which epoch it has to be led.
    pub epoch: LeaderEpoch,
    /// From which offset on.
    pub from: Offset,
    /// How many bytes; one batch more where the first is larger.
    pub bytes_max: u32,
}

/// What no follower says. The lane is of no more use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LaneError {
    /// A handle is used twice.
    #[error("handle {} names two partitions", .0.0)]
    HandleTwice(Handle),
    /// More room is given back than was taken.
    #[error("a follower returned more credit than it offered")]
    TooMuchRoom,
    /// A log has records that were not sent, or has not been cut to where the logs agree.
    #[error("a follower reports log end offset {log_end}, but the leader expects {sent}")]
    BeyondSent {
        /// Where it ends.
        log_end: Offset,
        /// Where it may end.
        sent: Offset,
    },
}

/// The leader's end.
///
/// Invariants:
/// - nothing is sent to a follower before it has cut its log to where the logs agree, and then each batch once, in order;
/// - batches under way take at most the room that the follower has offered, and one batch more; so reads that are under way share the room;
/// - a partition that has something to send, and is not being read, waits in `due` exactly once.
#[derive(Debug)]
pub struct Sender {
    follower: NodeId,
    broker_epoch: BrokerEpoch,
    room_max: u32,
    /// Below 0 when the last batch was larger than the rest of the room.
    room: i64,
    followed: BTreeMap<Handle, Followed>,
    handles: BTreeMap<PartitionKey, Handle>,
    /// What was detached stays in it until its turn: thousands may be at once.
    due: VecDeque<Handle>,
    /// Reads that are under way.
    reading: usize,
    /// Whose watermarks have moved since they were last told.
    untold: BTreeSet<Handle>,
    /// The size of the last piece that was read.
    last_piece_bytes: u32,
}

#[derive(Debug)]
struct Followed {
    key: PartitionKey,
    epoch: LeaderEpoch,
    /// One past the last record that was sent.
    sent: Offset,
    /// The end of the leader's log.
    log_end: Offset,
    watermarks: Watermarks,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Cuts its log to `sent`.
    Reconciling,
    /// Has been sent everything.
    Idle,
    /// Waits for its turn.
    Due,
    /// The log is being read for it.
    Reading,
}

impl Sender {
    /// Serve `follower`, which has room for `room` bytes of record batches at a time.
    #[must_use]
    pub fn new(follower: NodeId, broker_epoch: BrokerEpoch, room: u32) -> Self {
        Self {
            follower,
            broker_epoch,
            room_max: room,
            room: i64::from(room),
            followed: BTreeMap::new(),
            handles: BTreeMap::new(),
            due: VecDeque::new(),
            reading: 0,
            untold: BTreeSet::new(),
            last_piece_bytes: 0,
        }
    }

    /// Answer a [`super::FollowerFrame::Attach`]; `led` is `None` where this broker does not lead. What the partition was
    /// called before is over.
    ///
    /// # Errors
    /// [`LaneError::HandleTwice`].
    pub fn attach(
        &mut self,
        handle: Handle,
        key: PartitionKey,
        epoch: LeaderEpoch,
        log: &LogExtent,
        led: Option<&Led>,
    ) -> Result<LeaderFrame, LaneError> {
        if self.followed.contains_key(&handle) {
            return Err(LaneError::HandleTwice(handle));
        }
        if let Some(former) = self.handles.get(&key) {
            self.detach(*former);
        }
        let Some(led) = led.filter(|led| led.epoch == epoch) else {
            let epoch = led.map_or(LeaderEpoch::NONE, |led| led.epoch);
            return Ok(LeaderFrame::Refused { handle, epoch });
        };
        let at = led.log.attach_at(log);
        let (AttachAt::End(sent) | AttachAt::LogStart(sent)) = at;
        let state = if planted(Mutant::SendsBeforeCut) { State::Idle } else { State::Reconciling };
        let (log_end, watermarks) = (led.log.end, led.watermarks);
        self.followed.insert(handle, Followed { key, epoch, sent, log_end, watermarks, state });
        self.handles.insert(key, handle);
        self.wake(handle);
        Ok(LeaderFrame::Attached { handle, epoch_start: led.epoch_start, at, watermarks })
    }

    /// Forget a follower's replica; yield of which partition, if it was known. What is being read for it is not sent.
    pub fn detach(&mut self, handle: Handle) -> Option<PartitionKey> {
        let followed = self.followed.remove(&handle)?;
        self.handles.remove(&followed.key);
        self.untold.remove(&handle);
        Some(followed.key)
    }

    /// Stop leading a partition in the epoch that its follower knows.
    pub fn resign(&mut self, key: PartitionKey, epoch: LeaderEpoch) -> Option<LeaderFrame> {
        let handle = *self.handles.get(&key)?;
        self.detach(handle);
        Some(LeaderFrame::Refused { handle, epoch })
    }

    /// Take up how far replicas are; yield what the durability rule has to know of each partition.
    ///
    /// # Errors
    /// [`LaneError::TooMuchRoom`], [`LaneError::BeyondSent`].
    pub fn progress(&mut self, room: u32, acked: &[Acked]) -> Result<Vec<(PartitionKey, Input)>, LaneError> {
        self.room += i64::from(room);
        if self.room > i64::from(self.room_max) {
            return Err(LaneError::TooMuchRoom);
        }
        let mut inputs = Vec::with_capacity(acked.len());
        for &Acked { handle, log_end, durable_end } in acked {
            // What was detached here in the meantime.
            let Some(followed) = self.followed.get_mut(&handle) else { continue };
            let (sent, is_reconciling) = (followed.sent, followed.state == State::Reconciling);
            if log_end > sent || (is_reconciling && log_end < sent) {
                return Err(LaneError::BeyondSent { log_end, sent });
            }
            let (node, broker_epoch, epoch) = (self.follower, self.broker_epoch, followed.epoch);
            let input = Input::FollowerProgress { node, broker_epoch, epoch, log_end, durable_end };
            inputs.push((followed.key, input));
            if is_reconciling {
                followed.state = State::Idle;
                // It believed none while its log could have what the leader has not.
                self.untold.insert(handle);
                self.wake(handle);
            }
        }
        Ok(inputs)
    }

    /// Note that the log of a partition has grown.
    pub fn appended(&mut self, key: PartitionKey, log_end: Offset) {
        if let Some((handle, followed)) = self.follower_of(key) {
            followed.log_end = log_end;
            self.wake(handle);
        }
    }

    /// Note that a log is committed further, or begins later.
    pub fn committed(&mut self, key: PartitionKey, watermarks: Watermarks) {
        if let Some((handle, followed)) = self.follower_of(key)
            && followed.watermarks != watermarks
        {
            followed.watermarks = watermarks;
            if followed.state != State::Reconciling {
                self.untold.insert(handle);
            }
        }
    }

    /// Choose whose records to read next, `count_max` at most, if more than a quarter of the credit is left. [`Read::bytes_max`] is for all of them together.
    /// Each ends with [`Sender::read`], [`Sender::postpone`] or [`Sender::refuse`]; there are no others before that.
    pub fn next_reads(&mut self, count_max: usize) -> Vec<Read> {
        let mut reads = Vec::new();
        // The last of the credit would make a small write on the follower. The rest comes back as soon as the follower has appended.
        let is_worthwhile = |room: &u32| *room > self.room_max / 4;
        let Some(bytes_max) =
            u32::try_from(self.room).ok().filter(|room| is_worthwhile(room) && self.reading == 0)
        else {
            return reads;
        };
        while reads.len() < count_max
            && let Some(handle) = self.due.pop_front()
        {
            let Some(followed) = self.followed.get_mut(&handle) else { continue };
            followed.state = State::Reading;
            reads.push(Read {
                handle,
                key: followed.key,
                epoch: followed.epoch,
                from: followed.sent,
                bytes_max,
            });
        }
        self.reading = reads.len();
        reads
    }

    /// Give back a read for which no room was left: it is the first next time.
    pub fn postpone(&mut self, read: Read) {
        self.reading -= 1;
        if let Some(followed) = self.followed.get_mut(&read.handle) {
            followed.state = State::Due;
            self.due.push_front(read.handle);
        }
    }

    /// Take note of whole batches that were read, so many bytes up to `end`; yield how to send them unless nobody wants them any
    /// more.
    ///
    /// # Panics
    /// If there are 4 GiB.
    pub fn read(&mut self, read: Read, bytes: usize, end: Offset) -> Option<Piece> {
        self.reading -= 1;
        let followed = self.followed.get_mut(&read.handle)?;
        followed.state = State::Idle;
        let bytes = u32::try_from(bytes).expect("no more than was asked for, or one batch");
        followed.sent = end;
        self.room -= i64::from(bytes);
        self.last_piece_bytes = bytes;
        self.untold.remove(&read.handle);
        let piece = Piece { handle: read.handle, bytes, watermarks: followed.watermarks };
        self.wake(read.handle);
        Some(piece)
    }

    /// Give up a read that finds nothing: its follower has to attach anew, unless it has done so. This broker knows of `epoch`.
    pub fn refuse(&mut self, read: Read, epoch: LeaderEpoch) -> Option<LeaderFrame> {
        self.reading -= 1;
        self.detach(read.handle)?;
        Some(LeaderFrame::Refused { handle: read.handle, epoch })
    }

    /// Whether there are new watermarks that can wait for the next records, unless consumers read from the follower.
    #[must_use]
    pub fn can_defer_watermarks(&self) -> bool {
        !self.untold.is_empty() && self.last_piece_bytes >= BULK_BYTES
    }

    /// Tell the follower of logs that are committed further, if anything has not been told beside records.
    pub fn take_watermarks(&mut self) -> Option<LeaderFrame> {
        let untold = std::mem::take(&mut self.untold);
        let told: Vec<_> = untold.iter().map(|handle| (*handle, self.followed[handle].watermarks)).collect();
        (!told.is_empty()).then_some(LeaderFrame::Watermarks(told))
    }

    fn follower_of(&mut self, key: PartitionKey) -> Option<(Handle, &mut Followed)> {
        let handle = *self.handles.get(&key)?;
        Some((handle, self.followed.get_mut(&handle)?))
    }

    fn wake(&mut self, handle: Handle) {
        let Some(followed) = self.followed.get_mut(&handle) else { return };
        if followed.state == State::Idle && followed.sent < followed.log_end {
            followed.state = State::Due;
            self.due.push_back(handle);
        }
    }

    /// Check the invariants.
    ///
    /// # Panics
    /// If one does not hold.
    pub fn check_invariants(&self) {
        for (handle, followed) in &self.followed {
            let due = self.due.iter().filter(|due| *due == handle).count();
            assert_eq!(due, usize::from(followed.state == State::Due), "{handle:?} in {self:?}");
            let is_forgotten = followed.state == State::Idle && followed.sent < followed.log_end;
            assert!(!is_forgotten, "{handle:?} has something to send: {self:?}");
            assert_eq!(self.handles.get(&followed.key), Some(handle), "{self:?}");
        }
        assert!(self.handles.len() == self.followed.len(), "{self:?}");
    }
}

#[cfg(test)]
mod tests {
    use model::{PartitionId, Uuid};

    use super::*;

    const KEY: PartitionKey = PartitionKey { topic: Uuid([1; 16]), partition: PartitionId(0) };
    const EPOCH: LeaderEpoch = LeaderEpoch(4);

    fn watermarks(high_watermark: i64) -> Watermarks {
        Watermarks { high_watermark: Offset(high_watermark), log_start: Offset::ZERO }
    }

    fn log(end: i64) -> LogExtent {
        LogExtent { start: Offset::ZERO, end: Offset(end), epochs: vec![(EPOCH, Offset::ZERO)] }
    }

    /// A lane with room for 10 bytes, whose follower has all 5 records of a log but the last, and has not been heard since.
    fn attached() -> Sender {
        let mut sender = Sender::new(NodeId(2), BrokerEpoch(0), 10);
        let (epoch_start, watermarks) = (Offset::ZERO, watermarks(4));
        let led = Led { epoch: EPOCH, epoch_start, log: log(5), watermarks };
        let answer = sender.attach(Handle(0), KEY, EPOCH, &log(4), Some(&led)).unwrap();
        let at = AttachAt::End(Offset(4));
        assert_eq!(answer, LeaderFrame::Attached { handle: Handle(0), epoch_start, at, watermarks });
        sender
    }

    fn acked(log_end: i64) -> Acked {
        Acked { handle: Handle(0), log_end: Offset(log_end), durable_end: None }
    }

    #[test]
    fn a_follower_that_cuts_its_log_is_told_afterwards_what_is_committed() {
        let mut sender = attached();
        sender.committed(KEY, watermarks(5));
        assert_eq!((sender.next_reads(1).pop(), sender.take_watermarks()), (None, None));
        sender.progress(0, &[acked(4)]).unwrap();
        let told = LeaderFrame::Watermarks(vec![(Handle(0), watermarks(5))]);
        assert_eq!(sender.take_watermarks(), Some(told));
    }

    #[test]
    fn a_batch_larger_than_the_room_goes_alone() {
        let mut sender = attached();
        sender.progress(0, &[acked(4)]).unwrap();
        let read = sender.next_reads(1).pop().unwrap();
        assert_eq!((read.from, read.bytes_max), (Offset(4), 10));
        let piece = sender.read(read, 25, Offset(5)).unwrap();
        sender.appended(KEY, Offset(6));
        assert_eq!(sender.next_reads(1).pop(), None, "25 bytes are under way");
        sender.progress(piece.bytes, &[acked(5)]).unwrap();
        assert_eq!(sender.next_reads(1).pop().unwrap().from, Offset(5));
    }

    #[test]
    fn the_last_quarter_of_the_credit_waits_for_more() {
        let mut sender = attached();
        sender.progress(0, &[acked(4)]).unwrap();
        let read = sender.next_reads(1).pop().unwrap();
        sender.read(read, 8, Offset(5)).unwrap();
        sender.appended(KEY, Offset(6));
        assert_eq!(sender.next_reads(1).pop(), None);
        sender.progress(8, &[acked(5)]).unwrap();
        assert_eq!(sender.next_reads(1).pop().unwrap().bytes_max, 10);
    }

    #[test]
    fn two_partitions_do_not_take_the_same_room() {
        let mut sender = attached();
        let other = PartitionKey { partition: PartitionId(1), ..KEY };
        let led = Led { epoch: EPOCH, epoch_start: Offset::ZERO, log: log(5), watermarks: watermarks(4) };
        sender.attach(Handle(1), other, EPOCH, &log(4), Some(&led)).unwrap();
        sender.progress(0, &[acked(4), Acked { handle: Handle(1), ..acked(4) }]).unwrap();
        let read = sender.next_reads(1).pop().unwrap();
        assert_eq!(sender.next_reads(1).pop(), None, "the first may take all of it");
        sender.detach(read.handle);
        assert_eq!(sender.read(read, 10, Offset(5)), None);
        assert_eq!(sender.next_reads(1).pop().unwrap().key, other);
    }

    #[test]
    fn a_follower_that_claims_what_it_was_not_sent_ends_the_lane() {
        let beyond = |log_end| LaneError::BeyondSent { log_end: Offset(log_end), sent: Offset(4) };
        assert_eq!(attached().progress(0, &[acked(5)]), Err(beyond(5)));
        assert_eq!(attached().progress(0, &[acked(3)]), Err(beyond(3)), "not cut to where the logs agree");
        assert_eq!(attached().progress(1, &[]), Err(LaneError::TooMuchRoom));
        let twice = attached().attach(Handle(0), KEY, EPOCH, &log(4), None);
        assert_eq!(twice, Err(LaneError::HandleTwice(Handle(0))));
    }
}
