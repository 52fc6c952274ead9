//! Files of the real disk: reads, writes and fdatasync in the ring, everything else on helper threads.

use std::cell::RefCell;
use std::fs;
use std::io::{self, Error, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::clock;
use super::device::Device;
use super::durable_write::{DurableChooser, LARGE_BYTES};
use super::fd::{Descriptor, check};
use super::helper::{Helper, Lane};
use super::pace::Pace;
use super::payload::{Parts, Payload};
use super::reactor::Reactor;
use super::volume::Volume;
use crate::buffer::{AlignedBuf, ChunkSlice, PAGE_SIZE, zeros};
use crate::effects::{File, WriteMode};
use crate::io_schedule::{IoClass, OPERATION_BYTES};
use crate::time::Monotonic;

/// Zeros that one job of a helper thread writes, so that other jobs get their turn.
const PREWRITE_JOB: u64 = 8 << 20;

/// Zeros in one write: the device does one after the other, and a batch that waits behind a large one is acknowledged late.
const PREWRITE_PIECE: usize = 128 << 10;

/// What the files of a thread need of its shard.
#[derive(Clone)]
pub(super) struct DiskContext {
    pub(super) reactor: Rc<Reactor>,
    pub(super) durable: Rc<DurableChooser>,
    pub(super) pace: Rc<Pace>,
}

thread_local! {
    /// The shard of this thread: a file belongs to none and uses the ring of the thread that asks.
    static CONTEXT: RefCell<Option<DiskContext>> = const { RefCell::new(None) };
}

/// Make a shard's reactor the one of this thread.
pub(super) fn set_context(context: Option<DiskContext>) {
    CONTEXT.set(context);
}

#[inline]
pub(super) fn context() -> io::Result<DiskContext> {
    CONTEXT
        .with_borrow(Clone::clone)
        .ok_or_else(|| Error::other("file I/O is only possible on a shard thread"))
}

/// An open file.
#[derive(Debug, Clone)]
pub struct UringFile {
    shared: Arc<Shared>,
    class: Option<IoClass>,
}

#[derive(Debug)]
struct Shared {
    fd: Arc<Descriptor>,
    path: PathBuf,
    direct: bool,
    is_on_ext4: bool,
    volume: &'static Volume,
    /// The tick in which the last operation that has ended was begun; 0 before the first.
    tick: AtomicU64,
    /// For a direct file, a second, buffered descriptor that only reads.
    buffered: OnceLock<Arc<Descriptor>>,
}

impl UringFile {
    pub(super) fn new(file: fs::File, path: &Path, direct: bool) -> Self {
        let (volume, is_on_ext4) = (Volume::of(path), is_on_ext4(&file));
        let fd = Arc::new(Descriptor::of_file(file.into(), volume));
        Self {
            shared: Arc::new(Shared {
                fd,
                path: path.to_owned(),
                direct,
                is_on_ext4,
                volume,
                tick: AtomicU64::new(0),
                buffered: OnceLock::new(),
            }),
            class: None,
        }
    }

    /// The name under which it was opened.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// The helper threads of its directory.
    pub(super) fn helper(&self, lane: Lane) -> &'static Helper {
        self.shared.volume.helper(lane)
    }

    /// A descriptor that reads through the page cache.
    pub(super) async fn buffered(&self) -> io::Result<Arc<Descriptor>> {
        if !self.shared.direct {
            return Ok(Arc::clone(&self.shared.fd));
        }
        if let Some(fd) = self.shared.buffered.get() {
            return Ok(Arc::clone(fd));
        }
        // By descriptor, not by path: the file may have been renamed.
        let path = format!("/proc/self/fd/{}", self.shared.fd.as_raw_fd());
        let shared = Arc::clone(&self.shared);
        self.helper(Lane::Urgent)
            .run_cancellable(move || {
                let fd = Arc::new(Descriptor::of_file(fs::File::open(path)?.into(), shared.volume));
                Ok(Arc::clone(shared.buffered.get_or_init(|| fd)))
            })
            .await
    }

    /// Whether an operation that begins in this tick may keep the thread in the kernel: the file system may have to note a
    /// new time of the file or to find its blocks, and to wait for its journal meanwhile, which waits for the disk. Behind
    /// another operation of the same tick all that has been done, unless the disk is so slow that even its flush may be
    /// waited for.
    fn may_block(&self, context: &DiskContext, tick: u64) -> bool {
        tick != self.shared.tick.load(Ordering::Relaxed) || context.pace.is_slow()
    }

    /// Note that an operation has ended, and return how long it took.
    fn note_ended(&self, context: &DiskContext, tick: u64, started: Monotonic) -> Duration {
        let now = clock::now();
        self.shared.tick.store(tick, Ordering::Relaxed);
        context.pace.note(started, now);
        now.since(started)
    }

    #[inline]
    fn check_alignment(&self, what: &str, values: &[u64]) -> io::Result<()> {
        match values.iter().find(|value| !value.is_multiple_of(PAGE_SIZE as u64)) {
            Some(value) if self.shared.direct => Err(self.misaligned(what, *value)),
            _ => Ok(()),
        }
    }

    #[cold]
    fn misaligned(&self, what: &str, value: u64) -> Error {
        let path = self.path().display();
        Error::new(
            ErrorKind::InvalidInput,
            format!("{what} of direct file {path}: {value} is not a multiple of {PAGE_SIZE}"),
        )
    }

    /// Run a blocking job with a plain handle of this file.
    async fn on_helper<T: Send + 'static>(
        &self,
        lane: Lane,
        job: impl FnOnce(&fs::File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.shared);
        self.helper(lane).run(move || with_file(&shared.fd, job)).await
    }

    async fn read_into(
        &self,
        buffer: AlignedBuf,
        offset: u64,
        length: usize,
    ) -> (io::Result<usize>, AlignedBuf) {
        match self.check_read(&buffer, offset, length) {
            Ok(context) => {
                let _awake = context.reactor.naps.stay_awake();
                let (tick, started) = (clock::tick(), clock::now());
                let worker = self.may_block(&context, tick);
                let direct = self.shared.direct.then(|| self.shared.volume.device());
                let class = self.class.unwrap_or(IoClass::ColdRead);
                let read = Piece { offset, length, direct, class, worker };
                let (done, buffer) = read_fully(&context.reactor, &self.shared.fd, buffer, read).await;
                if direct.is_some() && is_scheduled(length) {
                    // The wait for its turns says nothing about the disk.
                    self.shared.tick.store(tick, Ordering::Relaxed);
                } else {
                    self.note_ended(&context, tick, started);
                }
                (done, buffer)
            }
            Err(error) => (Err(error), buffer),
        }
    }

    fn check_read(&self, buffer: &AlignedBuf, offset: u64, length: usize) -> io::Result<DiskContext> {
        self.check_alignment("read", &[offset, length as u64])?;
        if length > buffer.capacity() {
            return Err(Error::new(ErrorKind::InvalidInput, "the read is longer than its buffer"));
        }
        context()
    }

    async fn write_slices(&self, slices: Vec<ChunkSlice>, offset: u64, mode: WriteMode) -> io::Result<()> {
        self.check_alignment("offset of a write", &[offset])?;
        let total: usize = slices.iter().map(ChunkSlice::write_len).sum();
        for slice in &slices {
            self.check_alignment("slice", &[slice.write_len() as u64, slice.as_ptr().addr() as u64])?;
        }
        if total == 0 {
            return Ok(());
        }
        let context = context()?;
        let _awake = context.reactor.naps.stay_awake();
        if let Some(class) = self.class {
            return Box::pin(self.write_in_turns(&context, class, slices, offset, mode)).await;
        }
        let durable = mode == WriteMode::Durable;
        // The first write after opening usually extends the file. On ext4, RWF_DSYNC then holds a kernel worker until the journal has
        // committed, and with few workers many such writes take a commit each. Separate syncs share one.
        let syncs_separately = self.shared.is_on_ext4 && self.shared.tick.load(Ordering::Relaxed) == 0;
        let choice = (durable && !syncs_separately).then(|| context.durable.choose(total));
        let dsync = choice.is_some_and(|choice| choice.dsync);
        let (tick, started) = (clock::tick(), clock::now());
        let _commit = self.shared.volume.device().begin_commit(total as u64, started);
        context.reactor.last_commit.set((started, total));
        let mut payload = Payload::Write {
            file: Arc::clone(&self.shared.fd),
            slices,
            done: 0,
            piece: total,
            offset,
            flags: if dsync { libc::RWF_DSYNC } else { 0 },
            worker: self.may_block(&context, tick),
            parts: Parts::default(),
        };
        let mut written = 0;
        let mut synced = !durable || dsync;
        let linked = !synced && total >= LARGE_BYTES;
        while written < total {
            if let Payload::Write { done, .. } = &mut payload {
                *done = written;
            }
            let (outcome, sync) = if linked {
                let sync = Payload::Sync { file: Arc::clone(&self.shared.fd) };
                Box::pin(context.reactor.run_linked(payload, sync)).await
            } else {
                (context.reactor.submit(payload).await, None)
            };
            payload = outcome.payload;
            match outcome.result {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => written += count,
                Err(error) if may_repeat(&error) => {}
                Err(error) => return Err(error),
            }
            match sync {
                // The kernel tells an error of the disk once.
                Some(Err(error)) if !may_repeat(&error) => return Err(error),
                Some(Ok(_)) => synced = written == total,
                _ => {}
            }
        }
        if !synced {
            self.sync().await?;
        }
        let took = self.note_ended(&context, tick, started);
        if let Some(choice) = choice {
            context.durable.took(total, choice, took);
        }
        Ok(())
    }

    /// A write that no acknowledgement waits for: in pieces, each in its turn at the device.
    async fn write_in_turns(
        &self,
        context: &DiskContext,
        class: IoClass,
        mut slices: Vec<ChunkSlice>,
        offset: u64,
        mode: WriteMode,
    ) -> io::Result<()> {
        let (device, total) = (self.shared.volume.device(), slices.iter().map(ChunkSlice::write_len).sum());
        let mut done = 0;
        while done < total {
            let piece = device.piece(total - done);
            let _turn = device.turn(&context.reactor, class, piece as u64, false).await;
            let (file, parts) = (Arc::clone(&self.shared.fd), Parts::default());
            let payload = Payload::Write { file, slices, done, piece, offset, flags: 0, worker: true, parts };
            let outcome = context.reactor.submit(payload).await;
            let Payload::Write { slices: back, .. } = outcome.payload else {
                unreachable!("an operation keeps its kind")
            };
            slices = back;
            match outcome.result {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => done += count,
                Err(error) if may_repeat(&error) => {}
                Err(error) => return Err(error),
            }
        }
        if mode == WriteMode::Durable { self.sync().await } else { Ok(()) }
    }
}

