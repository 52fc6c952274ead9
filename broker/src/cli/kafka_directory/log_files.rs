//! Reads the segments of a log without opening it: opening recovers the log, which writes.

use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use model::{Offset, RecordBatch};

/// Kafka's batches of metadata have at most 8 MiB.
const BATCH_BYTES_MAX: usize = 128 << 20;

pub(super) type Visit<'a> = dyn FnMut(&RecordBatch<'_>) -> anyhow::Result<()> + 'a;

/// The segments of a log, by base offset.
pub(super) struct LogFiles(Vec<(Offset, PathBuf)>);

impl LogFiles {
    pub(super) fn list(dir: &Path) -> anyhow::Result<Self> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))? {
            let path = entry?.path();
            let base = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log")?.parse().ok());
            segments.extend(base.map(|base| (Offset(base), path)));
        }
        segments.sort_unstable();
        Ok(Self(segments))
    }

    /// The base offset of the first segment.
    pub(super) fn start(&self) -> Option<Offset> {
        self.0.first().map(|(base, _)| *base)
    }

    /// Visit every batch that ends after `from`. An incomplete write at the end of a segment is skipped.
    ///
    /// # Errors
    /// A segment is damaged or cannot be read, or `visit` fails. The later batches are still visited, as far as they can be found, and the
    /// first error is returned.
    pub(super) fn read(&self, from: Offset, visit: &mut Visit<'_>) -> anyhow::Result<()> {
        let first = self.0.partition_point(|(base, _)| *base <= from).saturating_sub(1);
        let mut outcome = Ok(());
        for (_, path) in &self.0[first..] {
            let read = read_segment(path, from, visit).with_context(|| path.display().to_string());
            outcome = outcome.and(read);
        }
        outcome
    }
}

fn read_segment(path: &Path, from: Offset, visit: &mut Visit<'_>) -> anyhow::Result<()> {
    let file = File::open(path)?;
    let mut left = usize::try_from(file.metadata()?.len())?;
    let (mut file, mut header, mut bytes) = (BufReader::new(file), [0; RecordBatch::HEADER_SIZE], Vec::new());
    let mut outcome = Ok(());
    while left >= header.len() {
        file.read_exact(&mut header)?;
        // The padding of a preallocated segment.
        if header.iter().all(|byte| *byte == 0) {
            break;
        }
        let size = RecordBatch::peek_size(&header)?;
        ensure!(size <= BATCH_BYTES_MAX, "a batch claims to have {size} bytes");
        let Some(rest) = left.checked_sub(size) else { break };
        left = rest;
        if RecordBatch::peek_offsets(&header).1 <= from {
            file.seek_relative(i64::try_from(size - header.len())?)?;
            continue;
        }
        bytes.resize(size, 0);
        bytes[..header.len()].copy_from_slice(&header);
        file.read_exact(&mut bytes[header.len()..])?;
        let batch = RecordBatch::parse(&bytes)?;
        let visited = match batch.verify_crc() {
            Err(_) if left == 0 => break,
            Err(error) => Err(error.into()),
            Ok(()) => visit(&batch),
        };
        outcome = outcome.and(visited.with_context(|| format!("offset {}", batch.base_offset())));
    }
    outcome
}

#[cfg(test)]
mod tests {
    use model::RecordBatchBuilder;

    use super::*;

    #[test]
    fn the_batches_after_a_damaged_one_are_visited() {
        let batch = |base| {
            RecordBatchBuilder::new(Offset(base)).record(0, None, Some(&b"value"[..])).build().to_vec()
        };
        let dir = std::env::temp_dir().join(format!("millrace-log-files-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let mut damaged = batch(0);
        *damaged.last_mut().unwrap() ^= 1;
        fs::write(dir.join("0.log"), [damaged, batch(1)].concat()).unwrap();
        fs::write(dir.join("2.log"), batch(2)).unwrap();
        let mut visited = Vec::new();
        let read = LogFiles::list(&dir).unwrap().read(Offset::ZERO, &mut |batch| {
            visited.push(batch.base_offset());
            Ok(())
        });
        fs::remove_dir_all(&dir).unwrap();
        assert!(read.is_err());
        assert_eq!(visited, [Offset(1), Offset(2)]);
    }
}
