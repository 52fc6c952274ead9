//! The narrow door to the outside: clock, disk and network as traits, each with a real
//! implementation ([`crate::run_shards`]) and a seeded simulated one (`sim`).
//!
//! Everything above this crate is generic over [`Effects`] and so runs unchanged in the simulator.
//! All of it is single-threaded: futures are not `Send`, handles are cheap to clone, a clone means
//! the same thing. Dropping a future cancels what it waits for; the buffer it lent to the kernel is
//! kept alive by the operation until the kernel is done with it.

use std::any::Any;
use std::collections::BTreeMap;
use std::fs;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use crate::buffer::{AlignedBuf, BufferPool, ChunkSlice};
use crate::io_schedule::IoClass;
use crate::time::Monotonic;

/// All effects of one shard. Cheap to clone; lives on every shard.
pub trait Effects: Clone + 'static {
    /// Where time comes from.
    type Clock: Clock;
    /// Where files are.
    type Disk: Disk;
    /// Where connections come from.
    type Net: Net;

    /// The shard's clock.
    fn clock(&self) -> &Self::Clock;
    /// The shard's disk.
    fn disk(&self) -> &Self::Disk;
    /// The shard's network.
    fn net(&self) -> &Self::Net;
    /// The shard's aligned memory.
    fn buffers(&self) -> &BufferPool;
    /// Start a task on this shard. It is polled first after the current task has yielded.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);
    /// 64 random bits; reproducible under simulation.
    fn random(&self) -> u64;
    /// The CPU time that this shard has used. Zero where that is not known.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
    /// Keep `files` open until the last operation of this shard has ended, even if the process is killed: the kernel
    /// goes on with what is under way when the process is gone already. For the locks that tell the next process to
    /// wait. Once per shard.
    ///
    /// # Errors
    /// The kernel refuses.
    fn hold_open(&self, files: &[Arc<fs::File>]) -> io::Result<()>;
    /// Run a job that computes longer than a shard may be held and does nothing else, on one of a few threads. Simulated:
    /// at some time. The job must not wait for anything. It is discarded if the future is dropped before the job has started.
    ///
    /// # Errors
    /// The job panicked.
    fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>>;
    /// As [`Effects::compute`], for a job that no client waits for. It has a lower priority than the shards, unless such jobs starve.
    ///
    /// # Errors
    /// The job panicked.
    fn compute_in_background<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = io::Result<T>> {
        self.compute(job)
    }
    /// Send `length` bytes of `file` from `offset` to `stream` without copying them through user space
    /// (sendfile) where that is safe, after what was sent before. Complete when all bytes are handed to the
    /// kernel.
    fn send_file(
        &self,
        stream: &<Self::Net as Net>::Stream,
        file: &<Self::Disk as Disk>::File,
        offset: u64,
        length: u64,
    ) -> impl Future<Output = io::Result<()>>;
}

/// Time, of both kinds.
pub trait Clock: Clone + 'static {
    /// Monotonic time: for waiting and for measuring.
    fn now(&self) -> Monotonic;
    /// Monotonic time as of the start of the current poll, or later. It costs almost nothing. Use it for ages and rates, not for leases.
    fn recently(&self) -> Monotonic {
        self.now()
    }
    /// Milliseconds since 1970: for timestamps only; may jump.
    fn unix_ms(&self) -> i64;
    /// The same clock in microseconds.
    fn unix_us(&self) -> i64 {
        self.unix_ms().saturating_mul(1000)
    }
    /// Complete at `deadline`, or at once if that has passed.
    fn sleep_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static;
    /// Complete when `time` has passed from now on.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + 'static {
        self.sleep_until(self.now() + time)
    }
    /// As [`Clock::sleep_until`]. Until then the shard may also save wake-ups: once it has no ready task and no read, write or sync of a file, it notices
    /// network events and other shards up to a millisecond late.
    fn nap_until(&self, deadline: Monotonic) -> impl Future<Output = ()> + 'static {
        self.sleep_until(deadline)
    }
    /// While nearly all its traffic comes from many slow clients, the shard wakes only once in each `interval`. Zero switches that off.
    fn coalesce_wakeups(&self, _interval: Duration) {}
    /// The output of `work`, or `None` if it is not there at `deadline`.
    fn finish_by<T>(
        &self,
        deadline: Monotonic,
        mut work: impl Future<Output = T> + Unpin,
    ) -> impl Future<Output = Option<T>> {
        let late = self.sleep_until(deadline);
        async move {
            let mut late = pin!(late);
            poll_fn(|context| match pin!(&mut work).poll(context) {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending => late.as_mut().poll(context).map(|()| None),
            })
            .await
        }
    }
}

