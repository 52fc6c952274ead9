//! Reads of logs for clients, within the memory that there is for records on their way out.

pub(crate) mod fetched;
pub(crate) mod item;
pub(crate) mod partitions;
pub(crate) mod records;
pub(crate) mod visit;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::Offset;
use runtime::{Clock, Disk, Effects};
use storage::{ConsumerRead, Log, LogRead, ReadError, ReadLimits, ReadMemory, ReadPart, StorageError};

use self::records::{ReadRequest, read_records};
use crate::partitions::response_records::Unsent;
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

/// Records for a response.
pub(crate) enum Part<E: Effects> {
    /// In memory, charged.
    Memory(Bytes),
    /// A range of a file.
    File { file: <E::Disk as Disk>::File, position: u64, length: u64 },
}

/// What a read has given.
pub(crate) struct Found<E: Effects> {
    pub(crate) parts: Vec<Part<E>>,
    pub(crate) bytes: usize,
    /// There is more that might be read.
    pub(crate) more: bool,
    /// There was no memory for what there is.
    pub(crate) starved: bool,
    /// The only batch has no record for the client, and there is none before the read's upper offset.
    pub(crate) is_placeholder: bool,
}

impl<E: Effects> Found<E> {
    const fn starved() -> Self {
        Self { parts: Vec::new(), bytes: 0, more: false, starved: true, is_placeholder: false }
    }
}

/// Read when there is memory for it. Only what holds no such memory may have patience.
async fn read_charged<E: Effects>(
    shard: &ShardServices<E>,
    log: &Log<E>,
    from: Offset,
    limits: ReadLimits,
    ranges: bool,
    patience: Patience,
) -> Result<Found<E>, ReadError> {
    let clock = shard.effects.clock();
    let memory = shard.fetch_memory.reservation(clock, patience);
    let mut limits = limits;
    loop {
        let ConsumerRead { read, is_placeholder, .. } =
            match log.read_for_consumer(from, limits, ranges, &memory).await {
                Err(ReadError::Storage(StorageError::OverBudget)) => {
                    // Granted, but the pool has none: what else is read there is given back soon.
                    if !memory.is_granted() || patience.is_over(clock.now()) {
                        return Ok(Found::starved());
                    }
                    clock.sleep(POOL_PAUSE).await;
                    continue;
                }
                read => read?,
            };
        let LogRead { parts, size_bytes, more } = read;
        let mut files = Vec::new();
        let mut in_memory = Vec::with_capacity(parts.len());
        for part in parts {
            match part {
                ReadPart::Memory(part) => in_memory.push(part),
                ReadPart::File { file, position, length } => {
                    files.push(Part::File { file, position, length })
                }
            }
        }
        let needed = match memory.charge(&in_memory) {
            Ok(charged) => {
                let parts = charged.into_iter().map(Part::Memory).chain(files).collect();
                return Ok(Found { parts, bytes: size_bytes, more, starved: false, is_placeholder });
            }
            Err(needed) => needed,
        };
        drop((in_memory, files));
        if !memory.reserve(needed).await {
            return Ok(Found::starved());
        }
        limits.max_bytes = limits.max_bytes.min(needed);
    }
}

/// Read records of a response again, which have lost their memory: whole batches from the first that has not been sent, at
/// most `max_bytes` of them unless one is larger. `None` if they are not there any more, or there was no memory for long.
pub(crate) async fn read_again<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    unsent: &Unsent,
    max_bytes: usize,
) -> Option<Vec<Bytes>> {
    let (source, offset, end) = (&unsent.source, unsent.offset, unsent.end);
    let (topic_id, partition) = (source.topic_id, source.partition);
    let max_bytes = max_bytes.min(unsent.length);
    let call = shard.call(source.owner, move |shard| async move {
        let partition = shard.replicas.hosted(topic_id, partition)?;
        let limits = ReadLimits { max_bytes, min_one: true, up_to: partition.high_watermark().min(end) };
        let patience = Patience::Until(shard.effects.clock().now() + AGAIN_WAIT_MAX);
        let wanted = ReadRequest { from: offset, limits, committed_only: false, takes_file_ranges: false };
        let read = loop {
            match read_records(&shard, &partition, wanted, patience).await {
                Ok((Found { bytes: 0, .. }, _)) | Err(ReadError::Storage(StorageError::Remote(_)))
                    if offset < partition.log.log_start_offset() && !patience.is_over(shard.effects.clock().now()) =>
                {
                    shard.effects.clock().sleep(BUCKET_PAUSE).await;
                }
                read => break read.map(|(found, _)| found),
            }
        };
        if let Err(error) = &read {
            tracing::info!(partition = %partition.name, %offset, %error, "cannot re-read the unsent records of a fetch response; closing the connection");
        }
        let parts = read.ok()?.parts.into_iter().map(|part| match part {
            Part::Memory(bytes) => Some(bytes),
            Part::File { .. } => None,
        });
        parts.collect::<Option<Vec<Bytes>>>()
    });
    let read = call.await?;
    unsent.continues_with(&read).then_some(read)
}

/// How long a response that has been begun waits for memory to go on.
const AGAIN_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long to wait for the pool between two looks.
const POOL_PAUSE: Duration = Duration::from_millis(1);

/// The same for records that have to come from the bucket.
const BUCKET_PAUSE: Duration = Duration::from_millis(10);
