//! Memory for answers that tell as much of each thing as there is to tell, and as often as it is named, as Kafka's do.

use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;
use crate::transport::request_memory::FREE_BYTES;

/// Wait for memory for so many bytes that a group tells a member, until its client has taken them. For when the group has
/// answered: members wait for each other, and whoever waits for them holds none.
pub(super) async fn charge_told<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    bytes: usize,
) {
    if bytes > FREE_BYTES {
        context.session.keep_for_answer(shard.request_memory.building(bytes).await);
    }
}

/// Wait for the turn of an answer of which nobody knows before how large it gets, such as a list of all there is. Each shard has one at a
/// time, until its client has taken it.
pub(super) async fn charge_unmeasured<E: Effects>(shard: &ShardServices<E>, context: &RequestContext) {
    context.session.keep_for_answer(shard.request_memory.unmeasured().await);
}

/// What such an answer may still take.
pub(super) struct AnswerRoom {
    left_bytes: usize,
}

impl AnswerRoom {
    /// Room for an answer about so many things. One about several is [unmeasured](charge_unmeasured).
    pub(super) async fn new<E: Effects>(
        shard: &ShardServices<E>,
        context: &RequestContext,
        named: usize,
    ) -> Self {
        if named > 1 {
            charge_unmeasured(shard, context).await;
        }
        Self { left_bytes: shard.request_memory.building_bytes_max() }
    }

    /// Whether it may tell more.
    pub(super) const fn is_left(&self) -> bool {
        self.left_bytes > 0
    }

    /// What it may still take.
    pub(super) const fn left_bytes(&self) -> usize {
        self.left_bytes
    }

    /// Note what it has told.
    pub(super) const fn take(&mut self, bytes: usize) {
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
    }
}
