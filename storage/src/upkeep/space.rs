//! Free space of the disk: appends of clients end at the reserve, and what met a full disk is written when there is room.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Disk, Effects};

use crate::shard::{SPACE_CREDIT_MIN, StorageShard};
use crate::{Log, StorageError};

/// How often free space is looked at.
const SPACE_CHECK: Duration = Duration::from_secs(1);

/// Look at free space now and then; take writes up again when a full disk has room.
pub(crate) async fn watch<E: Effects>(shard: Rc<StorageShard<E>>) {
    let clock = shard.effects.clock().clone();
    let weak = Rc::downgrade(&shard);
    drop(shard);
    loop {
        clock.sleep_until(clock.now() + SPACE_CHECK).await;
        let Some(shard) = weak.upgrade() else { return };
        if shard.closing.get() {
            return;
        }
        if let Err(error) = check(&shard).await
            && !shard.dir.is_failed()
        {
            tracing::warn!(%error, "free space could not be read");
        }
    }
}

/// Look at it as soon as so much was appended that it may be short, until the shard closes.
pub(crate) async fn watch_spent<E: Effects>(shard: Rc<StorageShard<E>>) {
    loop {
        shard.space_spent.notified().await;
        if shard.closing.get() {
            return;
        }
        if let Err(error) = check(&shard).await {
            tracing::warn!(%error, "free space could not be read");
        }
    }
}

/// Compare free space with the reserve and say how much may be appended before the next look.
pub(crate) async fn check<E: Effects>(shard: &Rc<StorageShard<E>>) -> Result<(), StorageError> {
    let path = shard.dir.path();
    let written = shard.stats.borrow().bytes_appended.saturating_sub(shard.stats.borrow().durable_lag_bytes);
    let space = shard.effects.disk().space(path).await;
    let space = space.map_err(|error| StorageError::io("stat", path, &error))?;
    shard.space_checked_at.set(written);
    let reserve = shard.options().disk_reserve_bytes;
    {
        let mut stats = shard.stats.borrow_mut();
        stats.disk_available_bytes = space.available;
        stats.disk_total_bytes = space.total;
        stats.disk_reserve_bytes = reserve;
    }
    let credit = space.available.saturating_sub(reserve) / SPACE_SHARES / shard.options().disk_sharers;
    shard.space_credit.set(credit.max(SPACE_CREDIT_MIN));
    let was_full = shard.disk_full.get().is_some();
    // After a full disk a little more than nothing must be there before it is tried again.
    let enough = if was_full { reserve.max(MARGIN_BYTES) } else { reserve };
    if space.available < enough {
        if !was_full {
            shard.retention_due.forget_short();
        }
        shard.note_short_of_room(space.available);
        // The metadata log may be among the stalled ones, and nothing can be deleted without it.
        if space.available >= MARGIN_BYTES {
            resume_stalled(shard, space.available / 2 / shard.options().disk_sharers);
        }
        return Ok(());
    }
    if was_full {
        if shard.dir.note_short_of_room(false) {
            tracing::info!(path = %path.display(), available = space.available, "the disk has enough free space again; appends are accepted");
        }
        shard.disk_full.set(None);
        shard.retention_due.forget_short();
    }
    if is_short(shard) {
        shard.retention_due.add_all(shard.effects.clock().now());
    }
    resume_stalled(shard, u64::MAX);
    Ok(())
}

/// Repeat the failed writes of those logs whose pending bytes fit into `budget` together.
fn resume_stalled<E: Effects>(shard: &StorageShard<E>, mut budget: u64) {
    let stalled = std::mem::take(&mut *shard.stalled.borrow_mut());
    for log in stalled {
        let unwritten =
            log.state.borrow().unsealed().map(|it| it.size() - it.state.borrow().durable_size).sum();
        if let Some(left) = budget.checked_sub(unwritten) {
            budget = left;
            log.commit.resume();
            log.queue_commit();
        } else {
            shard.stalled.borrow_mut().push(log);
        }
    }
}

/// Whether the disk was full or nearly full at the last check.
pub(crate) fn is_short<E: Effects>(shard: &StorageShard<E>) -> bool {
    shard.disk_full.get().is_some() || is_little(shard.spare_space(), shard.stats.borrow().disk_total_bytes)
}

pub(crate) fn is_little(spare: u64, total: u64) -> bool {
    spare <= (total / SHORT_SHARE).min(SHORT_BYTES_MAX)
}

impl<E: Effects> Log<E> {
    /// The free bytes and the reserve, while the disk is too full for the appends of clients.
    #[inline]
    pub fn reserve_left(&self) -> Option<(u64, u64)> {
        self.shard.disk_full.get().map(|available| (available, self.shard.options().disk_reserve_bytes))
    }
}

/// A disk is nearly full when the free space above the reserve is at most this fraction of it, up to a limit.
const SHORT_SHARE: u64 = 16;
const SHORT_BYTES_MAX: u64 = 256 << 20;

/// What must be free before a full disk is tried again.
const MARGIN_BYTES: u64 = 1 << 20;
/// A shard may append this part of what is free above the reserve without a look: others append to the same disk.
const SPACE_SHARES: u64 = 16;
