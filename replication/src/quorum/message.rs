//! What voters say to each other, and its form on the wire.
//!
//! | bytes | field |
//! |---|---|
//! | 1 | kind: the place in `KINDS` |
//! | 1 | flags: 1 refuses, 2 stands for election because the leader asked for it |
//! | 8 × 2 | from, to |
//! | 8 × 6 | term, log term, index, commit index, its term, hint of a refusal |
//! | rest | an append's entries, each {kind: 1 (0 records, 1 members, 2 the start of a term), term: 8, length: 4, bytes}; a checkpoint's {index: 8, term: 8, members} |
//!
//! Numbers are big-endian. What has no place in `KINDS` cannot be said: proposals are made at the leader, not forwarded.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{self, EntryType, MessageType};

use super::entry::Payload;
use super::{Checkpoint, ENTRY_BYTES_MAX, Membership, VoterId};
use crate::MalformedFrame;

/// The largest frame: an entry of the largest size, with room for what stands around it.
pub const FRAME_BYTES_MAX: usize = ENTRY_BYTES_MAX + (64 << 10);

const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];
/// Kinds of entries.
const RECORDS: u8 = 0;
const MEMBERS: u8 = 1;
const TERM_START: u8 = 2;
const REFUSES: u8 = 1;
const TRANSFER: u8 = 2;
const TRANSFER_CONTEXT: &[u8] = raft::CAMPAIGN_TRANSFER;
/// Numbers stay below, so that none overflows when it is counted on from.
const NUMBER_MAX: u64 = 1 << 62;

/// Terms are leader epochs in the log, which have 32 bits in Kafka.
const TERM_MAX: u64 = i32::MAX as u64;

/// A message from one voter to another.
#[derive(Debug, Clone, PartialEq)]
pub struct Message(eraftpb::Message);

impl Message {
    /// A message that raft wants sent; `None` for what voters do not say to each other.
    pub(super) fn of_raft(message: eraftpb::Message) -> Option<Self> {
        KINDS.contains(&message.msg_type).then_some(Self(message))
    }

    pub(super) fn into_raft(self) -> eraftpb::Message {
        self.0
    }

    /// Who says it.
    ///
    /// # Panics
    /// Never: both ends are checked when a message is made.
    #[must_use]
    pub fn from(&self) -> VoterId {
        VoterId::from_raw(self.0.from).expect("checked")
    }

    /// Who shall hear it.
    ///
    /// # Panics
    /// Never, as [`Message::from`].
    #[must_use]
    pub fn to(&self) -> VoterId {
        VoterId::from_raw(self.0.to).expect("checked")
    }

    /// Whether it is a follower's reply to its leader.
    #[must_use]
    pub fn is_follower_reply(&self) -> bool {
        matches!(self.0.msg_type, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse)
    }

