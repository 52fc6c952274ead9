//! The lanes on which records go from a partition's leader to its followers.
//!
//! A lane is one connection between two brokers, dialled by the follower; one end leads every partition on it. It needs no
//! queue of what is to be sent: the log is the queue, and the leader's end keeps how far each follower has been sent.
//!
//! | a follower's replica is | until |
//! |---|---|
//! | unknown to the lane | it says [`FollowerFrame::Attach`] with where its epochs start |
//! | reconciling | it has cut what the leader does not have, and says how far it is |
//! | sent what the log has, in turn with the others, as far as the follower has room ([`Sender::next_reads`]) | the leader's epoch ends, or the follower's |
//!
//! [`Sender`] and [`Receiver`] decide; reading and writing logs, sockets and the durability rule ([`crate::PartitionReplica`]) are
//! others' work. What stands on the wire is in `frame.rs`.

mod deferral;
mod frame;
mod log_extent;
mod receiver;
mod sender;

pub use crate::link::{decode, encode};
pub use deferral::Deferral;
pub use frame::{Acked, FollowerFrame, Greeting, Handle, LeaderFrame, PartitionKey, Piece, Watermarks};
pub use log_extent::LogExtent;
pub use receiver::{Received, Receiver};
pub use sender::{LaneError, Led, Read, Sender};
