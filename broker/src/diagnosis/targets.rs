//! Finds streams, bridges, schedules and queues that name a topic or an exchange that does not exist, and routes that are paused.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use ::topology::RoutingTable;
use queue_types::TableVersion;
use runtime::Effects;

use crate::config::Security;
use crate::health::{Kind, Subject};
use crate::metadata::MetadataImage;
use crate::queues::dependencies::{self, Dependency};
use crate::queues::routes::{self, Judge};
use crate::queues::{store, topology};
use crate::shard::services::ShardServices;

const KINDS: [Kind; 3] = [Kind::StreamTopicMissing, Kind::TargetMissing, Kind::RoutePaused];

/// The causes for each of [`KINDS`].
type Missing = [BTreeMap<Subject, String>; 3];

/// What the last review has found.
#[derive(Default)]
pub(crate) struct MissingTargets {
    image: Weak<MetadataImage>,
    table: Option<TableVersion>,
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
        let (seen, version) = (Arc::downgrade(&image), table.as_ref().map(|it| it.version()));
        if self.image.ptr_eq(&seen) && self.table == version && self.is_reported {
            return;
        }
        let missing = match table.map(|table| RoutingTable::clone(&table)) {
            // It visits every topic, which would stall the shard.
            Some(table) => {
                let security = Arc::clone(&shard.current.guard.security);
                shard.effects.compute(move || find(&security, &image, &table)).await.ok()
            }
            None => Some(Missing::default()),
        };
        let Some(missing) = missing else { return };
        self.is_reported = true;
        for ((kind, now), before) in KINDS.into_iter().zip(&missing).zip(&self.missing) {
            let mut lasting = now.clone();
            lasting.retain(|subject, _| before.contains_key(subject));
            self.is_reported &= lasting.len() == now.len();
            shard.replicas.problems().replace(kind, lasting);
        }
        (self.image, self.table, self.missing) = (seen, version, missing);
    }
}

/// Some queues of this shard that keep dead letters for a missing exchange, each with the cause.
pub(crate) async fn kept_dead_letters<E: Effects>(shard: &Rc<ShardServices<E>>) -> Vec<(String, String)> {
    const LISTED_MAX: usize = 100;
    let view = topology::view(shard);
    if store::stats(shard).totals.outbox == 0 || !view.is_current(shard) {
        return Vec::new();
    }
    let (all, table) = (store::all_queue_stats(shard).await, view.newest());
    let kept = all.into_iter().filter(|(_, stats)| stats.outbox > 0).filter_map(|(queue, stats)| {
        let queue = table.queue_by_id(queue.id)?;
        let exchange = table.queue_info(queue).settings.dead_letter.as_ref()?.exchange.clone();
        table.vhost(&queue.vhost)?.exchange(&exchange).is_none().then(|| {
            let cause =
                format!("{} dead letters wait for exchange '{exchange}', which does not exist", stats.outbox);
            (format!("queue '{}' in vhost '{}'", queue.name, queue.vhost), cause)
        })
    });
    kept.take(LISTED_MAX).collect()
}

fn find(security: &Security, image: &MetadataImage, table: &RoutingTable) -> Missing {
    let [mut streams, mut targets, mut paused] = Missing::default();
    for (topic, route, cause) in routes::paused(Judge { security, image }, table) {
        match topic {
            Some(topic) => paused.insert(Subject::Topic(topic.into()), format!("{route}: {cause}")),
            None => paused.insert(Subject::Named(route), cause),
        };
    }
    let lacks = |topic: &str| image.topic(topic).is_none();
    for dependency in dependencies::all(image, table) {
        let (found, topic, cause) = match dependency {
            Dependency::Stream { topic, .. } if lacks(topic) => {
                (&mut streams, topic, format!("the topic of {dependency} does not exist"))
            }
            Dependency::FedQueue { topic, .. } if lacks(topic) => {
                (&mut targets, topic, format!("{dependency} reads this topic, which does not exist"))
            }
            Dependency::Schedule { source, target } if lacks(target) => {
                (&mut targets, source, format!("it delivers to topic '{target}', which does not exist"))
            }
            Dependency::Bridge { source, vhost, exchange }
                if table.vhost(vhost).and_then(|it| it.exchange(exchange)).is_none() =>
            {
                let cause =
                    format!("it delivers to exchange '{exchange}' in vhost '{vhost}', which does not exist");
                (&mut targets, source, cause)
            }
            _ => continue,
        };
        found.insert(Subject::Topic(topic.into()), cause);
    }
    [streams, targets, paused]
}
