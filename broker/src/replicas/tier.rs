//! A partition as its clients see it: the records in the bucket, and then those of the local log.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use model::{ErrorCode, LeaderEpoch, Offset};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};
use storage::{ReadError, ReadLimits, StorageError, TimestampOffset};
use tiering::{Batches, Change, Claim, Directory, Pointer, Read, Remote};

use super::{Changes, Partition, ReplicaManager};
use crate::metadata::decide::tiers::TierRequest;
use crate::metadata::{MetadataImage, TopicImage};

pub(crate) const NO_BUCKET: &str = "millrace.remote.url is not set on this broker";

/// Takes a request to the active controller. Afterwards this shard's image has the change.
type AskController = Box<dyn Fn(TierRequest) -> LocalBoxFuture<'static, Result<Claim, tiering::Error>>>;

/// What the tiered partitions of a shard share.
pub(crate) struct Tiers<E: Effects> {
    pub(crate) remote: OnceCell<Rc<Remote<E>>>,
    pub(crate) controller: OnceCell<AskController>,
    /// The partitions that are tiered, and some that were.
    pub(crate) hosted: RefCell<BTreeSet<PartitionKey>>,
    pub(crate) added: runtime::sync::Notify,
    pub(super) image: RefCell<Arc<MetadataImage>>,
    pub(super) lookup_timeout: Cell<Duration>,
    /// New leaders whose logs have to be reset.
    pub(super) superseded: Changes,
}

impl<E: Effects> Default for Tiers<E> {
    fn default() -> Self {
        Self {
            remote: OnceCell::new(),
            controller: OnceCell::new(),
            hosted: RefCell::default(),
            added: Default::default(),
            image: RefCell::default(),
            lookup_timeout: Cell::default(),
            superseded: Changes::default(),
        }
    }
}

/// One partition's part.
#[derive(Default)]
pub(crate) struct Tier {
    /// `None` unless the topic is tiered.
    pub(crate) directory: Cell<Option<Directory>>,
    /// Counts finished requests, so that a fetch notices one that came before its wait.
    pub(crate) loads: Cell<u32>,
    /// The cursor of the topic's schedule or bridge, which retention does not pass.
    pub(crate) delivered: Cell<Offset>,
    pub(super) is_superseded: Cell<bool>,
}

/// Where a consumer's next records are.
pub(crate) enum Source {
    /// In the local log, from this offset on.
    Log(Offset),
    Bucket(Batches),
}

fn remote_error(cause: impl ToString) -> ReadError {
    ReadError::Storage(StorageError::Remote(cause.to_string()))
}

impl<E: Effects> ReplicaManager<E> {
    pub(crate) fn tiers(&self) -> &Tiers<E> {
        &self.tasks.tiers
    }
}

impl<E: Effects> Partition<E> {
    pub(super) fn apply_tiering(&self, topic: &TopicImage) {
        self.tier.directory.set(topic.generation().map(|it| it.directory(self.name.partition)));
        if self.is_tiered() && self.tasks.tiers.hosted.borrow_mut().insert(self.key()) {
            self.tasks.tiers.added.notify_one();
        }
    }

    pub(crate) const fn is_tiered(&self) -> bool {
        self.tier.directory.get().is_some()
    }

    /// `None` unless the topic is tiered.
    #[inline]
    pub(crate) fn pointer(&self) -> Option<(Directory, Pointer)> {
        let directory = self.tier.directory.get()?;
        let stored = self.tasks.tiers.image.borrow().pointer(directory);
        Some((directory, stored.unwrap_or_else(|| Pointer::empty(self.log.log_start_offset()))))
    }

    /// The same, if some records are only in the bucket.
    fn remote_part(&self) -> Option<(Directory, Pointer)> {
        self.pointer().filter(|(_, it)| it.start < it.end.min(self.log.log_start_offset()))
    }

    /// The first offset that clients can read. The local log may start later.
    pub(crate) fn log_start(&self) -> Offset {
        self.pointer().map_or_else(|| self.log.log_start_offset(), |(_, it)| it.start)
    }

    /// Wake the fetches that wait for the bucket.
    pub(crate) fn note_load(&self) {
        self.tier.loads.update(|count| count.wrapping_add(1));
        self.wake_fetches();
    }

    pub(crate) async fn ask_controller(&self, request: TierRequest) -> Result<Claim, tiering::Error> {
        let outcome = self.tasks.tiers.controller.get().ok_or(tiering::Error::Interrupted)?(request).await;
        self.tasks.census.note_change(self);
        outcome
    }

