//! Sends a connection's output. While memory is short, what a client does not read moves to files, and is sent from there.
//!
//! The protocol sees one long send. It hands over the deliveries that wait behind that send too, and reports none as sent, so the
//! queues send no more. A client that does not read thus holds almost no memory, and keeps its connection and its messages.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::{Either, select};
use runtime::{Clock, Effects};

use super::unsent::SPOOLED_BYTES_MIN;
use super::{Served, Status, Unsent};
use crate::queues::scratch::Scratch;
use crate::shard::services::ShardServices;
use crate::transport::Transport;

/// A file is written, read and deleted as a whole.
const FILE_BYTES: usize = 256 << 10;
/// How long a socket may accept nothing before its output leaves memory, and how often that is reconsidered.
const STALL_MIN: Duration = Duration::from_millis(200);
const STALL_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// With this much in direct replies, the client reads too slowly even if its socket never stalls for long.
const FLOOD_BYTES: usize = 4 << 20;
/// Files leave this much free space, so that they block no publisher.
const DISK_MARGIN_BYTES: u64 = 64 << 20;

/// What a send that uses files shares with the turns of its connection.
#[derive(Default)]
pub(crate) struct Spooling {
    /// Further output, which follows that of the send.
    more: RefCell<Vec<Bytes>>,
    /// The bytes of the send that are not in memory any more.
    pub(super) freed_bytes: Cell<usize>,
    /// The output cannot be written, so it is better left with the protocol.
    lacks_disk: Cell<bool>,
}

impl Spooling {
    /// Whether the protocol should add to the send in progress, given how much it has in deliveries.
    pub(crate) fn wants(&self, delivery_bytes: usize) -> bool {
        delivery_bytes >= SPOOLED_BYTES_MIN && self.more.borrow().is_empty() && !self.lacks_disk.get()
    }

    pub(super) fn add(&self, parts: Vec<Bytes>) {
        self.more.borrow_mut().extend(parts);
    }
}

/// Send all `parts`, and whatever is [added](Spooling::add) meanwhile. Returns the number of bytes.
pub(super) async fn send<E: Effects>(
    served: Rc<impl Served<E>>,
    transport: &impl Transport<E>,
    parts: Vec<Bytes>,
) -> io::Result<usize> {
    let (shard, status) = (served.shard(), served.status());
    let sent = transport.send_while(parts.clone(), || Box::pin(until_short(shard, status))).await?;
    if sent == parts.iter().map(Bytes::len).sum::<usize>() {
        return Ok(sent);
    }
    let mut spool = Box::new(Spool::new(shard, status, parts, sent));
    let drained = Box::pin(spool.drain(transport)).await;
    if let Some(scratch) = spool.scratch.take() {
        shard.effects.spawn(async move { scratch.remove().await });
    }
    drained
}

/// Runs while the socket accepts nothing, until the connection has to free its memory.
async fn until_short<E: Effects>(shard: &ShardServices<E>, status: &Status) {
    let (clock, unsent) = (shard.effects.clock(), shard.extension(Unsent::default));
    // Each turn of the connection polls this.
    let mut flooded = poll_fn(|_| {
        let is_flooded = status.reply_bytes.get() as usize >= FLOOD_BYTES && unsent.must_free(shard, status);
        if is_flooded { Poll::Ready(()) } else { Poll::Pending }
    });
    let mut pause = STALL_MIN;
    while clock.finish_by(clock.now() + pause, &mut flooded).await.is_none()
        && !unsent.must_free(shard, status)
    {
        pause = STALL_CHECK_PERIOD.min(2 * pause);
    }
}

/// The rest of a send: first the files, then the parts in memory.
struct Spool<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    status: &'a Status,
    shared: Rc<Spooling>,
    unsent: Rc<Unsent>,
    scratch: Option<Scratch<E>>,
    files: VecDeque<File>,
    files_written: u64,
    parts: VecDeque<Bytes>,
    sent_bytes: usize,
}

#[derive(Clone, Copy)]
struct File {
    number: u64,
    checksum: u32,
    /// The bytes at its end that are not sent.
    rest: usize,
}

impl<'a, E: Effects> Spool<'a, E> {
    fn new(shard: &'a ShardServices<E>, status: &'a Status, parts: Vec<Bytes>, sent_bytes: usize) -> Self {
        let shared = Rc::new(Spooling::default());
        status.spooling.replace(Some(Rc::clone(&shared)));
        let mut spool = Self {
            shard,
            status,
            shared,
            unsent: shard.extension(Unsent::default),
            scratch: Scratch::new(shard),
            files: VecDeque::new(),
            files_written: 0,
            parts: parts.into(),
            sent_bytes,
        };
        spool.free(sent_bytes);
        spool
    }

