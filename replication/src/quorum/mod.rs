//! The metadata quorum: Raft among the voters, as a pure state machine.
//!
//! [`Quorum`] is one voter (or learner). The broker feeds it ticks, peers' [`Message`]s and proposals, and acts on the
//! [`Effects`] that it returns. The algorithm is the crate `raft`; what stands here decides what may reach it, keeps the
//! entries that it reads, and holds messages back until what they promise is on stable storage.
//!
//! Lives on shard 0 of each voter.

mod entry;
mod error;
mod log;
mod member;
mod message;
mod relays;
mod voter;

#[cfg(test)]
mod message_test;
#[cfg(test)]
mod voter_test;

pub use entry::{Checkpoint, Entry, Payload};
pub use error::QuorumError;
pub use member::{MemberChange, Membership, VoterId};
pub use message::{FRAME_BYTES_MAX, Message};
pub use relays::{RELAY_FAN_OUT, relay_of};
pub use voter::{Ballot, Effects, Floor, Position, Quorum, Recovered, Role, Standing, Write};

/// The largest payload of an entry.
pub const ENTRY_BYTES_MAX: usize = 8 << 20;
/// What the entries behind the last checkpoint may take, beyond which a leader takes no proposals: a checkpoint makes room.
pub const LOG_BYTES_MAX: usize = 64 << 20;
/// Voters and learners together.
pub const MEMBERS_MAX: usize = 16;
