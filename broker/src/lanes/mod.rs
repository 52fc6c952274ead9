//! Copies records between brokers, over connections that carry the frames of [`replication::lane`].
//!
//! Each shard follows each leading broker over a connection of its own, which it dials ([`follow`]). At the other end the lane
//! lives on one shard ([`lead`]), if possible the one that owns its partitions: it asks the others for news of their partitions, and for
//! their records. Who decides are the pure machines; here is what they need done.

mod connection;
mod disk_space;
mod follower;
mod home;
mod leader;
mod producers;
mod registered;

pub use connection::{Dial, LaneEnd};
pub use follower::follow;
pub(crate) use home::home_shard;
pub use leader::{Replicates, lead};
pub use registered::Registered;
