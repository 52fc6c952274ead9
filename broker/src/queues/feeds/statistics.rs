//! The progress of a shard's feeders and of the feeds in its stores, for metrics.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use model::{Offset, Uuid};
use replication::lane::PartitionKey;
use runtime::{Effects, yield_now};

use super::TOPICS_PER_TURN;
use super::epoch::is_companion;
use crate::metrics::{FeedMetrics, FeedSize};
use crate::queues::store;
use crate::shard::services::ShardServices;

/// The feeders of one shard.
#[derive(Default)]
pub(super) struct Feeders {
    running: RefCell<Vec<Weak<Progress>>>,
    pub(super) errors: Cell<u64>,
    pub(super) skipped: Cell<u64>,
}

/// A feeder is listed while it holds this.
pub(super) struct Progress {
    key: PartitionKey,
    /// The next offset to send. `None` until the store has answered.
    pub(super) next: Cell<Option<Offset>>,
}

impl Feeders {
    pub(super) fn register(&self, key: PartitionKey) -> Rc<Progress> {
        let (progress, mut running) =
            (Rc::new(Progress { key, next: Cell::default() }), self.running.borrow_mut());
        if running.len() == running.capacity() {
            running.retain(|it| it.strong_count() > 0);
        }
        running.push(Rc::downgrade(&progress));
        progress
    }
}

/// It lists the `topics_max` topics that are furthest behind.
pub(crate) async fn metrics<E: Effects>(shard: &ShardServices<E>, topics_max: usize) -> FeedMetrics {
    let feeders = shard.extension(Feeders::default);
    let (running, mut sizes, mut connecting) =
        (feeders.running.borrow().clone(), BTreeMap::<_, FeedSize>::new(), 0);
    for some in running.chunks(TOPICS_PER_TURN) {
        for feeder in some.iter().filter_map(Weak::upgrade) {
            let (key, next) = (feeder.key, feeder.next.get());
            let end = shard.replicas.hosted(key.topic, key.partition).map(|it| it.last_stable_offset());
            connecting += u64::from(next.is_none());
            sizes.entry(key.topic).or_default().unread +=
                next.zip(end).map_or(0, |(next, end)| (end.0 - next.0).max(0).cast_unsigned());
        }
        yield_now().await;
    }
    store::visit_feeds(shard, &mut |key, status| {
        if is_companion(key) {
            return;
        }
        let size = sizes.entry(Uuid(key.partition.topic)).or_default();
        size.delayed += status.waiting.saturating_sub(status.due);
        size.due += status.due + status.sending;
    })
    .await;
    let (image, mut sizes) = (shard.image(), Vec::from_iter(sizes));
    sizes.sort_by_key(|(_, it)| Reverse((it.unread + it.due, it.delayed)));
    let named =
        sizes.into_iter().filter_map(|(id, size)| Some((Arc::clone(&image.topic_by_id(id)?.name), size)));
    FeedMetrics {
        connecting,
        errors: feeders.errors.get(),
        skipped: feeders.skipped.get(),
        topics: named.take(topics_max).collect(),
    }
}
