//! Frees a replica's disk. It needs only the committed pointer, so it goes on while the bucket is down.

use std::rc::Rc;

use model::Offset;
use runtime::Effects;
use storage::{Log, StorageError};

use crate::mutant::{Mutant, planted};
use crate::{Pointer, Policy, Result};

/// Delete the local segments that are before the log start, or are in the bucket and past the local retention.
///
/// # Errors
/// The log cannot be read or changed.
pub async fn apply_local_retention<E: Effects>(
    log: &Rc<Log<E>>,
    pointer: &Pointer,
    policy: &Policy,
    now_ms: i64,
) -> Result<()> {
    let mut floor = pointer.floor().min(log.high_watermark());
    if planted(Mutant::DeletesBeforeUpload) {
        floor = log.high_watermark();
    }
    let mut start = pointer.start.min(floor);
    if let Some(StorageError::Corrupt { offset, .. }) = log.damage()
        && offset < floor
    {
        // The bucket has an intact copy.
        start = floor;
    }
    if start > log.log_start_offset() {
        log.advance_log_start(start).await?;
    }
    let (mut end, mut newer_bytes) = (Offset::ZERO, log.bytes_from(Offset::ZERO));
    while let Some(segment) = log.segment_after(end).await?.filter(|it| it.end <= floor) {
        newer_bytes = newer_bytes.saturating_sub(segment.bytes);
        if segment.end > log.log_start_offset()
            && !policy.evicts(&segment, newer_bytes, now_ms, log.is_short_of_space())
        {
            break;
        }
        end = segment.end;
    }
    if end > Offset::ZERO {
        log.delete_segments_before(end).await?;
    }
    Ok(())
}
