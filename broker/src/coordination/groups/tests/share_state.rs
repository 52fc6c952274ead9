//! What the coordinator of a share group takes from leaders.

use std::sync::Arc;

use model::{LeaderEpoch, Offset, PartitionId};
use replication::lane::PartitionKey;
use replication::link::{ShareState, ShareWrite};

use super::consumer_groups::{topic_id, with_topic};
use super::world::World;
use crate::coordination::groups::{GroupKind, MemberHeartbeat, Request};
use crate::metadata::{MetadataRecord, PartitionImage};

fn with_member() -> World {
    let mut world = with_topic();
    world.ask(Request::Member(Box::new(MemberHeartbeat {
        kind: GroupKind::Share,
        group_id: "g".into(),
        member_id: "m".into(),
        ..Default::default()
    })));
    world
}

/// Yield the start that is stored then.
fn write(
    world: &mut World,
    partition: i32,
    (epoch, holder, sequence): (i32, u64, u64),
    start: i64,
) -> Option<i64> {
    let key = PartitionKey { topic: topic_id(1), partition: PartitionId(partition) };
    let state = ShareState { start: Offset(start), deliveries: "1.".into() };
    let write =
        ShareWrite { group_id: "g".into(), key, leader_epoch: LeaderEpoch(epoch), holder, sequence, state };
    Some(world.ask(Request::ShareState(write)).into_share_state().ok()?.start.0)
}

#[test]
fn late_writes_and_former_leaders_set_nothing_back() {
    let world = &mut with_member();
    for (writer, start, stored) in [
        ((1, 7, 1), 5, None),
        ((1, 7, 0), 10, Some(10)),
        ((1, 7, 2), 30, Some(30)),
        ((1, 7, 1), 20, Some(30)),
        ((2, 8, 0), 99, Some(30)),
        ((1, 7, 3), 40, None),
        ((1, 9, 0), 40, None),
        ((2, 9, 0), 99, Some(30)),
        ((2, 8, 1), 40, None),
    ] {
        assert_eq!(write(world, 0, writer, start), stored, "{writer:?}");
        world.fail_over();
    }
}

#[test]
fn partitions_that_are_added_are_read_from_their_beginning() {
    let world = &mut with_member();
    write(world, 1, (0, 7, 0), 10);
    let added = [3, 4].map(|id| MetadataRecord::Partition {
        topic_id: topic_id(1),
        partition: PartitionId(id),
        image: PartitionImage::sample(),
    });
    let image = &mut world.coordinator.context.config.image;
    *image = Arc::new(image.with(&added));
    assert_eq!([4, 3, 2].map(|partition| write(world, partition, (0, 7, 0), 10)), [0, 0, 10].map(Some));
}