/// How to open a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenOptions {
    /// Write as well as read.
    pub write: bool,
    /// Create the file if it is not there. The directory entry is durable after [`Disk::sync_dir`].
    pub create: bool,
    /// Bypass the page cache: offsets, lengths and memory are multiples of [`crate::buffer::PAGE_SIZE`].
    /// Where the file system refuses, or failed the test of [`crate::probe::register_directory`], opening fails: the caller decides.
    pub direct: bool,
}

/// What stands in a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The last component of the path.
    pub name: String,
    /// Whether it is a directory, or a link to one.
    pub is_dir: bool,
    /// Bytes of a file, or of the one that a link leads to.
    pub length: u64,
}

/// What stands in a directory, and the contents of some of its files by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DirContent {
    /// In order of name.
    pub entries: Vec<DirEntry>,
    /// By name.
    pub files: BTreeMap<String, Vec<u8>>,
}

/// A directory to be created, and files to be created in it: their names and contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewDir {
    /// Where.
    pub path: PathBuf,
    /// In order.
    pub files: Vec<(String, Vec<u8>)>,
}

/// Room on a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The whole file system.
    pub total: u64,
    /// What this process may still use.
    pub available: u64,
}

/// A file system. All calls that may block run on helper threads, never on the shard, several at the same time. An error of kind `ResourceBusy`
/// means that there are no descriptors left, which passes.
pub trait Disk: Clone + 'static {
    /// An open file.
    type File: File;

    /// The same file system, whose removals and whole-file writes take their turns at the device in this class.
    #[must_use]
    fn in_class(&self, _class: IoClass) -> Self {
        self.clone()
    }
    /// Whether any shard has recently committed to the device that holds `path`; false if that is not known.
    fn has_recent_commits(&self, _path: &Path) -> bool {
        false
    }
    /// The bytes that compaction, scrubbing and reads of old data have moved beside commits so far, on the device that holds `path`.
    fn background_bytes(&self, _path: &Path) -> u64 {
        0
    }
    /// Limit their rate while there are commits.
    fn limit_background(&self, _path: &Path, _bytes_per_s: Option<u64>) {}
    /// Open a file.
    fn open(&self, path: &Path, options: OpenOptions) -> impl Future<Output = io::Result<Self::File>>;
    /// Create a directory and its missing parents, all of them durable when this returns.
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Create a directory whose parent is there; no error if it is there itself. Not durable until
    /// [`Disk::sync_dir`] of the parent.
    fn create_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Create directories in `parent` with files in them, all durable when this returns; a directory is before any of
    /// its files is. A file with content is replaced atomically, one without is left alone if it is there. An
    /// implementation may share syncs.
    fn create_dirs(&self, parent: &Path, dirs: Vec<NewDir>) -> impl Future<Output = io::Result<()>> {
        async move {
            for dir in &dirs {
                self.create_dir(&dir.path).await?;
            }
            self.sync_dir(parent).await?;
            for NewDir { path, files } in dirs {
                for (name, content) in files {
                    let file = path.join(name);
                    if content.is_empty() {
                        let options = OpenOptions { write: true, create: true, direct: false };
                        drop(self.open(&file, options).await?);
                    } else {
                        self.write_file(&file, content).await?;
                    }
                }
                self.sync_dir(&path).await?;
            }
            Ok(())
        }
    }
    /// Rename a file or directory and make it durable (fsync of both parent directories).
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;
    /// Remove a file. Not durable until [`Disk::sync_dir`].
    fn remove_file(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Cut so many bytes off the end of a file that nobody needs any more; say whether it had more than that, else do
    /// nothing. Not durable.
    fn shrink_file(&self, path: &Path, bytes: u64) -> impl Future<Output = io::Result<bool>> {
        async move {
            let file =
                self.open(path, OpenOptions { write: true, create: false, ..OpenOptions::default() }).await?;
            let length = file.length().await?;
            if length <= bytes {
                return Ok(false);
            }
            file.truncate(length - bytes).await?;
            Ok(true)
        }
    }
    /// Remove a directory and all that is in it. Not durable until [`Disk::sync_dir`] of its parent.
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Make the entries of a directory durable.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = io::Result<()>>;
    /// Make all that stands below a directory durable, whichever process has written it: contents, lengths and names.
    fn sync_below(&self, path: &Path) -> impl Future<Output = io::Result<()>> {
        async move {
            let mut dirs = vec![path.to_owned()];
            while let Some(dir) = dirs.pop() {
                for entry in self.list_dir(&dir).await? {
                    let path = dir.join(entry.name);
                    if entry.is_dir {
                        dirs.push(path);
                    } else {
                        self.open(&path, OpenOptions::default()).await?.sync().await?;
                    }
                }
                self.sync_dir(&dir).await?;
            }
            Ok(())
        }
    }
    /// What stands in a directory, in order of name.
    fn list_dir(&self, path: &Path) -> impl Future<Output = io::Result<Vec<DirEntry>>>;
    /// A small file as a whole; `InvalidData` if it is larger than `size_max` bytes.
    fn read_file(&self, path: &Path, size_max: u64) -> impl Future<Output = io::Result<Vec<u8>>>;
    /// What stands in a directory, in order of name, and the contents of those files that `choose` names of it, by name; in one
    /// visit to the disk where that is cheaper. Files that are gone by then, or larger than `size_max` bytes, are left out.
    fn read_dir(
        &self,
        path: &Path,
        choose: impl FnOnce(&[DirEntry]) -> Vec<String> + Send + 'static,
        size_max: u64,
    ) -> impl Future<Output = io::Result<DirContent>> {
        async move {
            let entries = self.list_dir(path).await?;
            let mut files = BTreeMap::new();
            for name in choose(&entries) {
                let content = if_there(self.read_file(&path.join(&name), size_max).await)?;
                files.extend(content.map(|content| (name, content)));
            }
            Ok(DirContent { entries, files })
        }
    }
    /// Write to a file that is there, in one visit to the disk; say whether the file reaches to `position`, else do nothing. Not
    /// durable.
    fn write_within(
        &self,
        path: &Path,
        position: u64,
        content: Vec<u8>,
    ) -> impl Future<Output = io::Result<bool>>;
    /// Replace a small file atomically and durably: temporary file, fsync, rename, fsync of the directory.
    fn write_file(&self, path: &Path, content: Vec<u8>) -> impl Future<Output = io::Result<()>>;
    /// Room on the file system that holds `path`.
    fn space(&self, path: &Path) -> impl Future<Output = io::Result<DiskSpace>>;
    /// Several of the above in parallel would be several futures; nothing orders them.
    /// The path that error messages should show for `path` (absolute where known).
    fn display(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }
}

