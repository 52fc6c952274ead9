//! What the bare broker writes with: files without names for direct, synced writes, and an aligned buffer.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Mode, OFlags};

pub(crate) const PAGE: usize = 4_096;
/// A larger group takes several writes.
pub(crate) const WRITE_BYTES_MAX: usize = 2 << 20;

pub(crate) fn create_in(directory: &Path) -> Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::DIRECT | OFlags::DSYNC | OFlags::CLOEXEC;
    let file = rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR)
        .with_context(|| format!("creating a file for direct I/O in {}", directory.display()))?;
    Ok(file.into())
}

/// Up to [`WRITE_BYTES_MAX`] bytes that wait to be written.
#[derive(Debug)]
pub(crate) struct WriteBuffer {
    bytes: Vec<u8>,
    /// The first byte that is aligned for direct I/O.
    start: usize,
    length: usize,
}

impl WriteBuffer {
    pub(crate) fn new() -> Self {
        let bytes = vec![0; WRITE_BYTES_MAX + PAGE];
        Self { start: bytes.as_ptr().align_offset(PAGE), bytes, length: 0 }
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.bytes[self.start..][..self.length]
    }

    /// The content, padded to whole pages.
    pub(crate) fn pages(&self) -> &[u8] {
        &self.bytes[self.start..][..self.length.next_multiple_of(PAGE)]
    }

    /// Append as much as fits, and return the rest.
    pub(crate) fn fill<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let (now, later) = bytes.split_at(bytes.len().min(WRITE_BYTES_MAX - self.length));
        self.bytes[self.start + self.length..][..now.len()].copy_from_slice(now);
        self.length += now.len();
        later
    }

    /// Drop all but the last `count` bytes.
    pub(crate) fn keep_last(&mut self, count: usize) {
        let end = self.start + self.length;
        self.bytes.copy_within(end - count..end, self.start);
        self.length = count;
    }
}
