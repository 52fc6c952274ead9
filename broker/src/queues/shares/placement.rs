//! Decides whether a share-partition that has a window, or no state yet, moves to a store. It never moves back.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};

use crate::config::delivery::has_queue_headers;
use crate::config::{BrokerConfig, TopicConfig};
use crate::metadata::{GROUP_TOPIC, MetadataImage, QUEUE_TOPIC, TOPOLOGY_TOPIC};
use crate::partitions::features::ensure_bridges;
use crate::queues::sharer::Sharer;
use crate::queues::store;
use crate::shard::services::ShardServices;

/// How long a group that could use a window waits for the stores to be created.
const CREATION_WAIT: Duration = Duration::from_secs(3);
const CREATION_RETRY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Store,
    Window,
    /// The stores are being created.
    Soon,
    /// It needs a store, and their creation is slow or has failed.
    Unavailable,
}

/// This shard's last attempt to create the stores.
#[derive(Debug, Clone, Copy, Default)]
enum Creation {
    #[default]
    None,
    Running(Monotonic),
    Ended(Monotonic),
}

/// Choose the place, and start creating the stores if they are wanted. `is_new` means that the share-partition has no window.
pub(crate) fn place<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    sharer: &Sharer,
    key: PartitionKey,
    is_new: bool,
) -> Placement {
    let (image, config, now) = (shard.image(), shard.config(), shard.effects.clock().now());
    let has_headers = image.topic_by_id(key.topic).is_some_and(|topic| has_queue_headers(&topic.configs));
    let is_needed = has_headers || sharer.needs_store;
    let creation = shard.extension(Cell::<Creation>::default);
    // A cluster cannot be downgraded after its level is raised, so an upgrade alone must not raise it.
    let may_raise = is_new || image.brokers().nth(1).is_none() || !matches!(creation.get(), Creation::None);
    let is_wanted = || {
        (image.has_bridges() || (may_raise && !image.is_level_held(&config)))
            && config.share_stores_enable()
            && !is_less_available(&image, &config)
    };
    if !image.supports_bridges() || !(is_needed || is_wanted()) {
        return Placement::Window;
    }
    if image.has_bridges() && [QUEUE_TOPIC, TOPOLOGY_TOPIC].iter().all(|it| image.queue_topic(it).is_some()) {
        return Placement::Store;
    }
    let fallback = |waits| if waits { Placement::Unavailable } else { Placement::Window };
    match creation.get() {
        Creation::Running(since) if now < since + CREATION_WAIT => Placement::Soon,
        Creation::Running(_) => fallback(is_needed),
        // A window would deliver delayed records early.
        Creation::Ended(at) if now < at + CREATION_RETRY => fallback(has_headers),
        Creation::None | Creation::Ended(_) => {
            creation.set(Creation::Running(now));
            shard.effects.spawn(create(Rc::clone(shard), creation));
            Placement::Soon
        }
    }
}

async fn create<E: Effects>(shard: Rc<ShardServices<E>>, creation: Rc<Cell<Creation>>) {
    let created = async {
        store::ensure_for_share_groups(&shard).await?;
        ensure_bridges(&shard).await
    };
    if let Err(error) = created.await
        && !shard.stopping()
    {
        tracing::warn!(error = %error.message, "cannot create the queue stores, which share groups need for dead letters, backoff and record headers; retrying");
    }
    creation.set(Creation::Ended(shard.effects.clock().now()));
}

/// Whether the loss of one broker stops the stores but not the coordinators. That is so on two brokers that serve AMQP or MQTT.
fn is_less_available(image: &MetadataImage, config: &BrokerConfig) -> bool {
    let needs_all_replicas = |name| {
        image.topic(name).is_some_and(|topic| {
            let needed = TopicConfig::resolve(config, &topic.configs).min_insync_replicas as usize;
            topic.partitions.first().is_some_and(|it| (2..=needed).contains(&it.replicas.len()))
        })
    };
    needs_all_replicas(QUEUE_TOPIC) && !needs_all_replicas(GROUP_TOPIC)
}