/// `None` for a file that is not there, or too large to be read as a whole.
pub(crate) fn if_there(content: io::Result<Vec<u8>>) -> io::Result<Option<Vec<u8>>> {
    match content {
        Ok(content) => Ok(Some(content)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Whether a write is on stable storage when it completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    /// Handed to the kernel only.
    Buffered,
    /// On stable storage (RWF_DSYNC, or write and fdatasync, as the start-up probe chose).
    Durable,
}

/// An open file. Clones share it; it may be sent to another shard, which then uses its own
/// [`Effects`] to work with it.
pub trait File: Clone + Send + Sync + 'static {
    /// The same file, whose reads and writes take their turns at the device in this class. Writes without a class are commits.
    #[must_use]
    fn in_class(&self, _class: IoClass) -> Self {
        self.clone()
    }
    /// Read up to `length` bytes at `offset` into `buffer` from its start; return the bytes read, fewer only at
    /// the end of the file. On a direct file `offset` and `length` are multiples of the page size.
    fn read_at(
        &self,
        buffer: AlignedBuf,
        offset: u64,
        length: usize,
    ) -> impl Future<Output = (io::Result<usize>, AlignedBuf)>;
    /// Write all slices one behind the other at `offset`. Writes of tasks that run in the same turn of the
    /// executor go to the kernel as one batch. On a direct file every slice is page-aligned in memory and length, as
    /// is `offset`.
    fn write_at(
        &self,
        slices: Vec<ChunkSlice>,
        offset: u64,
        mode: WriteMode,
    ) -> impl Future<Output = io::Result<()>>;
    /// Make content and length durable (fdatasync).
    fn sync(&self) -> impl Future<Output = io::Result<()>>;
    /// Prewrite zeros from `from` to `to` (multiples of the page size, behind everything of value) and
    /// make them durable, so that later writes there neither extend the file nor allocate. On a helper thread.
    fn prewrite(&self, from: u64, to: u64) -> impl Future<Output = io::Result<()>>;
    /// As [`File::prewrite`], but only reserves the blocks where the file system can. The range reads as zeros, but the first write
    /// there takes longer.
    fn allocate(&self, from: u64, to: u64) -> impl Future<Output = io::Result<()>> {
        self.prewrite(from, to)
    }
    /// As [`File::allocate`], but without waiting for the device. A power cut before the next sync may free the blocks again.
    fn reserve(&self, from: u64, to: u64) -> impl Future<Output = io::Result<()>> {
        self.allocate(from, to)
    }
    /// Set the length in bytes and make it durable.
    fn truncate(&self, length: u64) -> impl Future<Output = io::Result<()>>;
    /// The length in bytes. On a helper thread.
    fn length(&self) -> impl Future<Output = io::Result<u64>>;
}

/// How to listen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenOptions {
    /// Several shards listen on the same address, the kernel spreads the connections (SO_REUSEPORT).
    pub reuse_port: bool,
    /// Connections waiting to be accepted.
    pub backlog: i32,
    /// An IPv6 address takes no IPv4 clients.
    pub v6_only: bool,
}

