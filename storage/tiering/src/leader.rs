//! What the leader of a tiered partition does: uploads, retention, and the deletion of garbage.
//!
//! Everything here may be lost or repeated. Only the controller's pointer makes an object part of the log.

use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::{Clock, Effects, Monotonic};
use storage::Log;

use crate::format::Object;
use crate::mutant::{Mutant, planted};
use crate::policy::{Expiry, Piece};
use crate::{Change, Claim, Directory, Error, Pointer, Policy, Remote, Result};

/// Small segments share a manifest, up to this number or size.
const UPLOADED_MAX: usize = 32;
const UPLOADED_BYTES_MAX: u64 = 128 << 20;

/// Up to so many keys stay for [`GARBAGE_DELAY`], for readers that still have the previous pointer.
const GARBAGE_MAX: usize = 32;
const GARBAGE_DELAY: Duration = Duration::from_secs(1);

/// The task intervals between two listings that look for garbage. By default that is a day.
pub const SWEEP_INTERVALS: u32 = 2_880;

/// The same after an election or a failure.
const EARLY_SWEEP_INTERVALS: u32 = 10;

/// A partition, for one leader epoch.
pub trait Led {
    /// `None` once this broker no longer leads it.
    fn view(&self) -> Option<View>;

    /// Ask the controller for the pending claim.
    fn claim(&self) -> impl Future<Output = Result<Claim>>;

    /// Have the controller commit a change, and confirm a claim. Afterwards [`Self::view`] shows it.
    fn commit(&self, change: Change, claim: Option<Claim>) -> impl Future<Output = Result<()>>;
}

/// The current state of a led partition.
#[derive(Debug, Clone, Copy)]
pub struct View {
    pointer: Pointer,
    policy: Policy,
    needed: Offset,
    is_backed_up: bool,
}

impl View {
    /// Retention keeps the records from `needed` on. If the cluster `is_backed_up`, its recovery points may name earlier manifests, and
    /// the backup deletes the garbage.
    pub const fn new(pointer: Pointer, policy: Policy, needed: Offset, is_backed_up: bool) -> Self {
        Self { pointer, policy, needed, is_backed_up }
    }
}

/// Lives on the partition's shard, for one leader epoch.
pub struct Leader<E: Effects, L> {
    remote: Rc<Remote<E>>,
    directory: Directory,
    log: Rc<Log<E>>,
    led: L,
    interval: Duration,
    /// Objects that await their manifest. They outlast a failed attempt.
    uploaded: Vec<Object>,
    garbage: Vec<(Monotonic, String)>,
    next_sweep: Monotonic,
    /// Whether the last attempt has shown that the prefix is this cluster's and the bucket works.
    is_proven: bool,
}

impl<E: Effects, L: Led> Leader<E, L> {
    /// `interval` is `remote.log.manager.task.interval.ms`.
    pub fn new(
        remote: Rc<Remote<E>>,
        directory: Directory,
        log: Rc<Log<E>>,
        led: L,
        interval: Duration,
    ) -> Self {
        let next_sweep = remote.effects.clock().now() + interval * EARLY_SWEEP_INTERVALS;
        Self {
            remote,
            directory,
            log,
            led,
            interval,
            uploaded: Vec::new(),
            garbage: Vec::new(),
            next_sweep,
            is_proven: false,
        }
    }

    /// Commit one change, if any is due, and return whether one was.
    ///
    /// # Errors
    /// The attempt has failed, and should be repeated after a pause.
    pub async fn advance(&mut self) -> Result<bool> {
        if let Some(start) = self.expired_locally().await? {
            return self.led.commit(Change::Trim(start), None).await.map(|()| true);
        }
        let view = self.view()?;
        self.uploaded.retain(|it| it.index.name.number > view.pointer.number());
        let has_expired = view.pointer.oldest.is_some_and(|it| self.expiry(&view).deletes(it));
        if !has_expired && self.uploaded.is_empty() && self.next_upload(&view.pointer).await?.is_none() {
            return Ok(false);
        }
        let _turn = self.remote.jobs.acquire(1).await;
        let outcome = Box::pin(self.publish(view.pointer)).await;
        if !std::mem::replace(&mut self.is_proven, outcome.is_ok()) || outcome.is_err() {
            // A failed attempt, or an earlier leader, may have left objects.
            self.sweep_soon();
        }
        outcome.map(|()| true)
    }

