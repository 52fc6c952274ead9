//! Reads a batch as a stream, one record at a time.
//!
//! The storage layer's reader must hold any record that the broker accepts, which can be 256 MiB. This one skips the
//! content of a record that is too large to show, and continues with the next.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::ops::Range;

use model::{Compression, RecordBatch, TimestampType};

/// The largest record whose content is read.
pub const RECORD_BYTES_MAX: usize = 16 << 20;
/// The broker accepts no batch that decompresses to more.
const BATCH_BYTES_MAX: u64 = 256 << 20;
/// The largest zstd window, which is that of level 20, and the largest snappy block.
const WINDOW_LOG_MAX: u32 = 25;
const SNAPPY_JAVA_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_JAVA_HEADER_BYTES: usize = 16;

/// A record of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Its offset in the partition.
    pub offset: i64,
    /// Milliseconds since 1970, as a consumer sees them.
    pub timestamp: i64,
    /// The encoded size of its key, value and headers.
    pub size: usize,
    /// Empty if the record is too large.
    body: Vec<u8>,
}

/// The key, value and headers of a record.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The number of headers.
    pub header_count: usize,
    headers: &'a [u8],
}

impl Stored {
    /// Parse the record.
    ///
    /// # Errors
    /// It is too large or malformed.
    pub fn content(&self) -> io::Result<Content<'_>> {
        if self.size > RECORD_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the record is larger than {} MiB",
                RECORD_BYTES_MAX >> 20
            )));
        }
        let rest = &mut &self.body[..];
        let content = Content {
            key: nullable(rest)?,
            value: nullable(rest)?,
            header_count: length(rest)?,
            headers: rest,
        };
        if content.headers().count() == content.header_count { Ok(content) } else { Err(malformed()) }
    }
}

impl<'a> Content<'a> {
    /// The name and value of each header. Nothing is allocated, however many there are.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.headers;
        (0..self.header_count)
            .map_while(move |_| Some((nullable(&mut rest).ok()??, nullable(&mut rest).ok()?)))
    }
}

/// The uncompressed records of a batch as a whole.
///
/// # Errors
/// The batch is malformed, or has more than [`RECORD_BYTES_MAX`].
pub fn decompressed<'a>(batch: &RecordBatch<'a>) -> io::Result<Cow<'a, [u8]>> {
    let mut all = Vec::new();
    Records::new(*batch)?.stream.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut all)?;
    if all.len() > RECORD_BYTES_MAX {
        return Err(io::Error::other("it is too large for the console; use the command line"));
    }
    Ok(all.into())
}

/// The records of one batch.
pub struct Records<'a> {
    batch: RecordBatch<'a>,
    stream: io::Take<Box<dyn BufRead + 'a>>,
    left: i32,
}

impl<'a> Records<'a> {
    /// Start at the first record.
    ///
    /// # Errors
    /// The checksum is wrong, or the codec is unknown.
    pub fn new(batch: RecordBatch<'a>) -> io::Result<Self> {
        batch.verify_crc().map_err(io::Error::other)?;
        let codec = batch.compression().ok_or_else(|| io::Error::other("unknown compression codec"))?;
        let stream = decompress(codec, batch.records())?.take(BATCH_BYTES_MAX);
        Ok(Self { batch, stream, left: batch.record_count() })
    }

    /// The decompressed bytes so far, including skipped records.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        BATCH_BYTES_MAX - self.stream.limit()
    }

    /// The next record with one of these offsets. Do not call it again after `None` or an error.
    ///
    /// # Errors
    /// The batch is malformed, or needs too much memory.
    pub fn next_in(&mut self, offsets: &Range<i64>) -> io::Result<Option<Stored>> {
        while self.left > 0 {
            self.left -= 1;
            let total = length(&mut self.stream)?;
            let record = &mut (&mut self.stream).take(total as u64);
            let (_attributes, time_delta) = (byte(record)?, varint(record)?);
            let offset = self.batch.base_offset().0.wrapping_add(varint(record)?);
            if offset >= offsets.end {
                break;
            }
            let size = usize::try_from(record.limit()).map_err(io::Error::other)?;
            let mut body =
                vec![0; if offset >= offsets.start && size <= RECORD_BYTES_MAX { size } else { 0 }];
            record.read_exact(&mut body)?;
            while record.limit() > 0 {
                match record.fill_buf()?.len() {
                    0 => return Err(malformed()),
                    skipped => record.consume(skipped),
                }
            }
            if offset >= offsets.start {
                let timestamp = match self.batch.timestamp_type() {
                    TimestampType::LogAppendTime => self.batch.max_timestamp(),
                    TimestampType::CreateTime => self.batch.base_timestamp().wrapping_add(time_delta),
                };
                return Ok(Some(Stored { offset, timestamp, size, body }));
            }
        }
        Ok(None)
    }
}