/// Whether a direct read of so many bytes takes turns at the device.
const fn is_scheduled(length: usize) -> bool {
    length as u64 > OPERATION_BYTES
}

/// Errors after which the same call is simply made again.
pub(super) fn is_transient(error: &Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EINTR | libc::EAGAIN))
}

/// The same for a file. The kernel also cancels an operation, before it has begun, if it cannot start a worker for it.
fn may_repeat(error: &Error) -> bool {
    static WARNING: std::sync::Once = std::sync::Once::new();
    let lacks_worker = error.raw_os_error() == Some(libc::ECANCELED);
    if lacks_worker {
        WARNING.call_once(|| {
            tracing::warn!("the kernel cannot start a thread for disk I/O; retrying. Raise the limit on threads: pids.max, TasksMax or ulimit -u");
        });
    }
    lacks_worker || is_transient(error)
}

/// What to read, and how.
#[derive(Debug, Clone, Copy)]
struct Piece {
    offset: u64,
    length: usize,
    /// The device, if the page cache has no part in it.
    direct: Option<&'static Device>,
    class: IoClass,
    worker: bool,
}

/// Read until the piece or the file ends.
async fn read_fully(
    reactor: &Rc<Reactor>,
    fd: &Arc<Descriptor>,
    buffer: AlignedBuf,
    piece: Piece,
) -> (io::Result<usize>, AlignedBuf) {
    let Piece { offset, length, direct, class, worker } = piece;
    let device = direct.filter(|_| is_scheduled(length));
    let mut buffer = buffer;
    let mut count = 0;
    while count < length {
        let end = device.map_or(length, |device| count + device.piece(length - count));
        let _turn = match device {
            Some(device) => device.turn(reactor, class, (end - count) as u64, true).await,
            None => None,
        };
        let payload = Payload::Read { file: Arc::clone(fd), buffer, start: count, end, offset, worker };
        let outcome = reactor.submit(payload).await;
        let Payload::Read { buffer: back, .. } = outcome.payload else {
            unreachable!("an operation keeps its kind")
        };
        buffer = back;
        match outcome.result {
            Ok(0) => break,
            Ok(read) => count += read,
            Err(error) if may_repeat(&error) => continue,
            Err(error) => return (Err(error), buffer),
        }
        if direct.is_some() && !count.is_multiple_of(PAGE_SIZE) {
            // Only the end of the file stops a direct read within a page.
            break;
        }
    }
    (Ok(count), buffer)
}

