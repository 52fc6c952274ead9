//! Copies records. Each shard fetches for the mirrored partitions that it leads, and their followers replicate as usual.

mod cursor;
mod fetch;
mod lane;
mod mirrored;
mod router;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use model::{LeaderEpoch, PartitionId, TopicId};
use runtime::{Clock, Effects};

use self::mirrored::Mirrored;
pub(super) use self::mirrored::Progress;
use super::Task;
use crate::metadata::MetadataImage;
use crate::metadata::mirrors::{Link, Mirror};
use crate::shard::services::ShardServices;

type Partitions<E> = RefCell<BTreeMap<(TopicId, PartitionId), Rc<Mirrored<E>>>>;

/// One link on one shard.
struct Copier<E: Effects> {
    link: Link,
    wanted: Vec<Wanted>,
    partitions: Rc<Partitions<E>>,
    router: Option<Task>,
}

/// A mirror with the partitions that this shard is to lead.
struct Wanted {
    topic: TopicId,
    mirror: Mirror,
    tombstone_ms: Option<i64>,
    partitions: Vec<PartitionId>,
}

/// All links on one shard.
pub(super) struct Copiers<E: Effects> {
    /// The image that `links` follow.
    image: Weak<MetadataImage>,
    links: BTreeMap<u64, Copier<E>>,
}

impl<E: Effects> Copiers<E> {
    pub(super) fn new() -> Self {
        Self { image: Weak::new(), links: BTreeMap::new() }
    }

    /// Follow the metadata, the leaderships, and the sources' log starts.
    pub(super) fn reconcile(&mut self, shard: &Rc<ShardServices<E>>) {
        let image = shard.image();
        let is_new = !std::mem::replace(&mut self.image, Arc::downgrade(&image)).ptr_eq(&self.image);
        if is_new {
            let mut before = std::mem::take(&mut self.links);
            for link in image.links() {
                let kept =
                    before.remove(&link.id).map(|it| (it.partitions, it.router.filter(|_| it.link == link)));
                let (partitions, router) = kept.unwrap_or_default();
                self.links.insert(
                    link.id,
                    Copier { wanted: wanted(shard, &image, &link), link, partitions, router },
                );
            }
        }
        self.links.values_mut().for_each(|copier| copier.reconcile(shard, is_new));
    }

    /// The reports of a link's partitions on this shard.
    pub(super) fn progress(&mut self, shard: &Rc<ShardServices<E>>, link: &str) -> Vec<Progress> {
        self.reconcile(shard);
        let now_ms = shard.effects.clock().unix_ms();
        let Some(copier) = self.links.values().find(|it| it.link.name == link) else { return Vec::new() };
        let partitions = copier.partitions.borrow();
        partitions
            .values()
            .filter(|it| it.partition.known_high_watermark().is_some())
            .map(|it| it.progress(now_ms))
            .collect()
    }
}

fn wanted<E: Effects>(shard: &ShardServices<E>, image: &MetadataImage, link: &Link) -> Vec<Wanted> {
    let mirrors = image.topics().filter_map(|topic| {
        let led = topic
            .partition_ids()
            .zip(&topic.partitions)
            .filter(|(_, it)| it.leader == shard.identity.node_id);
        let partitions: Vec<_> =
            led.map(|(id, _)| id).filter(|id| shard.owner(topic.id, *id) == shard.index).collect();
        let mirror = partitions.first().and_then(|_| topic.mirror()).filter(|it| it.link == link.name)?;
        let is_compacted = shard.replicas.topic_config(topic).cleanup_compact;
        let tombstone_ms =
            topic.configs.get("delete.retention.ms").and_then(|it| it.parse().ok()).filter(|_| is_compacted);
        Some(Wanted { topic: topic.id, mirror, tombstone_ms, partitions })
    });
    mirrors.collect()
}

impl<E: Effects> Copier<E> {
    fn reconcile(&mut self, shard: &Rc<ShardServices<E>>, has_new_image: bool) {
        let mut partitions = self.partitions.borrow_mut();
        partitions.retain(|_, it| it.is_current());
        for Wanted { topic, mirror, tombstone_ms, partitions: ids } in &self.wanted {
            for id in ids {
                if let Some(known) = partitions.get(&(*topic, *id)) {
                    if has_new_image {
                        known.update(mirror, *tombstone_ms);
                    }
                    known.follow_log_start();
                } else if let Ok(partition) = shard.replicas.led(*topic, *id, LeaderEpoch::NONE) {
                    let new = Mirrored::new(partition, mirror);
                    new.update(mirror, *tombstone_ms);
                    partitions.extend(new.is_current().then_some(((*topic, *id), new)));
                }
            }
        }
        if partitions.is_empty() || self.link.is_paused {
            self.router = None;
        } else if self.router.is_none() {
            let routing = router::run(Rc::clone(shard), self.link.clone(), Rc::clone(&self.partitions));
            self.router = Some(Task::spawn(&shard.effects, Box::pin(routing)));
        }
    }
}
