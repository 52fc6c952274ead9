//! Appends lines to a file on a thread of its own, so that recording one never waits for a disk.

use std::fs::File;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::audit_reader::{self, AuditPosition};

/// Lines that do not fit while the file is slow or unwritable are counted, and the count is written in their place.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The pause after each write, which collects lines and spaces out retries.
const PAUSE: Duration = Duration::from_millis(100);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A file of JSON lines. It is opened for each write, so it can be rotated by renaming it.
pub struct AuditLog {
    path: PathBuf,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: String,
    dropped: u64,
    is_writing: bool,
}

impl AuditLog {
    /// A log that keeps its lines until [`AuditLog::start`].
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self { path, queue: Mutex::default(), changed: Condvar::new() }
    }

    /// Start writing. `on_error` is called when writes begin to fail.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn start(self: &Arc<Self>, on_error: impl Fn(io::Error) + Send + 'static) -> io::Result<()> {
        self.open()?;
        let log = Arc::clone(self);
        std::thread::Builder::new().name("audit".into()).spawn(move || log.write_forever(on_error)).map(drop)
    }

    /// Add a line, which must not contain a line break.
    pub fn record(&self, line: &str) {
        let mut queue = self.lock();
        if queue.dropped > 0 || queue.lines.len() + line.len() >= WAITING_BYTES_MAX {
            queue.dropped += 1;
        } else {
            queue.lines.extend([line, "\n"]);
        }
        self.changed.notify_all();
    }

    /// Wait until all lines are written, for at most two seconds.
    pub fn flush(&self) {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
        drop(self.changed.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, is_busy));
    }

    /// Pass the lines before a position, or before the end, to `each`, newest first and each with the position after it. Stops when
    /// `each` breaks or after 4 MiB, and returns where to continue. It blocks.
    ///
    /// # Errors
    /// The file cannot be read, or has been rotated since `before` was returned.
    pub fn read_back(
        &self,
        before: Option<AuditPosition>,
        each: impl FnMut(AuditPosition, &str) -> ControlFlow<()>,
    ) -> io::Result<AuditPosition> {
        audit_reader::read_back(&self.path, before, each)
    }

    fn write_forever(&self, on_error: impl Fn(io::Error)) {
        loop {
            let waited =
                self.changed.wait_while(self.lock(), |queue| queue.lines.is_empty() && queue.dropped == 0);
            let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
            let (mut lines, dropped) = (std::mem::take(&mut queue.lines), std::mem::take(&mut queue.dropped));
            queue.is_writing = true;
            drop(queue);
            if dropped > 0 {
                lines += &format!("{{\"event\":\"lines_dropped\",\"count\":{dropped}}}\n");
            }
            let mut rest = lines.as_bytes();
            if let Err(error) = self.append(&mut rest) {
                on_error(error);
                while self.append(&mut rest).is_err() {
                    std::thread::sleep(PAUSE);
                }
            }
            self.lock().is_writing = false;
            self.changed.notify_all();
            std::thread::sleep(PAUSE);
        }
    }

    /// Write `rest`, and leave in it what an error has kept from the file.
    fn append(&self, rest: &mut &[u8]) -> io::Result<()> {
        let mut file = self.open()?;
        while !rest.is_empty() {
            *rest = &rest[file.write(rest)?..];
        }
        Ok(())
    }

    fn open(&self) -> io::Result<File> {
        File::options().create(true).append(true).mode(0o640).open(&self.path)
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_counted_and_a_renamed_file_is_replaced() {
        let path = std::env::temp_dir().join(format!("audit-{}", crate::random_text()));
        let (log, long) = (Arc::new(AuditLog::new(path.clone())), "x".repeat(WAITING_BYTES_MAX));
        ["first", &long, "third"].into_iter().for_each(|line| log.record(line));
        log.start(|error| panic!("{error}")).unwrap();
        log.flush();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "first\n{\"event\":\"lines_dropped\",\"count\":2}\n"
        );
        std::fs::remove_file(&path).unwrap();
        log.record("fourth");
        log.flush();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "fourth\n");
        std::fs::remove_file(&path).unwrap();
    }
}