    /// Commit a new log start, if the partition is tiered. That must precede the deletion of local records, and needs no bucket.
    pub(crate) async fn trim(&self, start: Offset) -> Result<(), ErrorCode> {
        let Some((directory, _)) = self.pointer().filter(|(_, it)| start > it.start) else { return Ok(()) };
        if !self.leads() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let request = TierRequest::change(directory, self.leader_epoch(), Change::Trim(start), None);
        self.ask_controller(request).await.map(drop).map_err(|_| ErrorCode::NotLeaderOrFollower)
    }

    /// Whether this offset is only in the bucket, and has been loaded from there.
    pub(crate) fn has_loaded(&self, offset: Offset) -> bool {
        let remote = self.tier.directory.get().zip(self.tasks.tiers.remote.get());
        remote.is_some_and(|(directory, remote)| {
            offset < self.log.log_start_offset() && remote.is_loaded(directory, offset)
        })
    }

    fn remote(&self) -> Result<&Rc<Remote<E>>, ReadError> {
        self.tasks.tiers.remote.get().ok_or_else(|| remote_error(NO_BUCKET))
    }

    /// Find the records at `from`. This never waits for the bucket: [`Self::note_load`] follows when it has responded.
    pub(crate) fn source(&self, from: Offset, limits: ReadLimits) -> Result<Source, ReadError> {
        let Some((directory, pointer)) = self.pointer() else { return Ok(Source::Log(from)) };
        let local_start = self.log.log_start_offset();
        let remote_end = pointer.end.min(local_start);
        // A follower can get its leader's local start before the pointer that explains it.
        if !self.leads() && (remote_end..local_start).contains(&from) {
            return Err(remote_error("only the leader knows this offset"));
        }
        if from < pointer.start {
            return Err(ReadError::OffsetOutOfRange {
                requested: from,
                log_start: pointer.start,
                log_end: self.log.log_end_offset(),
            });
        }
        if from >= remote_end {
            return Ok(Source::Log(from.max(local_start)));
        }
        if limits.max_bytes == 0 && !limits.min_one {
            return Ok(Source::Bucket(Batches::default()));
        }
        match self.remote()?.read(directory, &pointer, from..remote_end, limits).map_err(remote_error)? {
            Read::Batches(batches) => Ok(Source::Bucket(batches)),
            _ => self.source(remote_end, limits),
        }
    }

    async fn look_up<T>(
        &self,
        lookup: LocalBoxFuture<'_, Result<T, tiering::Error>>,
    ) -> Result<T, ReadError> {
        let clock = self.effects.clock();
        let outcome = clock.finish_by(clock.now() + self.tasks.tiers.lookup_timeout.get(), lookup).await;
        outcome.ok_or_else(|| remote_error("the request timed out"))?.map_err(remote_error)
    }

    /// The first record below `up_to` whose timestamp is at least `timestamp`.
    pub(crate) async fn offset_for_timestamp(
        &self,
        timestamp: i64,
        up_to: Offset,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        loop {
            let local_start = self.log.log_start_offset();
            if let Some((directory, pointer)) =
                self.remote_part().filter(|(_, it)| it.max_timestamp >= timestamp)
            {
                let offsets = pointer.start..local_start.min(up_to);
                let lookup = self.remote()?.offset_for_timestamp(directory, &pointer, offsets, timestamp);
                if let found @ Some(_) = self.look_up(Box::pin(lookup)).await? {
                    return Ok(found);
                }
            }
            let found = self.log.offset_for_timestamp(timestamp, up_to).await;
            // Otherwise the record may have left the disk between the two searches.
            if !self.is_tiered() || self.log.log_start_offset() == local_start {
                return found;
            }
        }
    }

    /// The first record with the largest timestamp.
    pub(crate) async fn max_timestamp_offset(&self) -> Result<Option<TimestampOffset>, ReadError> {
        let local = self.log.max_timestamp_offset().await?;
        match self.remote_part().map(|(_, it)| it.max_timestamp) {
            Some(remote) if remote >= local.map_or(0, |it| it.timestamp) => {
                Ok(Box::pin(self.offset_for_timestamp(remote, self.high_watermark())).await?.or(local))
            }
            _ => Ok(local),
        }
    }

    /// The response to OffsetForLeaderEpoch. It needs the bucket only for an epoch that ended before the local log.
    pub(crate) async fn end_offset_for_epoch(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), ReadError> {
        let local = self.log.end_offset_for_epoch(epoch);
        match self.remote_part().filter(|_| (Offset::ZERO..=self.log.log_start_offset()).contains(&local.1)) {
            Some((directory, pointer)) if epoch < pointer.last_epoch => {
                self.look_up(Box::pin(self.remote()?.end_offset_for_epoch(directory, &pointer, epoch))).await
            }
            Some((_, pointer)) if pointer.end == local.1 && pointer.last_epoch != LeaderEpoch::NONE => {
                Ok((pointer.last_epoch, pointer.end))
            }
            _ => Ok(local),
        }
    }
}