/// Read through the page cache, for senders.
pub(super) async fn read_buffered(
    reactor: &Rc<Reactor>,
    fd: &Arc<Descriptor>,
    buffer: AlignedBuf,
    offset: u64,
    length: usize,
) -> (io::Result<usize>, AlignedBuf) {
    let piece = Piece { offset, length, direct: None, class: IoClass::ColdRead, worker: false };
    read_fully(reactor, fd, buffer, piece).await
}

/// Lend a descriptor as a file of std.
fn with_file<T>(fd: &Descriptor, job: impl FnOnce(&fs::File) -> T) -> T {
    use std::mem::ManuallyDrop;
    use std::os::fd::FromRawFd;
    // SAFETY: the descriptor is open while it is borrowed, and the file is not dropped, so it is closed once.
    let file = ManuallyDrop::new(unsafe { fs::File::from_raw_fd(fd.as_raw_fd()) });
    job(&file)
}

/// Write zeros; memory, offset and length fit direct files.
fn write_zeros(file: &fs::File, from: u64, to: u64) -> io::Result<()> {
    let zeros = &zeros()[..PREWRITE_PIECE];
    let mut at = from;
    while at < to {
        let len = usize::try_from(to - at).unwrap_or(usize::MAX).min(zeros.len());
        file.write_all_at(&zeros[..len], at)?;
        at += len as u64;
    }
    Ok(())
}

