//! Packing records again: what the cleaner leaves of a batch, and what a topic wants in another codec. Every frame is one that Apache Kafka reads.

use std::io::{self, BufWriter, IntoInnerError, Write};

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
pub(crate) fn compress(packing: Packing, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    if packing.codec == Compression::Zstd {
        // It fits its memory to a size that it knows.
        return out.write_all(&zstd::bulk::compress(plain, packing.level.unwrap_or(ZSTD_LEVEL))?);
    }
    compress_written(packing, out, |encoder| encoder.write_all(plain))
}

/// Append what `write` writes, packed, to `out`.
pub(crate) fn compress_written(
    Packing { codec, level }: Packing,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let unsigned = level.and_then(|level| u32::try_from(level).ok());
    match codec {
        Compression::None => write(out),
        Compression::Gzip => {
            let level = unsigned.map(flate2::Compression::new).unwrap_or_default();
            in_blocks(flate2::write::GzEncoder::new(out, level), write)?.finish().map(drop)
        }
        Compression::Snappy => {
            out.extend_from_slice(SNAPPY_JAVA_HEADER);
            in_blocks(SnappyBlocks { encoder: snap::raw::Encoder::new(), out }, write).map(drop)
        }
        Compression::Lz4 => {
            let encoder = lz4::EncoderBuilder::new()
                .level(unsigned.filter(|level| *level != LZ4_FAST).unwrap_or(0))
                .block_mode(lz4::BlockMode::Independent)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .build(out)?;
            in_blocks(encoder, write)?.finish().1
        }
        Compression::Zstd => {
            in_blocks(zstd::Encoder::new(out, level.unwrap_or(ZSTD_LEVEL))?, write)?.finish().map(drop)
        }
    }
}

/// Hand what `write` writes to an encoder, small records together.
fn in_blocks<W: Write>(encoder: W, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<W> {
    let mut blocks = BufWriter::with_capacity(BLOCK_BYTES, encoder);
    write(&mut blocks)?;
    blocks.into_inner().map_err(IntoInnerError::into_error)
}

/// Makes a block of each write, in the framing of snappy-java.
struct SnappyBlocks<'a> {
    encoder: snap::raw::Encoder,
    out: &'a mut Vec<u8>,
}

impl Write for SnappyBlocks<'_> {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let part = &plain[..plain.len().min(BLOCK_BYTES)];
        let block = self.encoder.compress_vec(part).map_err(io::Error::other)?;
        let length = u32::try_from(block.len()).expect("blocks are small");
        self.out.extend_from_slice(&length.to_be_bytes());
        self.out.extend_from_slice(&block);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The magic, the version, and the oldest version that reads it.
const SNAPPY_JAVA_HEADER: &[u8] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
/// As snappy-java's.
const BLOCK_BYTES: usize = 32 << 10;

/// Kafka's default, for which it takes the fast compressor.
const LZ4_FAST: u32 = 9;
/// Kafka's default.
const ZSTD_LEVEL: i32 = 3;
