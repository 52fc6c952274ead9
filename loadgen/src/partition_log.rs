//! The bytes that Millrace writes for a partition, and nothing else. Unlike Millrace, it blocks, and it does not prewrite or reserve blocks.
//!
//! A large append extends the partition's file. Small ones go to the shared journal first, and to the file once enough have collected.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::direct_file::{PAGE, WriteBuffer, create_in};
use crate::group_commit::GroupCommit;

/// These two are the thresholds of Millrace's journal.
const JOURNALED_BYTES_MAX: usize = 16 << 10;
const FLUSH_BYTES: usize = 128 << 10;
/// A file of this size is deleted, and a new one begun.
const FILE_BYTES_MAX: u64 = 4 << 30;

#[derive(Debug)]
pub(crate) struct PartitionLog {
    directory: PathBuf,
    file: File,
    /// Where the buffer begins in the file.
    position: u64,
    buffer: WriteBuffer,
    /// Bytes at the end of the buffer that neither the file nor the journal has.
    fresh: usize,
}

impl PartitionLog {
    pub(crate) fn create_in(directory: &Path) -> Result<Self> {
        let (file, buffer) = (create_in(directory)?, WriteBuffer::new());
        Ok(Self { directory: directory.to_owned(), file, position: 0, buffer, fresh: 0 })
    }

    pub(crate) fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        loop {
            let rest = self.buffer.fill(bytes);
            self.fresh += bytes.len() - rest.len();
            if rest.is_empty() {
                return Ok(());
            }
            self.write()?;
            bytes = rest;
        }
    }

    /// Make what was added durable, or leave that to the next commit of `journal`.
    pub(crate) fn commit(&mut self, journal: &mut GroupCommit) -> Result<()> {
        let content = self.buffer.content();
        if self.fresh > JOURNALED_BYTES_MAX || content.len() >= FLUSH_BYTES {
            return self.write();
        }
        journal.add(&content[content.len() - std::mem::take(&mut self.fresh)..])
    }

    fn write(&mut self) -> Result<()> {
        if self.position >= FILE_BYTES_MAX {
            (self.file, self.position) = (create_in(&self.directory)?, 0);
        }
        self.file.write_all_at(self.buffer.pages(), self.position).context("a durable write")?;
        let length = self.buffer.content().len();
        // The last page is written again when it has more.
        self.buffer.keep_last(length % PAGE);
        self.position += u64::try_from(length - length % PAGE)?;
        self.fresh = 0;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_appends_reach_the_file_in_order() {
        let directory = std::env::current_exe().unwrap().with_file_name("");
        let mut journal = GroupCommit::create_in(&directory).unwrap();
        let mut log = PartitionLog::create_in(&directory).unwrap();
        let mut expected = Vec::new();
        for (length, is_written) in
            [(1_000, false), (20_000, true), (16_000, false), (3 << 20, true), (70_001, true)]
        {
            let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
            log.add(&bytes).unwrap();
            log.commit(&mut journal).unwrap();
            expected.extend(bytes);
            assert_eq!(log.file.metadata().unwrap().len() >= expected.len() as u64, is_written, "{length}");
        }
        rustix::fs::fcntl_setfl(&log.file, rustix::fs::OFlags::empty()).unwrap();
        let mut read = vec![0; expected.len()];
        log.file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == expected);
    }
}
