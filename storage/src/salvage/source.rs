//! The bytes of a segment as a start would see them: its file, with what the journals add.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::failed;
use super::journal::Part;
use crate::StorageError;
use crate::segment::PAGE;
use crate::segment::tail::to_u64;

const WINDOW: usize = 1 << 20;

/// `EIO`, and the two errors with which file systems report a bad checksum of their own.
const UNREADABLE: [i32; 3] = [5, 74, 117];

/// Where a segment's bytes come from.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) parts: Vec<Part>,
}

pub(super) struct Reader<'a> {
    source: &'a Source,
    file: Option<(File, u64)>,
    pub(super) length: u64,
    window: (u64, Vec<u8>),
}

impl Source {
    /// A file that is missing counts as empty.
    pub(super) fn open(&self) -> Result<Reader<'_>, StorageError> {
        let file = match File::open(&self.path).and_then(|file| Ok((file.metadata()?.len(), file))) {
            Ok((length, file)) => Some((file, length)),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(StorageError::io("open", &self.path, &error)),
        };
        let ends = self.parts.iter().map(|part| part.position + to_u64(part.bytes.len()));
        let length = ends.chain(file.as_ref().map(|(_, length)| *length)).max().unwrap_or(0);
        Ok(Reader { source: self, file, length, window: (0, Vec::new()) })
    }
}

impl Reader<'_> {
    /// These bytes, or fewer at the end. Pages that the disk cannot read are zeros.
    pub(super) fn read(&mut self, position: u64, length: usize) -> Result<&[u8], StorageError> {
        let available = usize::try_from(self.length.saturating_sub(position)).unwrap_or(usize::MAX);
        let length = length.min(available);
        let at = position.checked_sub(self.window.0).and_then(|at| usize::try_from(at).ok());
        if let Some(at) = at.filter(|at| at.saturating_add(length) <= self.window.1.len()) {
            return Ok(&self.window.1[at..at + length]);
        }
        self.window = (position, self.load(position, length.max(WINDOW).min(available))?);
        Ok(&self.window.1[..length])
    }

    fn load(&self, start: u64, length: usize) -> Result<Vec<u8>, StorageError> {
        let (mut bytes, end) = (vec![0; length], start + to_u64(length));
        let within = |from: u64, to: u64| {
            let index = |position: u64| usize::try_from(position.clamp(start, end) - start).unwrap_or(length);
            index(from)..index(to.max(from))
        };
        if let Some((file, file_length)) = &self.file
            && file.read_exact_at(&mut bytes[within(start, *file_length)], start).is_err()
        {
            for page in (start / PAGE..end.min(*file_length).div_ceil(PAGE)).map(|page| page * PAGE) {
                let part = &mut bytes[within(page, (page + PAGE).min(*file_length))];
                match file.read_exact_at(part, page.max(start)) {
                    Err(error) if error.raw_os_error().is_some_and(|it| UNREADABLE.contains(&it)) => {
                        part.fill(0)
                    }
                    read => read.map_err(failed("read", &self.source.path))?,
                }
            }
        }
        for part in &self.source.parts {
            let target = &mut bytes[within(part.position, part.position + to_u64(part.bytes.len()))];
            let skipped = usize::try_from(start.saturating_sub(part.position)).unwrap_or(usize::MAX);
            if !target.is_empty() {
                target.copy_from_slice(&part.bytes[skipped..][..target.len()]);
            }
        }
        Ok(bytes)
    }
}
