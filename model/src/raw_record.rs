//! The records of an uncompressed batch as bytes, for who passes some of them on without the others.

use crate::record::{nullable, put_varlong, take, varint, varlong};
use crate::{RecordError, RecordHeader};

/// One record, of which little has been read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RawRecord<'a> {
    /// The distance from the batch's first offset.
    pub offset_delta: i32,
    /// The distance from the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The key, if there is one.
    pub key: Option<&'a [u8]>,
    /// Whether there is a value; without one the record is a tombstone.
    pub has_value: bool,
    /// All of it, from its length on.
    pub bytes: &'a [u8],
    attributes: u8,
    /// What stands behind the timestamp.
    rest: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// Its value, and its headers up to the first malformed one. Nothing is allocated, however many there are.
    /// A header name that is not UTF-8 becomes the replacement character.
    ///
    /// # Errors
    /// The record ends before its headers.
    pub fn value_and_headers(
        &self,
    ) -> Result<(Option<&'a [u8]>, impl Iterator<Item = RecordHeader<'a>> + Clone + use<'a>), RecordError>
    {
        let mut rest = self.rest;
        let (_offset_delta, _key, value) = (varint(&mut rest)?, nullable(&mut rest)?, nullable(&mut rest)?);
        let headers = (0..varint(&mut rest)?).map_while(move |_| {
            let key = str::from_utf8(nullable(&mut rest).ok()??).unwrap_or("\u{fffd}");
            Some(RecordHeader { key, value: nullable(&mut rest).ok()? })
        });
        Ok((value, headers))
    }

    /// The record with another distance from the base timestamp: its first bytes, and the rest, which stays as it is.
    #[must_use]
    pub fn with_timestamp_delta(&self, timestamp_delta: i64) -> (Vec<u8>, &[u8]) {
        let (mut head, mut fields) = (Vec::new(), vec![self.attributes]);
        put_varlong(&mut fields, timestamp_delta);
        put_varlong(&mut head, i64::try_from(fields.len() + self.rest.len()).unwrap_or(i64::MAX));
        head.append(&mut fields);
        (head, self.rest)
    }
}

/// Walk over `count` records in `bytes`, what stands behind the header of an uncompressed batch; end after the first error.
pub fn raw_records(bytes: &[u8], count: i32) -> impl Iterator<Item = Result<RawRecord<'_>, RecordError>> {
    let (mut rest, mut left) = (bytes, count);
    std::iter::from_fn(move || {
        if left <= 0 {
            return None;
        }
        let record = next(&mut rest);
        left = if record.is_ok() { left - 1 } else { 0 };
        Some(record)
    })
}

fn next<'a>(bytes: &mut &'a [u8]) -> Result<RawRecord<'a>, RecordError> {
    let all = *bytes;
    let length = usize::try_from(varint(bytes)?).map_err(|_| RecordError("negative length"))?;
    let mut body = take(bytes, length)?;
    let attributes = take(&mut body, 1)?[0];
    let timestamp_delta = varlong(&mut body)?;
    let rest = body;
    let offset_delta = varint(&mut body)?;
    let key = nullable(&mut body)?;
    let has_value = nullable(&mut body)?.is_some();
    let bytes = &all[..all.len() - bytes.len()];
    Ok(RawRecord { offset_delta, timestamp_delta, key, has_value, bytes, attributes, rest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Offset, RecordBatch, RecordBatchBuilder};

    #[test]
    fn a_record_goes_on_as_it_is_or_with_another_time() {
        let batch = RecordBatchBuilder::new(Offset(5))
            .record(1_000, Some(b"k"), Some(b"v"))
            .record_with_headers(1_300, Some(b"gone"), None, &[("h", Some(b"1"))])
            .build();
        let batch = RecordBatch::parse(&batch).unwrap();
        let found: Vec<RawRecord<'_>> = raw_records(batch.records(), 2).map(Result::unwrap).collect();
        assert_eq!(found.iter().map(|record| record.bytes).collect::<Vec<_>>().concat(), batch.records());
        let told: Vec<_> =
            found.iter().map(|one| (one.offset_delta, one.timestamp_delta, one.key, one.has_value)).collect();
        assert_eq!(told, [(0, 0, Some(&b"k"[..]), true), (1, 300, Some(b"gone"), false)]);
        let mut moved = Vec::new();
        found.iter().for_each(|record| {
            let (head, rest) = record.with_timestamp_delta(record.timestamp_delta - 9_000_000);
            moved.extend(head.iter().chain(rest));
        });
        let read = crate::RecordIter::new(&moved, 2, Offset(5), 9_001_000);
        let plain: Vec<_> = batch.iter().map(Result::unwrap).collect();
        assert_eq!(read.map(Result::unwrap).collect::<Vec<_>>(), plain);
        for cut in 0..batch.records().len() {
            assert!(raw_records(&batch.records()[..cut], 2).any(|record| record.is_err()), "{cut}");
        }
    }

    #[test]
    fn a_header_name_that_is_not_utf8_hides_no_later_header() {
        let bytes = [24, 0, 0, 0, 1, 1, 4, 2, 0xff, 1, 2, b'a', 1];
        let record = raw_records(&bytes, 1).next().unwrap().unwrap();
        let names: Vec<_> = record.value_and_headers().unwrap().1.map(|header| header.key).collect();
        assert_eq!(names, ["\u{fffd}", "a"]);
    }
}
