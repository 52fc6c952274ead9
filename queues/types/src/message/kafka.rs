//! The Kafka form of a message: a copy of a record. Numbers are little-endian.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | Flags, as in every form |
//! | 1 | Bit 0 if it keeps its partition number |
//! | 4, 8, 8 | Partition, offset and timestamp of the original |
//! | 0 or 1 | Priority |
//! | 0 or 8 | TTL |
//! | the rest | Topic, exchange, key, value, and each header's name and value |
//!
//! Each of the last fields starts with its length plus 1 in LEB128, or with 0 for null.

use bytes::BufMut;

use super::{HAS_PRIORITY, HAS_TTL, IS_KAFKA, Message, flags_of, take_fixed, take_if};

/// The name and the value of a record header.
pub type Header<'a> = (&'a str, Option<&'a [u8]>);

/// Everything in a record but its headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KafkaRecord<'a> {
    /// The topic that it was read from.
    pub topic: &'a str,
    /// The partition that it was read from.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// Its timestamp there. With a TTL, the time from which that runs.
    pub unix_ms: i64,
    /// In a target topic it goes to `partition` modulo the partition count, whatever its key.
    pub keeps_partition: bool,
    /// The exchange that routes it, if any.
    pub exchange: &'a str,
    /// Its key, of any length.
    pub key: Option<&'a [u8]>,
    /// Its value.
    pub value: Option<&'a [u8]>,
    /// Its priority in queues.
    pub priority: Option<u8>,
    /// Its TTL in queues.
    pub ttl_ms: Option<u64>,
}

/// The headers of a message in the Kafka form.
#[derive(Debug, Clone)]
pub struct KafkaHeaders<'a>(&'a [u8]);

impl<'a> Iterator for KafkaHeaders<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        Some((take_text(&mut self.0)?, take_nullable(&mut self.0).ok()?))
    }
}

fn put_nullable(field: Option<&[u8]>, out: &mut Vec<u8>) {
    let mut length = field.map_or(0, |bytes| bytes.len() + 1);
    while length >= 0x80 {
        out.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    out.push(length.to_le_bytes()[0]);
    out.extend_from_slice(field.unwrap_or_default());
}

fn take_nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, ()> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let [byte] = take_fixed(rest).ok_or(())?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return length.checked_sub(1).map(|length| rest.split_off(..length).ok_or(())).transpose();
        }
    }
    Err(())
}

fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    str::from_utf8(take_nullable(rest).ok()??).ok()
}

impl<'a> KafkaRecord<'a> {
    pub(super) fn decode(mut bytes: &'a [u8]) -> Option<(Self, KafkaHeaders<'a>)> {
        let rest = &mut bytes;
        let [flags, options] = take_fixed(rest)?;
        if flags & !(HAS_PRIORITY | HAS_TTL) != IS_KAFKA || options > 1 {
            return None;
        }
        let record = Self {
            keeps_partition: options == 1,
            partition: i32::from_le_bytes(take_fixed(rest)?),
            offset: i64::from_le_bytes(take_fixed(rest)?),
            unix_ms: i64::from_le_bytes(take_fixed(rest)?),
            priority: take_if(flags & HAS_PRIORITY, rest).ok()?.map(u8::from_le_bytes),
            ttl_ms: take_if(flags & HAS_TTL, rest).ok()?.map(u64::from_le_bytes),
            topic: take_text(rest)?,
            exchange: take_text(rest)?,
            key: take_nullable(rest).ok()?,
            value: take_nullable(rest).ok()?,
        };
        Some((record, KafkaHeaders(bytes)))
    }

    /// Its key if that is text of at most 65,535 bytes, and otherwise the name of its topic.
    #[must_use]
    pub fn routing_key(&self) -> &'a [u8] {
        let is_text = |key: &&[u8]| u16::try_from(key.len()).is_ok() && str::from_utf8(key).is_ok();
        self.key.filter(is_text).unwrap_or(self.topic.as_bytes())
    }
}

impl Message {
    /// Encode a copy of a record.
    #[must_use]
    pub fn from_kafka<'h>(
        record: &KafkaRecord<'_>,
        headers: impl Iterator<Item = Header<'h>> + Clone,
    ) -> Self {
        let fields =
            [Some(record.topic.as_bytes()), Some(record.exchange.as_bytes()), record.key, record.value];
        let headers = headers.flat_map(|(name, value)| [Some(name.as_bytes()), value]);
        let size = |field: Option<&[u8]>| field.map_or(1, |it| it.len() + if it.len() < 127 { 1 } else { 5 });
        let bytes: usize = fields.into_iter().map(size).chain(headers.clone().map(size)).sum();
        let mut out = Vec::with_capacity(31 + bytes);
        out.extend([IS_KAFKA | flags_of(record.priority, record.ttl_ms), record.keeps_partition.into()]);
        out.put_i32_le(record.partition);
        out.put_i64_le(record.offset);
        out.put_i64_le(record.unix_ms);
        out.extend(record.priority);
        out.extend(record.ttl_ms.into_iter().flat_map(u64::to_le_bytes));
        for field in fields {
            put_nullable(field, &mut out);
        }
        headers.for_each(|field| put_nullable(field, &mut out));
        Self(out.into())
    }

    /// The record and its headers, if it has the Kafka form.
    #[must_use]
    pub fn kafka(&self) -> Option<(KafkaRecord<'_>, KafkaHeaders<'_>)> {
        KafkaRecord::decode(&self.0)
    }
}
