//! Turns the batches of one read into the copies that a store holds until they are due. Pure.

use std::io;
use std::sync::Arc;

use model::Offset;
use queue_types::convert::{PATH, is_echo, last_header};
use queue_types::{FeedTarget, Header, KafkaRecord, Message, QueueHeaders, QueueRef, WallTime};

use super::supervisor::Assignment;
use crate::config::delivery::DeliverTo;
use crate::metadata::MetadataImage;
use crate::partitions::ReadRecords;
use crate::queues::streams::{each_committed, read_record};

/// The limits on one command. The record that exceeds the bytes is still included.
pub(super) const RECORDS_MAX: usize = 2048;
const BYTES_MAX: usize = 512 << 10;

/// Where a feed delivers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Destination {
    /// If that topic `forwards` its records too, they carry their path, so that they cannot go round in a loop.
    Topic {
        name: Arc<str>,
        forwards: bool,
    },
    Exchange {
        vhost: Arc<str>,
        name: Arc<str>,
    },
    /// A queue with the argument `x-millrace-topic`.
    Queue(QueueRef),
}

impl Destination {
    pub(super) fn of(target: DeliverTo<'_>, image: &MetadataImage) -> Self {
        match target {
            DeliverTo::Topic(name) => {
                let forwards = image.topic(name).is_some_and(|it| DeliverTo::of(&it.configs).is_some());
                Self::Topic { name: name.into(), forwards }
            }
            DeliverTo::Exchange { vhost, name } => Self::Exchange { vhost: vhost.into(), name: name.into() },
        }
    }

    pub(super) const fn queue(&self) -> Option<QueueRef> {
        if let Self::Queue(queue) = self { Some(*queue) } else { None }
    }

    pub(super) fn for_store(&self) -> FeedTarget {
        match self {
            Self::Topic { name, .. } => FeedTarget::Topic(Arc::clone(name)),
            Self::Exchange { vhost, .. } => FeedTarget::Exchange(Arc::clone(vhost)),
            Self::Queue(queue) => FeedTarget::Queue(*queue),
        }
    }
}

pub(super) struct Copier {
    pub(super) feed: Assignment,
    pub(super) now: WallTime,
    pub(super) records_max: usize,
    pub(super) record_bytes_max: usize,
}

pub(super) struct Copies {
    pub(super) unix_ms: i64,
    /// Each with its delay from that time.
    pub(super) records: Vec<(Message, u64)>,
    /// The offsets of records that are left out because no store takes them.
    pub(super) too_large: Vec<i64>,
    /// Where the next read starts.
    pub(super) next: Offset,
}

impl Copies {
    /// Count the delays from a later time.
    pub(super) fn after(mut self, elapsed_ms: u64) -> Self {
        self.unix_ms = self.unix_ms.saturating_add_unsigned(elapsed_ms);
        self.records.iter_mut().for_each(|(_, delay_ms)| *delay_ms = delay_ms.saturating_sub(elapsed_ms));
        self
    }

    /// Only moves the cursor.
    pub(super) const fn none(next: Offset, unix_ms: i64) -> Self {
        Self { unix_ms, records: Vec::new(), too_large: Vec::new(), next }
    }
}

impl Copier {
    /// Fails only if the record at `from` is malformed.
    pub(super) fn copy(&self, read: ReadRecords, from: Offset) -> io::Result<Copies> {
        let (mut copies, mut bytes) = (Copies::none(from, self.now.unix_ms), 0);
        copies.next = each_committed(&read.batches, read.aborted, from, &mut |batch, raw| {
            if bytes >= BYTES_MAX || copies.records.len() >= self.records_max {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            let (record, headers) = read_record(batch, raw)?;
            if raw.bytes.len() > self.record_bytes_max {
                copies.too_large.push(record.offset);
            } else if let Some(copy) = self.copy_record(&record, headers) {
                bytes += copy.0.as_bytes().len();
                copies.records.push(copy);
            }
            Ok(())
        })?;
        Ok(copies)
    }

    /// `None` if the record has expired, or would be a repeat.
    fn copy_record<'a>(
        &self,
        record: &KafkaRecord<'_>,
        headers: impl Iterator<Item = Header<'a>> + Clone,
    ) -> Option<(Message, u64)> {
        let mut record =
            KafkaRecord { topic: &self.feed.topic, partition: self.feed.key.partition.0, ..*record };
        let asked = QueueHeaders::of_stored_record(headers.clone());
        let timestamp = if record.unix_ms < 0 { self.now.unix_ms } else { record.unix_ms };
        let unix_ms = self.now.for_timestamp(timestamp);
        let delay_ms = asked.remaining_delay_ms(timestamp, unix_ms);
        let mut new_path = None;
        match &self.feed.to {
            Destination::Topic { forwards, .. } => {
                new_path = (*forwards && last_header(headers.clone(), PATH).is_none())
                    .then_some((PATH, Some(&b""[..])));
            }
            Destination::Exchange { name, .. } => record.exchange = name,
            Destination::Queue(_) => {}
        }
        if !matches!(self.feed.to, Destination::Topic { .. }) {
            record.unix_ms = asked.due_unix_ms(timestamp).map_or(timestamp, |due| due.max(timestamp));
            record.priority = asked.priority;
            if let Some(ttl_ms) = asked.ttl_ms {
                let age_ms = unix_ms.saturating_sub(record.unix_ms).max(0).cast_unsigned();
                record.ttl_ms = Some(ttl_ms.checked_sub(age_ms)?);
            }
        }
        if is_echo(record.topic, Some(record.exchange).filter(|name| !name.is_empty()), headers.clone()) {
            return None;
        }
        // The delay would run again from the new timestamp.
        let kept = headers.filter(|(name, _)| *name != QueueHeaders::DELAY);
        Some((Message::from_kafka(&record, kept.chain(new_path)), delay_ms))
    }
}
