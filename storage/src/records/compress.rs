//! Packing records again: what the cleaner leaves of a batch, and what a topic wants in another codec. Every frame is one that Apache Kafka reads.

use std::io::{self, Write as _};

use model::{Compression, RecordBatch};

/// How records are packed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packing {
    /// By what.
    pub codec: Compression,
    /// How hard, in the codec's own numbers; `None` for Kafka's default.
    pub level: Option<i32>,
}

impl From<Compression> for Packing {
    fn from(codec: Compression) -> Self {
        Self { codec, level: None }
    }
}

/// The same batch, packed otherwise, if its records have no more than `plain_bytes_max`.
pub(crate) fn repack(
    batch: &RecordBatch<'_>,
    packing: Packing,
    plain_bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let mut out = batch.bytes()[..RecordBatch::HEADER_SIZE].to_vec();
    compress(packing, &crate::records::decompress::records(batch, plain_bytes_max)?, &mut out)?;
    out[21..23].copy_from_slice(&(batch.attributes() & !7 | packing.codec.bits()).to_be_bytes());
    seal(&mut out);
    Ok(out)
}

/// Put length and checksum into a finished batch.
pub(crate) fn seal(batch: &mut [u8]) {
    let length = i32::try_from(batch.len() - RecordBatch::LOG_OVERHEAD).expect("batches are smaller");
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&batch[RecordBatch::CRC_START..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Append `plain`, packed, to `out`.
pub(crate) fn compress(Packing { codec, level }: Packing, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let unsigned = level.and_then(|level| u32::try_from(level).ok());
    match codec {
        Compression::None => out.extend_from_slice(plain),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(
                out,
                unsigned.map(flate2::Compression::new).unwrap_or_default(),
            );
            encoder.write_all(plain)?;
            encoder.finish()?;
        }
        Compression::Snappy => snappy(plain, out)?,
        Compression::Lz4 => {
            let level = unsigned.filter(|level| *level != LZ4_FAST).unwrap_or(0);
            let mut encoder = lz4::EncoderBuilder::new()
                .level(level)
                .block_mode(lz4::BlockMode::Independent)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(out)?;
            encoder.write_all(plain)?;
            encoder.finish().1?;
        }
        Compression::Zstd => {
            out.extend_from_slice(&zstd::bulk::compress(plain, level.unwrap_or(ZSTD_LEVEL))?)
        }
    }
    Ok(())
}

/// Blocks in the framing of snappy-java.
fn snappy(plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    out.extend_from_slice(SNAPPY_JAVA_HEADER);
    let mut encoder = snap::raw::Encoder::new();
    for part in plain.chunks(SNAPPY_BLOCK_BYTES) {
        let block = encoder.compress_vec(part).map_err(io::Error::other)?;
        let length = u32::try_from(block.len()).expect("blocks are small");
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&block);
    }
    Ok(())
}

/// The magic, the version, and the oldest version that reads it.
const SNAPPY_JAVA_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

/// Kafka's default, for which it takes the fast compressor.
const LZ4_FAST: u32 = 9;
/// Kafka's default.
const ZSTD_LEVEL: i32 = 3;
