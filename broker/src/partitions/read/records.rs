//! One read of a partition for any kind of consumer, from its log or from the bucket.

use std::rc::Rc;

use model::Offset;
use runtime::Effects;
use storage::{AbortedTxn, Log, ReadError, ReadLimits, ReadMemory};

use super::{Found, Part, read_charged};
use crate::replicas::Partition;
use crate::replicas::tier::Source;
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadRequest {
    pub(crate) from: Offset,
    pub(crate) limits: ReadLimits,
    pub(crate) committed_only: bool,
    pub(crate) takes_file_ranges: bool,
}

/// The records, and with `committed_only` the aborted transactions among them.
type Records<E> = Result<(Found<E>, Vec<AbortedTxn>), ReadError>;

/// It finds nothing while the records are on their way from the bucket. The partition's fetches are woken when they arrive.
pub(crate) async fn read_records<E: Effects>(
    shard: &ShardServices<E>,
    partition: &Partition<E>,
    wanted: ReadRequest,
    patience: Patience,
) -> Records<E> {
    if partition.is_tiered() {
        return Box::pin(read_tiered(shard, partition, wanted, patience)).await;
    }
    read_log(shard, &partition.log, wanted, patience).await
}

async fn read_tiered<E: Effects>(
    shard: &ShardServices<E>,
    partition: &Partition<E>,
    mut wanted: ReadRequest,
    patience: Patience,
) -> Records<E> {
    let reservation = || shard.fetch_memory.reservation(shard.effects.clock(), patience);
    let mut memory = reservation();
    loop {
        let needed = match partition.source(wanted.from, wanted.limits)? {
            Source::Log(from) => {
                // A read must hold no memory while it waits for more.
                memory = reservation();
                match read_log(shard, &partition.log, ReadRequest { from, ..wanted }, patience).await {
                    // The segment has left the disk meanwhile.
                    Err(_) if partition.is_tiered() && from < partition.log.log_start_offset() => continue,
                    read => return read,
                }
            }
            Source::Bucket(batches) if batches.bytes == 0 => {
                return Ok((Found { starved: false, ..Found::starved() }, Vec::new()));
            }
            Source::Bucket(batches) => match memory.charge(&batches.parts) {
                Ok(charged) => {
                    let parts = charged.into_iter().map(Part::Memory).collect();
                    let found = Found {
                        parts,
                        bytes: batches.bytes,
                        more: true,
                        starved: false,
                        is_placeholder: false,
                    };
                    return Ok((found, if wanted.committed_only { batches.aborted } else { Vec::new() }));
                }
                Err(needed) => needed,
            },
        };
        if !memory.reserve(needed).await {
            return Ok((Found::starved(), Vec::new()));
        }
        wanted.limits.max_bytes = wanted.limits.max_bytes.min(needed);
    }
}

async fn read_log<E: Effects>(
    shard: &ShardServices<E>,
    log: &Rc<Log<E>>,
    wanted: ReadRequest,
    patience: Patience,
) -> Records<E> {
    let ReadRequest { from, limits, committed_only, takes_file_ranges } = wanted;
    let ranges = takes_file_ranges && log.reads_ranges();
    let read =
        async |up_to| read_charged(shard, log, from, ReadLimits { up_to, ..limits }, ranges, patience).await;
    if committed_only {
        return Box::pin(with_aborted(log, from, limits.up_to, read)).await;
    }
    Ok((read(limits.up_to).await?, Vec::new()))
}

/// Have `read` go as far as the aborted transactions are known, and yield them with what it finds.
async fn with_aborted<E: Effects>(
    log: &Rc<Log<E>>,
    from: Offset,
    stable: Offset,
    read: impl AsyncFn(Offset) -> Result<Found<E>, ReadError>,
) -> Result<(Found<E>, Vec<AbortedTxn>), ReadError> {
    let mut beyond = from;
    loop {
        let (aborted, up_to) = log.aborted_transactions(from, beyond, stable).await?;
        let mut found = read(up_to).await?;
        if (found.bytes == 0 || found.is_placeholder) && up_to < stable && !found.more && !found.starved {
            // The cleaner has left nothing up to there.
            beyond = up_to;
            continue;
        }
        found.more |= up_to < stable;
        if found.bytes == 0 || aborted.is_empty() {
            return Ok((found, Vec::new()));
        }
        // Had the cleaner removed a marker meanwhile, the client would take its producer's next transaction for the aborted one.
        if log.aborted_transactions(from, beyond, stable).await?.0.starts_with(&aborted) {
            return Ok((found, aborted));
        }
    }
}