    async fn drain(&mut self, transport: &impl Transport<E>) -> io::Result<usize> {
        let shared = Rc::clone(&self.shared);
        loop {
            self.parts.extend(shared.more.take());
            if self.files.is_empty() && self.parts.is_empty() {
                return Ok(self.sent_bytes);
            }
            if let Err(error) = self.write_files().await
                && !shared.lacks_disk.replace(true)
                && let Some(left_out) = self.shard.failure_lines.next(self.shard.effects.clock().now())
            {
                tracing::warn!(%error, left_out, "cannot move the unread messages of a client to disk; they stay in memory");
            }
            // The turn that adds more also wakes the task.
            let more =
                poll_fn(|_| if shared.more.borrow().is_empty() { Poll::Pending } else { Poll::Ready(()) });
            if let Either::Left((writable, _)) = select(pin!(transport.writable()), more).await {
                writable?;
                self.send_next(transport).await?;
            }
        }
    }

    /// Move all parts to files.
    async fn write_files(&mut self) -> io::Result<()> {
        while !self.parts.is_empty() && !self.status.is_aborted.get() {
            let scratch = self.scratch.as_ref().filter(|it| it.has_space_for(DISK_MARGIN_BYTES));
            let scratch = scratch.ok_or(io::ErrorKind::StorageFull)?;
            let _turn = self.unsent.writes.acquire(1).await;
            let mut content = Vec::with_capacity(FILE_BYTES);
            for part in &self.parts {
                content.extend_from_slice(&part[..part.len().min(FILE_BYTES - content.len())]);
            }
            let file =
                File { number: self.files_written, checksum: crc32c::crc32c(&content), rest: content.len() };
            scratch.write(file.number, content).await?;
            self.files_written += 1;
            self.files.push_back(file);
            self.unsent.file_bytes.update(|bytes| bytes + file.rest);
            self.free(file.rest);
        }
        self.shared.lacks_disk.set(false);
        Ok(())
    }

    /// Send the first file, or without one the parts, until the socket stalls or there is more to write.
    async fn send_next(&mut self, transport: &impl Transport<E>) -> io::Result<()> {
        let (clock, shared) = (self.shard.effects.clock(), Rc::clone(&self.shared));
        let timeout =
            || clock.sleep(if shared.more.borrow().is_empty() { STALL_MIN } else { Duration::ZERO });
        let (Some(file), Some(scratch)) = (self.files.front_mut(), &self.scratch) else {
            let sent = transport.send_while(self.parts.iter().cloned().collect(), timeout).await?;
            self.sent_bytes += sent;
            self.free(sent);
            return Ok(());
        };
        let content = scratch.read(file.number).await.and_then(|content| {
            let is_intact = crc32c::crc32c(&content) == file.checksum;
            is_intact
                .then(|| Bytes::from(content))
                .ok_or_else(|| io::Error::other("the checksum does not match"))
        });
        let content = content.inspect_err(|error| {
            tracing::error!(path = %scratch.directory().display(), %error, "cannot read a client's unread messages back; closing its connection, which requeues them");
        })?;
        let sent = transport.send_while(vec![content.slice(content.len() - file.rest..)], timeout).await?;
        file.rest -= sent;
        self.sent_bytes += sent;
        self.unsent.file_bytes.update(|bytes| bytes - sent);
        scratch.discard(self.files.pop_front_if(|it| it.rest == 0).map(|it| it.number));
        Ok(())
    }

    /// Drop this many bytes from the start of the parts.
    fn free(&mut self, mut bytes: usize) {
        self.shared.freed_bytes.update(|freed| freed + bytes);
        while let Some(part) = self.parts.pop_front_if(|it| it.len() <= bytes) {
            bytes -= part.len();
        }
        if let Some(part) = self.parts.front_mut() {
            part.advance(bytes);
        }
    }
}

impl<E: Effects> Drop for Spool<'_, E> {
    fn drop(&mut self) {
        self.status.spooling.take();
        let rest: usize = self.files.iter().map(|it| it.rest).sum();
        self.unsent.file_bytes.update(|bytes| bytes - rest);
    }
}
