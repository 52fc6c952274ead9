//! Copies records between brokers, over connections that carry the frames of [`replication::lane`].
//!
//! Each shard follows each leading broker over a connection of its own, which it dials ([`follow`]). At the other end the lane
//! lives on the shard that has accepted the connection ([`lead`]): it asks the others for news of their partitions, and for
//! their records. Who decides are the pure machines; here is what they need done.

mod connection;
mod follower;
mod leader;
mod producers;
mod registered;

pub use connection::{Dial, LaneEnd};
pub use follower::follow;
pub use leader::{Replicates, lead};
pub use registered::Registered;
