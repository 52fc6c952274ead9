//! Reads an audit log backwards, a bounded part at a time.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// One read. Longer lines are skipped.
const WINDOW_BYTES: usize = 256 << 10;
/// Reads in one call.
const WINDOWS_MAX: usize = 16;

/// A position in an audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuditPosition {
    /// The file's inode, which shows a rotation.
    pub file: u64,
    /// The number of bytes before the position.
    pub offset: u64,
}

pub(crate) fn read_back(
    path: &Path,
    before: Option<AuditPosition>,
    mut each: impl FnMut(AuditPosition, &str) -> ControlFlow<()>,
) -> io::Result<AuditPosition> {
    match path.metadata() {
        // After a rotation there is no file until the next event.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(AuditPosition { file: 0, offset: 0 });
        }
        // Opening a pipe could block, and reading it would take lines from its reader.
        Ok(found) if !found.is_file() => return Err(io::Error::other("it is not a regular file")),
        _ => {}
    }
    let file = File::open(path)?;
    let end = file.metadata().map(|it| AuditPosition { file: it.ino(), offset: it.len() })?;
    let mut at = before.unwrap_or(end);
    if at.file != end.file || at.offset > end.offset {
        return Err(io::Error::other("it has been rotated; start again with the newest events"));
    }
    let mut buffer = vec![0; WINDOW_BYTES];
    for _ in 0..WINDOWS_MAX {
        let window = &mut buffer[..usize::try_from(at.offset).unwrap_or(usize::MAX).min(WINDOW_BYTES)];
        let start = at.offset - window.len() as u64;
        file.read_exact_at(window, start)?;
        for line in window.split_inclusive(|byte| *byte == b'\n').rev() {
            let after = at;
            let is_cut = start > 0 && at.offset - line.len() as u64 == start;
            if is_cut && line.len() < window.len() {
                break;
            }
            at.offset -= line.len() as u64;
            let text = line.strip_suffix(b"\n").filter(|_| !is_cut).and_then(|it| str::from_utf8(it).ok());
            if text.is_some_and(|text| each(after, text).is_break()) {
                return Ok(at);
            }
        }
    }
    Ok(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_whole_line_is_read_once_in_bounded_calls() {
        let path = std::env::temp_dir().join(format!("audit-{}", crate::random_text()));
        let lines = |range: std::ops::Range<u32>| range.map(|n| format!("{n:0999}\n")).collect::<String>();
        let long = "x".repeat(WINDOW_BYTES * 2 + 7);
        std::fs::write(&path, format!("{}{long}\n{}torn", lines(0..300), lines(300..5_000))).unwrap();
        let (mut seen, mut at, mut calls) = (Vec::<u32>::new(), None, 0);
        while at.is_none_or(|it: AuditPosition| it.offset > 0) {
            let read = read_back(&path, at, |_, line| {
                seen.push(line.parse().unwrap());
                if seen.len() == 3 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            (at, calls) = (Some(read.unwrap()), calls + 1);
        }
        assert_eq!((seen, calls), ((0..5_000).rev().collect(), 3));
        let rotated = at.map(|it| AuditPosition { file: it.file + 1, offset: 10 });
        assert!(read_back(&path, rotated, |_, _| unreachable!()).is_err());
        std::fs::remove_file(&path).unwrap();
        assert_eq!(read_back(&path, None, |_, _| unreachable!()).unwrap().offset, 0);
        assert!(read_back(&std::env::temp_dir(), None, |_, _| unreachable!()).is_err());
    }
}
