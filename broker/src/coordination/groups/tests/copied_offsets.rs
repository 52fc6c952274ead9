//! Offsets that a link copies.

use model::Uuid;

use super::consumer_groups::topic_id;
use super::world::{EPOCH_MS, World};
use crate::coordination::groups::copied_offsets::{COPIED_EPOCH, CopiedOffset, CopiedOffsets};
use crate::coordination::groups::offset_store::CommittedOffset;
use crate::coordination::groups::records::offset_commit;
use crate::coordination::groups::{GroupConfig, Response};

/// A slow pass can arrive after the last one of a promotion, with the end that the mirror had when that pass began.
#[test]
fn only_the_source_can_lower_a_copied_offset() {
    let stored = CommittedOffset {
        offset: 21,
        leader_epoch: COPIED_EPOCH,
        metadata: String::new(),
        commit_timestamp_ms: EPOCH_MS,
        expire_timestamp_ms: None,
        topic_id: Uuid::ZERO,
    };
    let mut world = World::loaded(GroupConfig::default(), vec![offset_commit("g", "t1", 0, &stored)], 0);
    world.create_topic(1);
    for (offset, is_capped, expected) in [(16, true, 21), (25, true, 25), (16, false, 16)] {
        world.advance(10);
        let offsets = vec![CopiedOffset { partition: 0, offset, metadata: String::new(), is_capped }];
        let copied = CopiedOffsets {
            group: "g".into(),
            is_share_group: false,
            read_ms: world.now().wall_ms,
            topics: vec![(topic_id(1).0, offsets)],
        };
        let token = world.call(|groups, token| _ = groups.copy_offsets(token, &copied));
        assert_eq!(world.reply(token), Response::Heartbeat(None));
        assert_eq!(world.offsets(), [("t1".to_owned(), 0, expected)]);
    }
}
