//! What tiered storage needs of a log. It decides which segments leave the disk, and the log knows nothing of the bucket.

use std::rc::Rc;

use model::Offset;
use runtime::{Clock, Effects};

use crate::log::Log;
use crate::upkeep::retention::Removed;
use crate::upkeep::space;
use crate::{LogConfig, StorageError};

/// A segment that is not empty.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct SegmentSummary {
    /// The offset after its last record.
    pub end: Offset,
    /// Its size.
    pub bytes: u64,
    /// Its largest timestamp, or when it was last appended to or opened if it has none. `i64::MAX` if damage hides it.
    pub newest_ms: i64,
    /// The same, but when it was created or opened if its timestamp is in the future.
    pub written_ms: i64,
    /// Whether appends go to it.
    pub is_active: bool,
}

impl<E: Effects> Log<E> {
    /// The first segment that ends after `offset`.
    ///
    /// # Errors
    /// Its time index cannot be read.
    pub async fn segment_after(&self, offset: Offset) -> Result<Option<SegmentSummary>, StorageError> {
        let segment = {
            let segments = &self.state.borrow().segments;
            segments
                .range(segments.partition_point(|it| it.next_offset() <= offset)..)
                .find(|it| it.size() > 0)
                .cloned()
        };
        let Some(segment) = segment else { return Ok(None) };
        let newest_ms = self.newest_ms(&segment).await?.unwrap_or(i64::MAX);
        let created_ms = segment.state.borrow().created_ms;
        Ok(Some(SegmentSummary {
            end: segment.next_offset(),
            bytes: segment.size(),
            newest_ms,
            written_ms: if newest_ms > self.shard.effects.clock().unix_ms() { created_ms } else { newest_ms },
            is_active: Rc::ptr_eq(&segment, &self.active()),
        }))
    }

    /// The durable bytes of the segments that begin at or after `offset`.
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let segments = &self.state.borrow().segments;
        let later = segments.iter().rev().take_while(|it| it.base >= offset);
        later.map(|it| it.state.borrow().acknowledged_size()).sum()
    }

    /// The bytes of the segments that end after `offset`, without the active one.
    pub fn closed_bytes_after(&self, offset: Offset) -> u64 {
        let segments = &self.state.borrow().segments;
        segments.iter().rev().skip(1).take_while(|it| it.next_offset() > offset).map(|it| it.size()).sum()
    }

    /// Whether the log's disk is nearly full.
    pub fn is_short_of_space(&self) -> bool {
        space::is_short(&self.shard)
    }

    /// Begin a new segment, unless the active one is empty.
    pub async fn close_active_segment(self: &Rc<Self>) {
        let _turn = self.retention.acquire(1).await;
        if self.offline().is_none() && self.active().size() > 0 {
            self.roll_now();
        }
    }

    /// Delete the committed segments that end at or before `offset`, including the active one.
    ///
    /// # Errors
    /// Their files cannot be renamed.
    pub async fn delete_segments_before(self: &Rc<Self>, offset: Offset) -> Result<(), StorageError> {
        let keeps_nothing = LogConfig {
            delete_retention: true,
            retention_bytes: Some(0),
            retention_ms: None,
            ..LogConfig::default()
        };
        self.apply_limits(Some((offset, &keeps_nothing)), Removed::Offloaded).await
    }
}
