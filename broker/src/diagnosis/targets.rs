//! Finds streams, bridges and schedules that name a topic or an exchange that does not exist.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ::topology::RoutingTable;
use queue_types::TableVersion;
use runtime::{Effects, yield_now};

use crate::config::delivery::DeliverTo;
use crate::health::{Kind, Subject};
use crate::metadata::{MetadataImage, TopicImage};
use crate::queues::topology;
use crate::shard::services::ShardServices;

/// Topics and queues that are visited between two yields.
const VISITED_AT_ONCE: usize = 1_000;

const KINDS: [Kind; 2] = [Kind::StreamTopicMissing, Kind::TargetMissing];

/// The causes for each of [`KINDS`].
type Missing = [BTreeMap<Subject, String>; 2];

/// What the last review has found.
#[derive(Default)]
pub(crate) struct MissingTargets {
    image: Weak<MetadataImage>,
    table: Option<TableVersion>,
    /// The topics in that image that deliver their records elsewhere.
    sources: Vec<Arc<TopicImage>>,
    missing: Missing,
    /// The list of problems has all of `missing`.
    is_reported: bool,
}

impl MissingTargets {
    /// Report what is missing in this review and in the one before. A stream and its topic are not created or deleted in one step.
    pub(crate) async fn review<E: Effects>(&mut self, shard: &ShardServices<E>) {
        let (image, view) = (shard.image(), topology::view(shard));
        // An old table may lack an exchange that exists.
        let table = view.is_current(shard).then(|| view.newest());
        let version = table.as_ref().map(|it| it.version());
        let is_new_image = !self.image.ptr_eq(&Arc::downgrade(&image));
        if !is_new_image && self.table == version && self.is_reported {
            return;
        }
        if is_new_image {
            self.sources.clear();
            for (visited, topic) in (1..).zip(image.topics()) {
                self.sources.extend(DeliverTo::of(&topic.configs).map(|_| Arc::clone(topic)));
                pace(visited).await;
            }
        }
        let missing = match &table {
            Some(table) => self.find(&image, table).await,
            None => Missing::default(),
        };
        self.is_reported = true;
        for ((kind, now), before) in KINDS.into_iter().zip(&missing).zip(&self.missing) {
            let mut lasting = now.clone();
            lasting.retain(|subject, _| before.contains_key(subject));
            self.is_reported &= lasting.len() == now.len();
            shard.replicas.problems().replace(kind, lasting);
        }
        (self.image, self.table, self.missing) = (Arc::downgrade(&image), version, missing);
    }

    async fn find(&self, image: &MetadataImage, table: &RoutingTable) -> Missing {
        let [mut streams, mut targets] = Missing::default();
        for (visited, topic) in (1..).zip(table.stream_topics()) {
            if image.topic(topic).is_none()
                && let Some(stream) = table.stream_of(topic)
            {
                let cause = format!(
                    "the topic of stream '{}' in vhost '{}' does not exist",
                    stream.name, stream.vhost
                );
                streams.insert(Subject::Topic(Arc::from(&**topic)), cause);
            }
            pace(visited).await;
        }
        for (visited, queue) in (1..).zip(table.topic_queues()) {
            if let Some(topic) = queue.source_topic().filter(|topic| image.topic(topic).is_none()) {
                let cause = format!(
                    "queue '{}' in vhost '{}' reads this topic, which does not exist",
                    queue.name, queue.vhost
                );
                targets.insert(Subject::Topic(topic.into()), cause);
            }
            pace(visited).await;
        }
        for (visited, source) in (1..).zip(&self.sources) {
            let target = match DeliverTo::of(&source.configs) {
                Some(DeliverTo::Topic(name)) => {
                    image.topic(name).is_none().then(|| format!("topic '{name}'"))
                }
                Some(DeliverTo::Exchange { vhost, name }) => {
                    let exchange = table.vhost(vhost).and_then(|it| it.exchange(name));
                    exchange.is_none().then(|| format!("exchange '{name}' in vhost '{vhost}'"))
                }
                None => None,
            };
            let cause = target.map(|target| format!("it delivers to {target}, which does not exist"));
            targets.extend(cause.map(|cause| (Subject::Topic(Arc::clone(&source.name)), cause)));
            pace(visited).await;
        }
        [streams, targets]
    }
}

async fn pace(visited: usize) {
    if visited.is_multiple_of(VISITED_AT_ONCE) {
        yield_now().await;
    }
}