/// A network.
pub trait Net: Clone + 'static {
    /// A listening socket.
    type Listener: Listener<Stream = Self::Stream>;
    /// A connection.
    type Stream: Stream;

    /// Start to listen.
    ///
    /// # Errors
    /// What `bind` and `listen` say, the address in the message.
    fn listen(&self, address: SocketAddr, options: ListenOptions) -> io::Result<Self::Listener>;
    /// Open a connection.
    fn connect(&self, address: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>>;
    /// All addresses of a host name, in the order in which to try them; never empty. A slow name delays only its own callers,
    /// which set their own timeout by dropping the future.
    fn resolve(&self, host: &str, port: u16) -> impl Future<Output = io::Result<Vec<SocketAddr>>> {
        crate::resolver::resolve(host, port)
    }
    /// Make a connection ready to go on at another shard, if that is possible. Nothing may be under way on it. Afterwards `stream` must only be
    /// dropped, which does not close the connection.
    fn detach(&self, _stream: &Self::Stream) -> Option<DetachedStream> {
        None
    }
    /// Take over a connection that another shard of the same node has detached.
    fn attach(&self, _detached: DetachedStream) -> Option<Self::Stream> {
        None
    }
}

/// A connection on its way from one shard to another.
#[derive(Debug)]
pub struct DetachedStream(pub(crate) Box<dyn Any + Send>);

/// A listening socket.
pub trait Listener: 'static {
    /// What it yields.
    type Stream: Stream;
    /// The next connection. TCP_NODELAY is set.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>>;
    /// The next connection, if one is known to be waiting. It never waits, and leaves errors to [`Listener::accept`].
    fn try_accept(&self) -> Option<Self::Stream> {
        None
    }
    /// The address it is bound to (with the port that the kernel chose for port 0).
    fn local_addr(&self) -> SocketAddr;
}

/// A connection. Clones share it, so that one task may receive while another sends.
pub trait Stream: Clone + 'static {
    /// Receive into the spare capacity of `buffer` (which must not be empty) and append; 0 bytes: the peer has
    /// closed its side.
    fn recv(&self, buffer: BytesMut) -> impl Future<Output = (io::Result<usize>, BytesMut)>;
    /// Send all parts, one behind the other, as few system calls as possible. At most one send may be under way.
    fn send(&self, parts: Vec<Bytes>) -> impl Future<Output = io::Result<()>> {
        async move { self.send_while(parts, std::future::pending).await.map(drop) }
    }
    /// As [`Stream::send`], but ends when the socket takes nothing until the future that `patience` makes completes; one is
    /// made each time it stops to take. Yields how many bytes it has taken; the parts are dropped.
    fn send_while<F: Future<Output = ()>>(
        &self,
        parts: Vec<Bytes>,
        patience: impl FnMut() -> F,
    ) -> impl Future<Output = io::Result<usize>>;
    /// Wait until the socket takes more, or the connection has ended.
    fn writable(&self) -> impl Future<Output = io::Result<()>>;
    /// End both directions; pending operations complete.
    fn shutdown(&self);
    /// End our direction: the peer reads what was sent, then the end of the stream, and may go on sending.
    fn shutdown_send(&self);
    /// Our end.
    fn local_addr(&self) -> SocketAddr;
    /// The other end.
    fn peer_addr(&self) -> SocketAddr;
}
