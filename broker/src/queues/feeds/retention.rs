//! Retention for topics with a target, whose logs have none of their own: see [`TopicConfig::resolve`].

use std::rc::Rc;

use model::Offset;
use runtime::{Clock, Effects, yield_now};
use storage::Log;

use super::TOPICS_PER_TURN;
use crate::config::TopicConfig;
use crate::config::delivery::DeliverTo;
use crate::metadata::TopicImage;
use crate::shard::services::ShardServices;

/// Apply the topic's retention to the records before `needed`. For a tiered topic, `tiers` does that.
pub(super) fn apply<E: Effects>(
    shard: &ShardServices<E>,
    topic: &TopicImage,
    log: Rc<Log<E>>,
    needed: Offset,
) -> impl Future<Output = ()> + use<E> {
    let limits = TopicConfig::as_set(&shard.config(), &topic.configs).to_log_config();
    let is_tiered = topic.generation().is_some();
    async move {
        if !is_tiered && let Err(error) = Box::pin(log.apply_retention_before(needed, &limits)).await {
            tracing::warn!(partition = %log.topic_partition(), %error, "retention failed");
        }
    }
}

/// Followers adopt their leader's log start, but that never deletes the active segment. An idle partition would keep it for ever.
pub(super) async fn run_for_followers<E: Effects>(shard: Rc<ShardServices<E>>) {
    while !shard.stopping() {
        let image = shard.image();
        for (topic, visited) in image.topics().zip(1..) {
            let ids = topic.partition_ids().take_while(|_| DeliverTo::of(&topic.configs).is_some());
            for partition in ids.filter_map(|id| shard.replicas.hosted(topic.id, id)).filter(|it| !it.leads())
            {
                apply(&shard, topic, Rc::clone(&partition.log), partition.log.log_start_offset()).await;
                yield_now().await;
            }
            if visited % TOPICS_PER_TURN == 0 {
                yield_now().await;
            }
        }
        drop(image);
        shard.effects.clock().sleep(shard.config().retention_check_interval()).await;
    }
}
