//! The I/O that a broker needs for durable acknowledgements: one direct, synced write for a group of requests. It blocks.
//!
//! The file is a ring of written blocks, so no write allocates. Nothing can be read back.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Mode, OFlags};

const PAGE: usize = 4_096;
/// A larger group takes several writes.
const WRITE_BYTES_MAX: usize = 2 << 20;
const FILE_BYTES: u64 = 32 << 20;

/// A file without a name, and the bytes that wait to be written to it.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    file: File,
    position: u64,
    buffer: Vec<u8>,
    /// The first byte of `buffer` that is aligned for direct I/O.
    start: usize,
    waiting: usize,
}

impl GroupCommit {
    pub(crate) fn create_in(directory: &Path) -> Result<Self> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
        let file = rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)
            .with_context(|| format!("creating a file for direct I/O in {}", directory.display()))?;
        let buffer = vec![0x5a; WRITE_BYTES_MAX + PAGE];
        let start = buffer.as_ptr().align_offset(PAGE);
        let mut this = Self { file: file.into(), position: 0, buffer, start, waiting: 0 };
        while this.position < FILE_BYTES {
            this.waiting = WRITE_BYTES_MAX;
            this.commit()?;
        }
        Ok(this)
    }

    pub(crate) fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            if self.waiting == WRITE_BYTES_MAX {
                self.commit()?;
            }
            let (now, later) = bytes.split_at(bytes.len().min(WRITE_BYTES_MAX - self.waiting));
            self.buffer[self.start + self.waiting..][..now.len()].copy_from_slice(now);
            self.waiting += now.len();
            bytes = later;
        }
        Ok(())
    }

    /// Return when all that was added is on stable storage. After an error it is still waiting.
    pub(crate) fn commit(&mut self) -> Result<()> {
        let length = self.waiting.next_multiple_of(PAGE);
        let pages = &self.buffer[self.start..][..length];
        let length = u64::try_from(length)?;
        if self.position + length > FILE_BYTES {
            self.position = 0;
        }
        self.file.write_all_at(pages, self.position).context("a durable write")?;
        (self.position, self.waiting) = (self.position + length, 0);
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
        rustix::fs::fcntl_setfl(&log.file, OFlags::empty()).unwrap();
        let mut read = vec![0; bytes.len()];
        log.file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == bytes);
        assert_eq!(log.file.metadata().unwrap().len(), FILE_BYTES);
    }
}
