//! How the table reaches every broker: the state machines of the leader and of its followers, and their messages.
//!
//! Only the leader reads the log. It sends each broker a snapshot and then the committed records. Exclusive queues and their
//! bindings are never logged, so a new leader first collects them from the brokers that own them.

mod follower;
mod leader;
mod messages;
mod recovery;

pub use follower::Follower;
pub use leader::{Leader, Next, Proposal};
pub use messages::{Member, Push, Reply, Request, Term};
pub use recovery::{Cursor, Report, recover};