    /// The checkpoint that the receiver has to have whole before it steps this message. The sender says by
    /// [`super::Quorum::checkpoint_sent`] how that went.
    #[must_use]
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        self.0.snapshot.as_ref().map(Checkpoint::of_raft)
    }

    /// The frame, without a length before it.
    ///
    /// # Panics
    /// Never: what raft sends has a kind and lengths that fit.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let message = &self.0;
        let mut out = BytesMut::new();
        let kind = KINDS.iter().position(|kind| *kind == message.msg_type).expect("checked");
        out.put_u8(u8::try_from(kind).expect("ten kinds"));
        let refuses = if message.reject { REFUSES } else { 0 };
        let transfer = if message.context == TRANSFER_CONTEXT { TRANSFER } else { 0 };
        out.put_u8(refuses | transfer);
        let numbers = [message.term, message.log_term, message.index, message.commit, message.commit_term];
        [message.from, message.to].into_iter().chain(numbers).for_each(|number| out.put_u64(number));
        out.put_u64(message.reject_hint);
        for entry in &message.entries {
            let (kind, bytes) = match entry.entry_type {
                EntryType::EntryNormal if entry.data.is_empty() => (TERM_START, &entry.context),
                EntryType::EntryNormal => (RECORDS, &entry.data),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => (MEMBERS, &entry.context),
            };
            out.put_u8(kind);
            out.put_u64(entry.term);
            out.put_u32(u32::try_from(bytes.len()).expect("ENTRY_BYTES_MAX fits"));
            out.put_slice(bytes);
        }
        if let Some(checkpoint) = self.checkpoint() {
            out.put_u64(checkpoint.index);
            out.put_u64(checkpoint.term);
            checkpoint.members.encode(&mut out);
        }
        out.freeze()
    }

    /// Read a frame. Entries stay views of it.
    ///
    /// # Errors
    /// [`MalformedFrame`] for anything that no voter sends.
    pub fn decode(mut frame: Bytes) -> Result<Self, MalformedFrame> {
        if frame.len() > FRAME_BYTES_MAX {
            return Err(MalformedFrame("too long"));
        }
        let frame = &mut frame;
        let msg_type = *KINDS.get(usize::from(byte(frame)?)).ok_or(MalformedFrame("unknown kind"))?;
        let mut message = eraftpb::Message { msg_type, ..eraftpb::Message::default() };
        let flags = byte(frame)?;
        message.reject = flags & REFUSES != 0;
        if flags & TRANSFER != 0 {
            message.context = Bytes::from_static(TRANSFER_CONTEXT);
        }
        message.from = voter(frame)?;
        message.to = voter(frame)?;
        message.term = positive(frame)?;
        if message.term > TERM_MAX {
            return Err(MalformedFrame("term out of range"));
        }
        message.log_term = number(frame)?;
        message.index = number(frame)?;
        message.commit = number(frame)?;
        message.commit_term = number(frame)?;
        message.reject_hint = number(frame)?;
        match message.msg_type {
            MessageType::MsgAppend => decode_entries(frame, &mut message)?,
            MessageType::MsgSnapshot => {
                let checkpoint = decode_checkpoint(frame, message.term)?;
                message.set_snapshot(checkpoint.to_raft());
            }
            _ => {}
        }
        if !frame.is_empty() || flags > REFUSES | TRANSFER {
            return Err(MalformedFrame("trailing bytes or unknown flags"));
        }
        Ok(Self(message))
    }
}

/// Raft believes that entries follow each other, and takes a log term of 0 for "before any log".
fn decode_entries(frame: &mut Bytes, message: &mut eraftpb::Message) -> Result<(), MalformedFrame> {
    if message.index == 0 || message.log_term == 0 {
        return Err(MalformedFrame("entries without a previous index and term"));
    }
    let (mut index, mut term, mut entries) = (message.index, message.log_term, Vec::new());
    while !frame.is_empty() {
        let kind = byte(frame)?;
        let entry_term = number(frame)?;
        let length = frame.try_get_u32().ok().and_then(|length| usize::try_from(length).ok());
        let length = length.filter(|length| *length <= frame.len()).ok_or(MalformedFrame("cut off"))?;
        let bytes = frame.split_to(length);
        index += 1;
        let mut entry = eraftpb::Entry { index, term: entry_term, ..eraftpb::Entry::default() };
        match kind {
            RECORDS if !bytes.is_empty() => entry.data = bytes,
            MEMBERS => (entry.entry_type, entry.context) = (EntryType::EntryConfChange, bytes),
            TERM_START => entry.context = bytes,
            _ => return Err(MalformedFrame("unknown kind of entry")),
        }
        Payload::of_raft(&entry)?;
        if entry_term < term || entry_term > message.term {
            return Err(MalformedFrame("terms out of order"));
        }
        term = entry_term;
        entries.push(entry);
    }
    message.set_entries(entries.into());
    Ok(())
}

fn decode_checkpoint(frame: &mut Bytes, term_max: u64) -> Result<Checkpoint, MalformedFrame> {
    let (index, term) = (positive(frame)?, positive(frame)?);
    let members = Membership::decode(frame)?;
    if term > term_max {
        return Err(MalformedFrame("the checkpoint's term is later than the message's"));
    }
    Ok(Checkpoint { index, term, members })
}

fn byte(frame: &mut Bytes) -> Result<u8, MalformedFrame> {
    frame.try_get_u8().map_err(|_| MalformedFrame("cut off"))
}

fn number(frame: &mut Bytes) -> Result<u64, MalformedFrame> {
    let number = frame.try_get_u64().map_err(|_| MalformedFrame("cut off"))?;
    if number < NUMBER_MAX { Ok(number) } else { Err(MalformedFrame("number out of range")) }
}

fn positive(frame: &mut Bytes) -> Result<u64, MalformedFrame> {
    match number(frame)? {
        0 => Err(MalformedFrame("a required field is 0")),
        number => Ok(number),
    }
}

fn voter(frame: &mut Bytes) -> Result<u64, MalformedFrame> {
    match frame.try_get_u64() {
        Ok(id) if id != 0 => Ok(id),
        _ => Err(MalformedFrame("missing voter id")),
    }
}
