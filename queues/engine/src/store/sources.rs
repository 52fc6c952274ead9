//! Finds, creates and drops the queues of share-partitions, feeds and backlogs. They have no record in the topology.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, LazyLock};

use queue_types::{
    Catalog, PipeId, QueueId, QueueInfo, QueueKind, QueueSettings, TopicCommand, TopicOutcome,
};

use super::Store;
use super::context::Context;
use super::mark::ENTRY_BYTES;
use super::visit::Visit;
use crate::state::Queues;
use crate::state::entry::Totals;
use crate::state::queue::Change;
use crate::state::source::{FIRST_FEED, FIRST_SHARE, SOURCE_IDS, SourceChange, SourceKey, is_share};

/// A command lists, cancels or redrives at most this many offsets.
pub(super) const OFFSETS_MAX: usize = 10_000;

/// The definition of every queue that has a source.
pub(super) static DEFINITION: LazyLock<QueueInfo> = LazyLock::new(|| QueueInfo {
    vhost: Arc::default(),
    name: Arc::default(),
    settings: Arc::new(QueueSettings { kind: QueueKind::Hidden, ..QueueSettings::default() }),
});

/// The leader's index of sources.
#[derive(Debug)]
pub(super) struct Sources {
    pub(super) ids: BTreeMap<SourceKey, QueueId>,
    /// The last one that was checked for a deleted topic.
    checked: Option<SourceKey>,
}

impl Sources {
    pub(super) fn new(queues: &Queues) -> Self {
        let queues = queues.range(QueueId(FIRST_FEED)..);
        let ids = queues.filter_map(|(id, queue)| Some((queue.source.as_ref()?.key(), *id))).collect();
        Self { ids, checked: None }
    }
}

impl Store {
    pub(super) fn run_topic_command(
        &mut self,
        pipe: PipeId,
        command: &TopicCommand,
        catalog: &dyn Catalog,
    ) -> TopicOutcome {
        let outcome = match command {
            TopicCommand::Share(key, command) => {
                self.run_share_command(pipe, &SourceKey::Share(key.clone()), command, catalog)
            }
            TopicCommand::Feed(key, command) => {
                self.run_feed_command(&SourceKey::Feed(*key), command, catalog)
            }
            TopicCommand::ListShares(after) => Some(TopicOutcome::Shares(self.shares(after.as_ref()))),
        };
        outcome.unwrap_or(TopicOutcome::Unknown)
    }

    /// Drop the share-partitions and feeds of deleted topics, and the feeds of deleted queues. Each call checks the next few hundred.
    pub fn drop_deleted_sources(&mut self, is_deleted: &dyn Fn([u8; 16]) -> bool, catalog: &dyn Catalog) {
        let is_queue_deleted = |id: QueueId| id.0 < catalog.version().0 && catalog.queue(id).is_none();
        let is_gone = |key: &&SourceKey| match key {
            SourceKey::Feed(key) => {
                is_deleted(key.partition.topic) || key.queue.is_some_and(is_queue_deleted)
            }
            SourceKey::Share(key) => is_deleted(key.partition.topic),
            SourceKey::Backlog(_) => false,
        };
        let (after, count) =
            (self.sources.checked.take().map_or(Unbounded, Excluded), self.cx.config.work_per_queue());
        let mut keys = self.sources.ids.range((after, Unbounded)).map(|(key, _)| key).take(count);
        let gone: Vec<_> = keys.clone().filter(is_gone).cloned().collect();
        self.sources.checked = keys.nth(count - 1).cloned();
        gone.iter().for_each(|key| self.drop_source(key));
    }

    pub(super) fn use_source(&mut self, key: &SourceKey, catalog: &dyn Catalog) -> Option<Visit<'_>> {
        self.use_queue(*self.sources.ids.get(key)?, catalog)
    }

    /// Give a source an empty queue, in place of any that it has.
    pub(super) fn create_source(&mut self, key: &SourceKey, cursor: u64) {
        let first = if matches!(key, SourceKey::Share(_)) { FIRST_SHARE } else { FIRST_FEED };
        let highest = self.queues.range(..QueueId(first + SOURCE_IDS)).next_back().map_or(0, |(id, _)| id.0);
        // The transfers of a dropped queue still name its id.
        let named = self.cx.common.transfers.by_source.range(..QueueId(first + SOURCE_IDS)).next_back();
        let id = QueueId(first.max(highest).max(named.map_or(0, |(id, _)| id.0)) + 1);
        self.replace_source(key, id, cursor);
    }

    /// The same with a given id, which is unused or the source's own.
    pub(super) fn replace_source(&mut self, key: &SourceKey, id: QueueId, cursor: u64) {
        self.drop_source(key);
        let mut queue = self.cx.create_queue(id, DEFINITION.clone());
        let create = Change::Source(SourceChange::Create(Box::new(key.clone()), cursor));
        Visit { id, queue: &mut queue, cx: &mut self.cx }.change(&create);
        self.cx.schedule(id, &mut queue);
        self.queues.insert(id, queue);
        self.sources.ids.insert(key.clone(), id);
    }

    pub(super) fn drop_source(&mut self, key: &SourceKey) {
        let Some(id) = self.sources.ids.remove(key) else { return };
        if let Some(queue) = self.queues.get(&id) {
            let bytes = |it: Totals| it.count * ENTRY_BYTES as u64 + if is_share(id) { 0 } else { it.stored };
            self.cx.log.add_garbage(
                queue.fifos.iter().map(|fifo| fifo.totals).chain([queue.delayed]).map(bytes).sum(),
            );
        }
        self.drop_queue(id);
    }
}

impl Context {
    pub(super) fn unconfirmed_transfers(&self, id: QueueId) -> u64 {
        self.common.transfers.by_source.get(&id).copied().unwrap_or(0)
    }
}
