//! The state that ties a queue to a Kafka partition, which is its *source*. The source of a backlog is another queue.

use bytes::Bytes;
use queue_types::{FeedKey, QueueId, ShareKey};
use serde::{Deserialize, Serialize};

use super::backlog::{Address, Backlog, BacklogKey};
use super::feed::{Feed, FeedChange};
use super::queue::Queue;
use super::share::{Share, ShareChange};
use crate::BadRecord;
use crate::log::format;

/// The number of ids for each kind of source. Backlogs use those of feeds.
pub(crate) const SOURCE_IDS: u64 = 1 << 60;
pub(crate) const FIRST_FEED: u64 = QueueId::INTERNAL + SOURCE_IDS;
pub(crate) const FIRST_SHARE: u64 = FIRST_FEED + SOURCE_IDS;

/// Whether the queue's entries refer to records of a topic, and not of the store's log.
pub(crate) const fn is_share(id: QueueId) -> bool {
    id.0.wrapping_sub(FIRST_SHARE) < SOURCE_IDS
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SourceKey {
    Feed(FeedKey),
    Share(ShareKey),
    Backlog(BacklogKey),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Source {
    Feed(Feed),
    Share(Share),
    Backlog(Backlog),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SourceChange {
    /// Give a new queue its source and cursor.
    Create(Box<SourceKey>, u64),
    Feed(FeedChange),
    Share(ShareChange),
    /// The next messages of a backlog have this address.
    Address(Address),
}

impl Source {
    pub(crate) fn key(&self) -> SourceKey {
        match self {
            Self::Feed(feed) => SourceKey::Feed(feed.key),
            Self::Share(share) => SourceKey::Share(share.key.clone()),
            Self::Backlog(backlog) => SourceKey::Backlog(backlog.key.clone()),
        }
    }

    /// Free unused capacity, and return the memory that remains.
    pub(super) fn shrink(&mut self) -> usize {
        let own = match self {
            Self::Feed(feed) => feed.memory(),
            Self::Share(share) => share.shrink(),
            Self::Backlog(backlog) => backlog.memory(),
        };
        size_of::<Self>() + 2 * size_of::<(SourceKey, QueueId)>() + own
    }
}

impl Queue {
    pub(super) fn change_source(&mut self, change: &SourceChange) -> Option<()> {
        match (change, self.source.as_deref_mut()) {
            (SourceChange::Create(key, cursor), None) => {
                self.source = Some(Box::new(match &**key {
                    SourceKey::Feed(key) => Source::Feed(Feed::new(*key, *cursor)),
                    SourceKey::Share(key) => Source::Share(Share::new(key.clone(), *cursor)),
                    SourceKey::Backlog(key) => Source::Backlog(Backlog::new(key.clone())),
                }));
            }
            (SourceChange::Feed(change), Some(Source::Feed(feed))) => feed.apply(change),
            (SourceChange::Share(change), Some(Source::Share(share))) => share.apply(change)?,
            (SourceChange::Address(address), Some(Source::Backlog(backlog))) => {
                backlog.first.clone_from(address)
            }
            _ => return None,
        }
        Some(())
    }

    /// The state for a checkpoint. The source, if any, follows the other fields.
    pub(crate) fn snapshot(&self) -> Bytes {
        self.source.as_ref().map_or_else(|| format::encode(self), |source| format::encode(&(self, source)))
    }

    pub(crate) fn restore(snapshot: &[u8]) -> Result<Box<Self>, BadRecord> {
        let (mut queue, rest) = format::take::<Box<Self>>(format::after_version(snapshot)?)?;
        if !rest.is_empty() {
            queue.source = Some(format::take(rest)?.0);
        }
        Ok(queue)
    }
}