    /// Delete the garbage that is due, and return whether any request was made.
    ///
    /// # Errors
    /// A request has failed. A later sweep finds what is left.
    pub async fn delete_garbage(&mut self) -> Result<bool> {
        if self.led.view().is_none_or(|it| it.is_backed_up && !planted(Mutant::DeletesTiersOfPoints)) {
            self.garbage.clear();
            return Ok(false);
        }
        let (now, is_full) = (self.remote.effects.clock().now(), self.garbage.len() > GARBAGE_MAX);
        let due =
            Vec::from_iter(self.garbage.extract_if(.., |(at, _)| is_full || now >= *at).map(|(_, key)| key));
        if due.is_empty() && now < self.next_sweep {
            return Ok(false);
        }
        let _turn = self.remote.jobs.acquire(1).await;
        let outcome = if now < self.next_sweep {
            self.remote.bucket.delete(due).await.map_err(Error::from)
        } else {
            self.next_sweep = now + self.interval * SWEEP_INTERVALS;
            let view = self.view()?;
            if view.is_backed_up {
                return Ok(false);
            }
            Box::pin(self.remote.sweep(self.directory, &view.pointer)).await
        };
        outcome.map(|()| true).inspect_err(|_| self.sweep_soon())
    }

    fn sweep_soon(&mut self) {
        self.next_sweep =
            self.next_sweep.min(self.remote.effects.clock().now() + self.interval * EARLY_SWEEP_INTERVALS);
    }

    fn view(&self) -> Result<View> {
        self.led.view().ok_or(Error::Interrupted)
    }

    fn uploaded_end(&self, pointer: &Pointer) -> Offset {
        self.uploaded.last().map_or(pointer.end, |it| it.offsets.end)
    }

    fn uploaded_bytes(&self) -> u64 {
        self.uploaded.iter().map(|it| it.index.position).sum()
    }

    fn expiry(&self, View { pointer, policy, needed, .. }: &View) -> Expiry {
        // A segment that is partly uploaded counts only with that part.
        let mut only_local = self.log.bytes_from(self.uploaded_end(pointer).max(pointer.start));
        if planted(Mutant::CountsBothTiers) {
            only_local = self.log.size_bytes();
        }
        Expiry {
            limits: policy.retention,
            now_ms: self.remote.effects.clock().unix_ms(),
            needed: self.log.high_watermark().min(self.log.durable_end()).min(*needed),
            start: pointer.start,
            bytes: pointer.bytes + self.uploaded_bytes() + only_local,
        }
    }

    /// The new log start, if the bucket has nothing and local segments are past the total retention.
    async fn expired_locally(&self) -> Result<Option<Offset>> {
        let view = self.view()?;
        if view.pointer.oldest.is_some() || !self.uploaded.is_empty() {
            return Ok(None);
        }
        let mut expiry = self.expiry(&view);
        while let Some(it) = self.log.segment_after(expiry.start).await?
            && expiry.deletes(Piece { end: it.end, bytes: it.bytes, newest_ms: it.newest_ms })
        {}
        Ok(Some(expiry.start).filter(|start| *start > view.pointer.start))
    }

    /// The end of the next segment, if it should be uploaded now.
    async fn next_upload(&self, pointer: &Pointer) -> Result<Option<Offset>> {
        let log = &self.log;
        loop {
            let from = self.uploaded_end(pointer).max(pointer.start).max(log.log_start_offset());
            let Some(segment) = log.segment_after(from).await? else { return Ok(None) };
            let now_ms = self.remote.effects.clock().unix_ms();
            if !self.view()?.policy.uploads(
                &segment,
                log.bytes_from(segment.end),
                now_ms,
                log.is_short_of_space(),
            ) {
                return Ok(None);
            } else if !segment.is_active {
                return Ok(
                    Some(segment.end).filter(|end| *end <= log.last_stable_offset().min(log.durable_end()))
                );
            }
            log.close_active_segment().await;
            if log.offline().is_some() {
                return Ok(None);
            }
        }
    }

    async fn publish(&mut self, before: Pointer) -> Result<()> {
        if !self.is_proven {
            self.remote.claim(async || self.led.claim().await).await?;
        }
        let mut uploading = Ok(());
        while uploading.is_ok()
            && self.uploaded.len() < UPLOADED_MAX
            && self.uploaded_bytes() < UPLOADED_BYTES_MAX
            && let Some(end) = self.next_upload(&before).await?
        {
            let (target, offsets) = ((self.directory, before.number() + 1), self.uploaded_end(&before)..end);
            let object = self.remote.upload(target, &self.log, offsets, || self.led.view().is_some()).await;
            uploading = object.map(|it| self.uploaded.push(it));
        }
        // A segment that cannot be uploaded holds up neither those before it nor retention.
        if self.uploaded.is_empty()
            && !before.oldest.zip(self.led.view()).is_some_and(|(it, view)| self.expiry(&view).deletes(it))
        {
            return uploading;
        }
        let claim = self.remote.claim(async || self.led.claim().await).await?;
        let view = self.view()?;
        if view.pointer.manifest != before.manifest {
            // An earlier attempt has been committed after all.
            return Ok(());
        }
        let (pointer, garbage) = self
            .remote
            .revise(self.directory, &view.pointer, (&self.uploaded, &self.log.epochs()), self.expiry(&view))
            .await?;
        self.led.commit(Change::Publish(pointer), Some(claim)).await?;
        let due = self.remote.effects.clock().now() + GARBAGE_DELAY;
        self.garbage.extend(garbage.into_iter().map(|key| (due, key)));
        self.uploaded.clear();
        uploading
    }
}