fn is_on_ext4(file: &fs::File) -> bool {
    // SAFETY: zeros are a valid statfs, which is plain numbers.
    let mut stat: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and `stat` is valid for a write.
    let is_known = unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut stat) } == 0;
    // The types differ between C libraries.
    is_known && i128::from(stat.f_type) == i128::from(libc::EXT4_SUPER_MAGIC)
}

/// Give a file blocks from `from` to `to`, and at least that length.
fn allocate_blocks(file: &fs::File, from: u64, to: u64) -> io::Result<()> {
    let number = |value: u64| libc::off_t::try_from(value).map_err(|_| Error::from(ErrorKind::InvalidInput));
    let (offset, length) = (number(from)?, number(to.saturating_sub(from))?);
    loop {
        // SAFETY: the descriptor is open; no memory is passed.
        match check(unsafe { libc::fallocate(file.as_raw_fd(), 0, offset, length) }) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            done => return done.map(drop),
        }
    }
}

impl File for UringFile {
    fn in_class(&self, class: IoClass) -> Self {
        Self { shared: Arc::clone(&self.shared), class: Some(class) }
    }

    async fn read_at(
        &self,
        buffer: AlignedBuf,
        offset: u64,
        length: usize,
    ) -> (io::Result<usize>, AlignedBuf) {
        self.read_into(buffer, offset, length).await
    }

    fn write_at(
        &self,
        slices: Vec<ChunkSlice>,
        offset: u64,
        mode: WriteMode,
    ) -> impl Future<Output = io::Result<()>> {
        self.write_slices(slices, offset, mode)
    }

    async fn sync(&self) -> io::Result<()> {
        let context = context()?;
        let _awake = context.reactor.naps.stay_awake();
        loop {
            let outcome = context.reactor.submit(Payload::Sync { file: Arc::clone(&self.shared.fd) }).await;
            match outcome.result {
                Err(error) if may_repeat(&error) => {}
                result => return result.map(drop),
            }
        }
    }

    async fn prewrite(&self, from: u64, to: u64) -> io::Result<()> {
        let page = PAGE_SIZE as u64;
        if !from.is_multiple_of(page) || !to.is_multiple_of(page) {
            return Err(Error::new(
                ErrorKind::InvalidInput,
                format!("prewrite {from}..{to} is not page-aligned"),
            ));
        }
        let mut at = from;
        while at < to {
            let end = to.min(at + PREWRITE_JOB);
            self.on_helper(Lane::Bulk, move |file| write_zeros(file, at, end)).await?;
            at = end;
        }
        self.on_helper(Lane::Bulk, fs::File::sync_all).await
    }

    async fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.reserve(from, to).await?;
        self.sync().await
    }

    async fn reserve(&self, from: u64, to: u64) -> io::Result<()> {
        match self.on_helper(Lane::Urgent, move |file| allocate_blocks(file, from, to)).await {
            // Refused by the file system or by a seccomp filter.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINVAL | libc::EPERM)
                ) =>
            {
                self.prewrite(from, to).await
            }
            reserved => reserved,
        }
    }

    async fn truncate(&self, length: u64) -> io::Result<()> {
        self.on_helper(Lane::Change, move |file| file.set_len(length)).await?;
        // Not there: many files that are cut at the same time share the file system's commits.
        self.sync().await
    }

    async fn length(&self) -> io::Result<u64> {
        let fd = Arc::clone(&self.shared.fd);
        self.helper(Lane::Urgent)
            .run_cancellable(move || with_file(&fd, |file| Ok(file.metadata()?.len())))
            .await
    }
}
