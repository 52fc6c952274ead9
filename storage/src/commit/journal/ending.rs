//! Ends a log, or some of its segments, in every journal that may have entries of it.

use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use runtime::sync::oneshot;
use runtime::{Clock, Effects};

use super::entry::LogEnd;
use super::writer::Port;
use super::{Flight, empty, submit};
use crate::StorageError;
use crate::log::Log;
use crate::mutant::{Mutant, planted};
use crate::shard::StorageShard;

/// How long a piece that ends a log waits for a place in the journal.
const END_PAUSE: Duration = Duration::from_millis(1);

/// End a log in the journal: of this log, nothing at or above `from` counts of what is in older entries. Durable when this
/// returns. For a deletion that is everything, so that nothing old comes back with a log of the same name and topic. For a cut
/// it comes before the file is cut: the next append is written where older entries have something else.
///
/// No entry under way may have bytes of the log.
pub(crate) async fn end_log<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    log: &Log<E>,
    from: Offset,
) -> Result<(), StorageError> {
    write_log_end(shard, log, LogEnd::From(from)).await
}

/// End the segments of a log that begin below `below`, which have everything in their files: nothing of them counts in
/// older entries. Durable when this returns. Comes before another file gets the name of one of them.
pub(crate) async fn end_segments<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    log: &Log<E>,
    below: Offset,
) -> Result<(), StorageError> {
    if planted(Mutant::EndsNoSegments) {
        Ok(())
    } else {
        write_log_end(shard, log, LogEnd::SegmentsBelow(below)).await
    }
}

async fn write_log_end<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    log: &Log<E>,
    end: LogEnd,
) -> Result<(), StorageError> {
    if planted(Mutant::EndsNoLog) || planted(Mutant::ReplaysDeleted) {
        return Ok(());
    }
    for port in shard.journal.seats.iter().filter_map(|seat| seat.port.get()) {
        let is_skipped = planted(Mutant::EndsInOneJournal) && port.kind != shard.journal.active.get();
        if log.commit.is_in_journal(port.kind) && !is_skipped {
            end_in(shard, port, log, end).await?;
        }
    }
    if end == LogEnd::From(Offset::ZERO) {
        log.commit.leave_journal();
    }
    Ok(())
}

async fn end_in<E: Effects>(
    shard: &Rc<StorageShard<E>>,
    port: &Port<E>,
    log: &Log<E>,
    end: LogEnd,
) -> Result<(), StorageError> {
    loop {
        shard.dir_failure().map_or(Ok(()), Err)?;
        // The file stays while other shards use it, so its entries would still count.
        if shard.journal.has_left.get() {
            return Err(StorageError::Closed);
        }
        let (mut builder, (sender, written)) = (shard.journal.new_parcel(), oneshot::channel());
        builder.add_end((log.topic_id(), &log.tp), end);
        submit(shard, port, builder, Flight::End(sender));
        if written.await.is_ok() {
            return shard.dir_failure().map_or(Ok(()), Err);
        }
        empty(shard);
        shard.effects.clock().sleep(END_PAUSE).await;
    }
}