fn decompress(codec: Compression, bytes: &[u8]) -> io::Result<Box<dyn BufRead + '_>> {
    Ok(match codec {
        Compression::None => Box::new(bytes),
        Compression::Gzip => Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(bytes))),
        Compression::Lz4 => Box::new(BufReader::new(lz4_flex::frame::FrameDecoder::new(bytes))),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(bytes)?;
            decoder.window_log_max(WINDOW_LOG_MAX)?;
            Box::new(BufReader::new(decoder))
        }
        Compression::Snappy if bytes.starts_with(SNAPPY_JAVA_MAGIC) => {
            let rest = bytes.get(SNAPPY_JAVA_HEADER_BYTES..).ok_or_else(malformed)?;
            Box::new(BufReader::new(SnappyJava { rest, block: Cursor::default() }))
        }
        Compression::Snappy => Box::new(snappy_block(bytes)?),
    })
}

/// The stream of snappy-java, in which each block follows its length.
struct SnappyJava<'a> {
    rest: &'a [u8],
    block: Cursor<Vec<u8>>,
}

impl Read for SnappyJava<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.fill_buf()?.is_empty() && !self.rest.is_empty() {
            let mut size = [0; 4];
            self.rest.read_exact(&mut size)?;
            self.block = snappy_block(
                self.rest.split_off(..u32::from_be_bytes(size) as usize).ok_or_else(malformed)?,
            )?;
        }
        self.block.read(buffer)
    }
}

fn snappy_block(bytes: &[u8]) -> io::Result<Cursor<Vec<u8>>> {
    if snap::raw::decompress_len(bytes)? > 1 << WINDOW_LOG_MAX {
        return Err(io::Error::other("a snappy block needs too much memory"));
    }
    Ok(Cursor::new(snap::raw::Decoder::new().decompress_vec(bytes)?))
}

fn malformed() -> io::Error {
    io::Error::other("the data is malformed")
}

fn byte(stream: &mut impl BufRead) -> io::Result<u8> {
    let first = *stream.fill_buf()?.first().ok_or_else(malformed)?;
    stream.consume(1);
    Ok(first)
}

/// A variable-length integer in zigzag encoding.
pub(crate) fn varint(stream: &mut impl BufRead) -> io::Result<i64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let next = byte(stream)?;
        value |= u64::from(next & 0x7f) << shift;
        if next < 0x80 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(malformed())
}

fn length(stream: &mut impl BufRead) -> io::Result<usize> {
    usize::try_from(varint(stream)?).map_err(|_| malformed())
}

fn nullable<'a>(rest: &mut &'a [u8]) -> io::Result<Option<&'a [u8]>> {
    usize::try_from(varint(rest)?).ok().map(|size| rest.split_off(..size).ok_or_else(malformed)).transpose()
}

#[cfg(test)]
mod tests {
    use model::{Offset, RecordBatchBuilder};

    use super::*;

    #[test]
    fn a_huge_record_is_skipped_and_its_neighbors_are_read() {
        let bytes = RecordBatchBuilder::new(Offset(10))
            .record(1, None, None)
            .record(2, None, Some(&vec![0; RECORD_BYTES_MAX]))
            .record_with_headers(3, Some(b""), None, &[("a", None), ("a", Some(b"\xff"))])
            .record(4, None, None)
            .build();
        let mut records = Records::new(RecordBatch::parse(&bytes).unwrap()).unwrap();
        let mut next = || records.next_in(&(11..13)).unwrap();
        let (huge, small) = (next().unwrap(), next().unwrap());
        assert_eq!((huge.offset, huge.body.capacity(), huge.content().is_err()), (11, 0, true));
        let content = small.content().unwrap();
        assert_eq!((small.timestamp, content.key, content.value), (3, Some(&b""[..]), None));
        assert_eq!(Vec::from_iter(content.headers()), [(&b"a"[..], None), (b"a", Some(&b"\xff"[..]))]);
        assert_eq!(next(), None);
    }

    #[test]
    fn snappy_java_streams_are_read_and_huge_windows_are_refused() {
        let read = |codec, bytes: &[u8]| decompress(codec, bytes).and_then(io::read_to_string);
        let stream = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\0\0\0\x03\x01\0a\0\0\0\x01\0\0\0\0\x03\x01\0b";
        assert_eq!(read(Compression::Snappy, stream).unwrap(), "ab");
        assert!(read(Compression::Snappy, &stream[..stream.len() - 1]).is_err());
        for (codec, bytes) in [
            (Compression::Snappy, &b"\xff\xff\xff\xff\x07"[..]),
            (Compression::Zstd, b"\x28\xb5\x2f\xfd\0\x88\x01\0\0"),
        ] {
            assert!(read(codec, bytes).unwrap_err().to_string().contains("too much memory"));
        }
    }
}
