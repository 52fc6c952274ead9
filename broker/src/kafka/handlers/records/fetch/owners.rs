//! Which shard owns what a fetch asks for, and what is said about the partitions that no shard has.

use std::sync::Arc;
use std::time::Duration;

use model::{LeaderEpoch, NodeId, Offset, TopicId};
use net::protocol::ErrorCode;
use runtime::Effects;

use crate::kafka::access::Access;
use crate::kafka::handlers::records::fetch::session::{FetchWish, Trouble};
use crate::mesh::fan_out::ByShard;
use crate::metadata::MetadataImage;
pub use crate::partitions::read::item::Item;
use crate::shard::services::ShardServices;

/// A client that asks the wrong leader again needs another response to look for the right one. This is the default of `fetch.max.wait.ms`.
const WRONG_LEADER_WAIT_MAX: Duration = Duration::from_millis(500);

/// What one request asks for.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// Every partition once.
    pub wishes: &'a [FetchWish],
    /// Whether topics are named by id.
    pub by_id: bool,
    /// The request goes on in a session: what was told in it is known.
    pub again: bool,
    /// Brokers that are nearer to the client than this one.
    pub near: Option<&'a Arc<[NodeId]>>,
}

/// Who owns the partitions of a request.
#[derive(Debug, Default)]
pub struct Owners {
    /// Partitions, by the shard that owns them.
    pub by_shard: ByShard<Item>,
    /// Places of those that no shard has, and why.
    pub none: Vec<(usize, ErrorCode)>,
}

impl Asked<'_> {
    /// Find the owner of every partition.
    pub fn find_owners<E: Effects>(&self, shard: &ShardServices<E>) -> Owners {
        self.find_permitted(shard, |_| true)
    }

    fn find_permitted<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        may_read: impl Fn(&str) -> bool,
    ) -> Owners {
        let image = shard.image();
        let mut owners = Owners::default();
        for (slot, wish) in self.wishes.iter().enumerate() {
            let topic_id = match self.topic(&image, wish, &may_read) {
                Ok(topic_id) => topic_id,
                Err(code) => {
                    owners.none.push((slot, code));
                    continue;
                }
            };
            let item = Item {
                slot,
                topic_id,
                partition: wish.partition,
                fetch_offset: Offset(wish.fetch_offset),
                max_bytes: usize::try_from(wish.max_bytes).unwrap_or(0),
                current_leader_epoch: LeaderEpoch(wish.current_leader_epoch),
                last_fetched_epoch: LeaderEpoch(wish.last_fetched_epoch),
                told: wish.told,
                near: self.near.cloned(),
            };
            owners.by_shard.push(shard.owner(topic_id, wish.partition), item);
        }
        owners
    }

    /// The topic that has the partition. A session remembers the name of a topic that is gone: whoever has the name now is
    /// another topic.
    fn topic(
        &self,
        image: &MetadataImage,
        wish: &FetchWish,
        may_read: impl Fn(&str) -> bool,
    ) -> Result<TopicId, ErrorCode> {
        let (topic, otherwise) = if self.by_id {
            match image.topic_by_id(wish.topic_id) {
                Some(topic) => (Some(topic), ErrorCode::None),
                None if wish.topic.is_empty() => return Err(ErrorCode::UnknownTopicId),
                None => (image.topic(&wish.topic), ErrorCode::InconsistentTopicId),
            }
        } else {
            (image.topic(&wish.topic), ErrorCode::None)
        };
        if !may_read(topic.map_or(&wish.topic, |topic| &topic.name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        let topic = topic.filter(|topic| topic.has_partition(wish.partition));
        match (topic, otherwise) {
            (None, _) => Err(ErrorCode::UnknownTopicOrPartition),
            (Some(topic), ErrorCode::None) => Ok(topic.id),
            (Some(_), other) => Err(other),
        }
    }

    /// How long the fetch may wait for records.
    pub(super) fn wait_max(&self, max_wait_ms: i32) -> Duration {
        let wanted = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
        if self.has_wrong_leader() { wanted.min(WRONG_LEADER_WAIT_MAX) } else { wanted }
    }

    /// Whether the session's last response has sent the client to another leader or epoch for one of the partitions.
    fn has_wrong_leader(&self) -> bool {
        use ErrorCode::{FencedLeaderEpoch, NotLeaderOrFollower, UnknownLeaderEpoch};
        let mut errors = self.wishes.iter().filter_map(|wish| wish.told);
        errors.any(|it| {
            matches!(it, Trouble::Error(NotLeaderOrFollower | FencedLeaderEpoch | UnknownLeaderEpoch))
        })
    }

    /// Whether the client has to hear at once that nobody has the partition of `slot`, since it does not know. Outside of
    /// a session the broker cannot tell what it knows: such a partition then waits with the others, if there are any, lest
    /// the client asks for it as fast as it can.
    pub fn is_news(&self, slot: usize, code: ErrorCode, is_alone: bool) -> bool {
        if self.again { self.wishes[slot].told != Some(Trouble::Error(code)) } else { is_alone }
    }
}

/// What a fetch asks for, and what its client may read.
pub(super) struct Permitted<'a, E: Effects> {
    pub(super) asked: Asked<'a>,
    pub(super) access: &'a Access<'a, E>,
}

impl<E: Effects> Permitted<'_, E> {
    /// As [`Asked::find_owners`]. The ACLs are checked each time, because a topic may appear while the fetch waits.
    pub(super) fn find_owners(&self, shard: &ShardServices<E>) -> Owners {
        self.asked.find_permitted(shard, |topic| self.access.has_topic(topic))
    }
}
