//! The stored form of a pack: frames of record batches, each after its length and its checksum.

use std::collections::VecDeque;

use bucket::Bucket;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt, TryFutureExt};

use super::BACKUP;
use crate::format::Place;
use crate::mutant::{Mutant, planted};
use crate::names::Name;
use crate::{Error, Result};

const HEADER_BYTES: usize = 8;

/// The requests that a reader has in flight.
const AHEAD: usize = 6;

pub(super) fn pack_key(name: Name) -> String {
    name.key(BACKUP, "pack")
}

/// It covers the frame's place, so that the bytes of another pack or position are refused too.
fn checksum(name: Name, position: u64, batches: &[u8]) -> u32 {
    let place = [name.number, name.token, position].map(u64::to_be_bytes);
    crc32c::crc32c_append(crc32c::crc32c(place.as_flattened()), batches)
}

/// The frame for this position of a pack. It is a copy, so that a slow bucket holds none of the shard's buffers.
pub(super) fn encode<'a>(
    name: Name,
    position: u64,
    batches: impl Iterator<Item = &'a [u8]> + Clone,
) -> Bytes {
    let length: usize = batches.clone().map(<[u8]>::len).sum();
    let mut frame = Vec::with_capacity(HEADER_BYTES + length);
    frame.put_u32(length.try_into().expect("a read has less than 4 GiB"));
    frame.put_u32(0);
    batches.for_each(|batch| frame.extend_from_slice(batch));
    let sum = checksum(name, position, &frame[HEADER_BYTES..]);
    frame[HEADER_BYTES / 2..HEADER_BYTES].copy_from_slice(&sum.to_be_bytes());
    frame.into()
}

/// Reads the frames of some pieces in order.
pub(super) struct Frames<'a> {
    ranges: LocalBoxStream<'a, Result<Bytes>>,
    /// What is left of the last range.
    buffer: Bytes,
    /// What is left of the pieces.
    places: VecDeque<Place>,
}

impl<'a> Frames<'a> {
    pub(super) fn new(
        bucket: &'a dyn Bucket,
        places: impl Iterator<Item = Place>,
        range_bytes: usize,
    ) -> Self {
        let places: VecDeque<_> = places.filter(|it| it.length > 0).collect();
        let ranges = places.clone().into_iter().flat_map(move |place| {
            let end = place.position.saturating_add(place.length);
            let starts = (place.position..end).step_by(range_bytes);
            starts.map(move |start| {
                (pack_key(place.name), start..end.min(start.saturating_add(range_bytes as u64)))
            })
        });
        let requests = stream::iter(ranges).map(|(key, range)| bucket.get(&key, range).err_into());
        Self { ranges: Box::pin(requests.buffered(AHEAD)), buffer: Bytes::new(), places }
    }

    /// The verified batches of the next frame.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>> {
        let Some(Place { name, position, length: left }) = self.places.pop_front() else { return Ok(None) };
        let damaged = || Error::Damaged(pack_key(name));
        let mut header = self.take(HEADER_BYTES).await?.ok_or_else(damaged)?;
        let (length, stored) = (header.get_u32(), header.get_u32());
        let size = HEADER_BYTES as u64 + u64::from(length);
        let left = left.checked_sub(size).ok_or_else(damaged)?;
        let batches = self.take(length as usize).await?.ok_or_else(damaged)?;
        if checksum(name, position, &batches) != stored && !planted(Mutant::TrustsPacks) {
            return Err(damaged());
        }
        if left > 0 {
            self.places.push_front(Place { name, position: position.saturating_add(size), length: left });
        }
        Ok(Some(batches))
    }

    async fn take(&mut self, count: usize) -> Result<Option<Bytes>> {
        let mut joined = BytesMut::new();
        while joined.len() + self.buffer.len() < count {
            joined.extend_from_slice(&self.buffer);
            let Some(range) = self.ranges.next().await else { return Ok(None) };
            self.buffer = range?;
        }
        let last = self.buffer.split_to(count - joined.len());
        if joined.is_empty() {
            return Ok(Some(last));
        }
        joined.extend_from_slice(&last);
        Ok(Some(joined.freeze()))
    }
}
