//! From a file to a socket: sendfile for what the page cache holds, read and send for the rest.
//!
//! sendfile blocks the thread on pages that are not in memory, so each piece is looked up first; a missing one is
//! read in the ring, which also makes the kernel read ahead.

use std::io::{self, Error, ErrorKind};
use std::os::fd::AsRawFd;
use std::sync::Arc;

use super::fd::Descriptor;
use super::file::{UringFile, read_buffered};
use super::helper::Lane;
use super::net::UringStream;
use super::page_cache::{fetch, is_resident};
use crate::buffer::BufferPool;
use crate::effects::Stream;

/// Bytes per system call, so that one connection does not hold the shard for long.
const PIECE: u64 = 256 << 10;

/// Send `length` bytes of `file` from `offset` on.
pub(super) async fn send_file(
    buffers: &BufferPool,
    stream: &UringStream,
    file: &UringFile,
    offset: u64,
    length: u64,
) -> io::Result<()> {
    let fd = file.buffered().await?;
    let end = offset + length;
    let mut at = offset;
    while at < end {
        let piece = (end - at).min(PIECE);
        stream
            .connection
            .reactor
            .naps
            .coalescing
            .borrow_mut()
            .note_sent(usize::try_from(piece).expect("a piece is small"));
        at += if is_resident(stream.connection.reactor.features, &fd, at, piece) {
            send_resident(stream, &fd, at, piece).await?
        } else {
            send_cold(buffers, stream, file, &fd, at, piece).await?
        };
    }
    Ok(())
}

/// As much as the socket takes at once, at least one byte.
async fn send_resident(stream: &UringStream, fd: &Descriptor, at: u64, piece: u64) -> io::Result<u64> {
    let mut position = i64::try_from(at).map_err(Error::other)?;
    let count = usize::try_from(piece).expect("a piece is small");
    loop {
        let socket = stream.connection.socket.as_raw_fd();
        // SAFETY: `position` lives across the call; the descriptors are open while they are borrowed.
        let sent = unsafe { libc::sendfile(socket, fd.as_raw_fd(), &raw mut position, count) };
        match u64::try_from(sent) {
            Ok(0) => {
                return Err(Error::new(
                    ErrorKind::UnexpectedEof,
                    "the file is shorter than the range to send",
                ));
            }
            Ok(sent) => {
                if sent == piece {
                    // Other tasks get their turn between full pieces.
                    crate::executor::yield_now().await;
                }
                return Ok(sent);
            }
            Err(_) => {
                let error = Error::last_os_error();
                match error.raw_os_error() {
                    Some(libc::EAGAIN) => stream.ready(libc::POLLOUT).await?,
                    Some(libc::EINTR) => {}
                    _ => return Err(error),
                }
            }
        }
    }
}

/// Read a piece and send it. Without memory for it, a helper thread fetches the pages.
async fn send_cold(
    buffers: &BufferPool,
    stream: &UringStream,
    file: &UringFile,
    fd: &Arc<Descriptor>,
    at: u64,
    piece: u64,
) -> io::Result<u64> {
    let count = usize::try_from(piece).expect("a piece is small");
    let Ok(buffer) = buffers.buffer(count) else {
        let shared = Arc::clone(fd);
        file.helper(Lane::Bulk).run_cancellable(move || fetch(&shared, at, piece)).await?;
        return send_resident(stream, fd, at, piece).await;
    };
    let (read, buffer) = read_buffered(&stream.connection.reactor, fd, buffer, at, count).await;
    let read = read?;
    if read == 0 {
        return Err(Error::new(ErrorKind::UnexpectedEof, "the file is shorter than the range to send"));
    }
    // The pages are in memory now: what the socket does not take at once need not wait in the buffer.
    let sent = stream.send_while(vec![buffer.into_bytes(0..read)], || std::future::ready(())).await?;
    if sent == 0 {
        stream.writable().await?;
    }
    Ok(sent as u64)
}
