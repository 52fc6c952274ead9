//! The requests of a fetch session (KIP-227), and responses whose records stay in the received frame. Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use model::{Offset, Uuid};
use net::protocol::fetch::{AbortedTransaction, FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use net::protocol::{Array, Decode, DecodeError, EncodeError, Reader, Segment, encode_request};

/// From the first with a log start offset to the first with topic ids.
pub(super) const VERSIONS: RangeInclusive<i16> = 5..=VERSION_WITH_IDS;
pub(super) const VERSION_WITH_IDS: i16 = 13;

/// A partition of the source. It has either its topic's id or its name, depending on the version.
pub(super) type Key = ((Uuid, Arc<str>), i32);

/// The offset to fetch, and the source's leader epoch.
pub(super) type Positions = BTreeMap<Key, (Offset, i32)>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) wait_ms: i32,
    pub(super) bytes: i32,
    pub(super) partition_bytes: i32,
}

#[derive(Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    known: Positions,
    /// Without a session, each request begins at another partition, so that none starves.
    requests: usize,
}

impl Session {
    pub(super) fn encode(
        &self,
        wanted: &Positions,
        limits: Limits,
        (version, id, client): (i16, i32, &str),
    ) -> Result<Vec<Segment>, EncodeError> {
        let mut changed: Vec<_> =
            wanted.iter().filter(|(key, position)| self.known.get(key) != Some(position)).collect();
        let first = if self.id == 0 { self.requests % changed.len().max(1) } else { 0 };
        changed.rotate_left(first);
        let convert = |(key, (offset, epoch)): &(&Key, &(Offset, i32))| FetchPartition {
            partition: key.1,
            current_leader_epoch: *epoch,
            fetch_offset: offset.0,
            partition_max_bytes: limits.partition_bytes,
            ..Default::default()
        };
        let changed: Vec<(_, Vec<_>)> = changed
            .chunk_by(|a, b| a.0.0 == b.0.0)
            .map(|it| (&it[0].0.0, it.iter().map(convert).collect()))
            .collect();
        let topics: Vec<_> = changed
            .iter()
            .map(|((id, topic), list)| FetchTopic { topic, topic_id: *id, partitions: list[..].into() })
            .collect();
        let forgotten = self.known.keys().filter(|key| !wanted.contains_key(key));
        let forgotten: Vec<_> = forgotten
            .map(|((id, topic), index)| ForgottenTopic {
                topic,
                topic_id: *id,
                partitions: std::slice::from_ref(index).into(),
            })
            .collect();
        let request = FetchRequest {
            max_wait_ms: limits.wait_ms,
            min_bytes: 1,
            max_bytes: limits.bytes,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: topics[..].into(),
            forgotten_topics_data: forgotten[..].into(),
            ..Default::default()
        };
        encode_request(version, id, Some(client), &request)
    }

    /// A partition that joins needs a response, which the source omits if it knows the partition and nothing has changed.
    pub(super) fn start_over_if_known(&mut self, key: &Key) {
        if self.known.contains_key(key) {
            (self.epoch, self.known) = (0, Positions::new());
        }
    }

    /// Take the response to the request for `wanted`.
    pub(super) fn responded(&mut self, wanted: Positions, response: &Fetched<'_>) {
        self.requests = self.requests.wrapping_add(1);
        (self.id, self.epoch, self.known) = match (response.error_code, response.session_id) {
            (0, id) if id != 0 => (id, self.epoch.checked_add(1).unwrap_or(1), wanted),
            _ => Default::default(),
        };
    }
}

pub(super) struct Fetched<'a> {
    pub(super) throttle_ms: i32,
    pub(super) error_code: i16,
    session_id: i32,
    pub(super) topics: Array<'a, FetchedTopic<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct FetchedTopic<'a> {
    pub(super) id: Uuid,
    pub(super) name: &'a str,
    pub(super) partitions: Array<'a, FetchedPartition<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct FetchedPartition<'a> {
    pub(super) index: i32,
    pub(super) error_code: i16,
    pub(super) start: Offset,
    pub(super) high_watermark: Offset,
    pub(super) records: &'a [u8],
}

impl<'a> Decode<'a> for Fetched<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let throttle_ms = reader.get()?;
        let (error_code, session_id) =
            if reader.version() >= 7 { (reader.get()?, reader.get()?) } else { (0, 0) };
        Ok(Self { throttle_ms, error_code, session_id, topics: reader.get()? })
    }
}

impl<'a> Decode<'a> for FetchedTopic<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (id, name) = if reader.version() >= VERSION_WITH_IDS {
            (reader.get()?, "")
        } else {
            (Uuid::ZERO, reader.get()?)
        };
        let partitions = reader.get()?;
        reader.skip_tagged_fields().map(|()| Self { id, name, partitions })
    }
}

impl<'a> Decode<'a> for FetchedPartition<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (index, error_code, high_watermark) = (reader.get()?, reader.get()?, Offset(reader.get()?));
        let (_last_stable, start) = (reader.get::<i64>()?, Offset(reader.get()?));
        let _aborted: Option<Array<'a, AbortedTransaction>> = reader.get()?;
        if reader.version() >= 11 {
            let _preferred_replica: i32 = reader.get()?;
        }
        let records = reader.get::<Option<&[u8]>>()?.unwrap_or_default();
        reader.skip_tagged_fields().map(|()| Self { index, error_code, start, high_watermark, records })
    }
}
