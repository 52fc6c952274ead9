//! The I/O that a broker needs for durable acknowledgements: one direct, synced write for a group of requests. It blocks.
//!
//! The file is a ring of written blocks, so no write allocates. Nothing can be read back.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};

use crate::direct_file::{WRITE_BYTES_MAX, WriteBuffer, create_in};

const FILE_BYTES: u64 = 32 << 20;

/// A file without a name, and the bytes that wait to be written to it.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    file: File,
    position: u64,
    buffer: WriteBuffer,
}

impl GroupCommit {
    pub(crate) fn create_in(directory: &Path) -> Result<Self> {
        let mut this = Self { file: create_in(directory)?, position: 0, buffer: WriteBuffer::new() };
        let filler = vec![0x5a; WRITE_BYTES_MAX];
        while this.position < FILE_BYTES {
            this.add(&filler)?;
            this.commit()?;
        }
        Ok(this)
    }

    pub(crate) fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        loop {
            bytes = self.buffer.fill(bytes);
            if bytes.is_empty() {
                return Ok(());
            }
            self.commit()?;
        }
    }

    /// Return when all that was added is on stable storage. After an error it is still waiting.
    pub(crate) fn commit(&mut self) -> Result<()> {
        let pages = self.buffer.pages();
        let length = u64::try_from(pages.len())?;
        if self.position + length > FILE_BYTES {
            self.position = 0;
        }
        self.file.write_all_at(pages, self.position).context("a durable write")?;
        self.position += length;
        self.buffer.keep_last(0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_larger_than_the_buffer_reaches_the_file_whole() {
        let directory = std::env::current_exe().unwrap().with_file_name("");
        let mut log = GroupCommit::create_in(&directory).unwrap();
        let bytes: Vec<u8> = (0..=250).cycle().take(WRITE_BYTES_MAX + 10_000).collect();
        for part in bytes.chunks(70_000) {
            log.add(part).unwrap();
        }
        log.commit().unwrap();
        rustix::fs::fcntl_setfl(&log.file, rustix::fs::OFlags::empty()).unwrap();
        let mut read = vec![0; bytes.len()];
        log.file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == bytes);
        assert_eq!(log.file.metadata().unwrap().len(), FILE_BYTES);
    }
}
