//! The receive buffer of a connection. Its size follows the traffic, so that an idle connection has a small one.

use std::mem::take;

use bytes::{Buf, BytesMut};

const RECEIVE_BYTES_MAX: usize = 256 << 10;

/// Each receive has space for at least `MIN` bytes.
pub(crate) struct Input<const MIN: usize> {
    /// `None` while a receive has it.
    buffer: Option<BytesMut>,
    receive_bytes: usize,
    unused_bytes: usize,
    has_received: bool,
    has_ended: bool,
}

impl<const MIN: usize> Input<MIN> {
    pub(crate) fn new(received: &[u8]) -> Self {
        Self {
            buffer: Some(received.into()),
            receive_bytes: MIN,
            unused_bytes: 0,
            has_received: false,
            has_ended: false,
        }
    }

    /// What the parser has left for later.
    pub(crate) const fn unused_bytes(&self) -> usize {
        self.unused_bytes
    }

    /// Whether the client has closed its side.
    pub(crate) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the client counts as alive: it has sent something since the last call, or the broker is not reading what it wants.
    pub(crate) fn shows_life(&mut self, wants_input: bool) -> bool {
        take(&mut self.has_received) || (self.buffer.is_some() && wants_input)
    }

    /// Offer the received bytes to `parse`, which returns how many it has used.
    pub(crate) fn consume(&mut self, parse: impl FnOnce(&mut [u8]) -> usize) {
        let used = parse(self.buffer.as_deref_mut().unwrap_or_default());
        if let Some(buffer) = &mut self.buffer {
            buffer.advance(used);
            self.unused_bytes = buffer.len();
        }
    }

    /// Size the next receive for this much, whatever the traffic was.
    pub(crate) const fn expect(&mut self, bytes: usize) {
        self.receive_bytes = bytes;
    }

    /// The buffer for the next receive, unless one is in progress.
    pub(crate) fn lend(&mut self) -> Option<BytesMut> {
        self.buffer.take_if(|_| !self.has_ended).map(|buffer| with_space(buffer, self.receive_bytes))
    }

    /// Take the buffer back, with `bytes` more in it.
    pub(crate) fn received(&mut self, bytes: usize, buffer: BytesMut) {
        let growth = if buffer.len() == buffer.capacity() { 8 } else { 2 };
        self.receive_bytes = (growth * buffer.len()).clamp(MIN, RECEIVE_BYTES_MAX);
        (self.buffer, self.has_received, self.has_ended) = (Some(buffer), true, bytes == 0);
    }

    pub(crate) fn discard(&mut self) {
        (self.buffer, self.unused_bytes) = (None, 0);
    }
}

/// The same bytes, with space for at least `bytes` more, and for not much more than that.
fn with_space(mut buffer: BytesMut, bytes: usize) -> BytesMut {
    if !buffer.try_reclaim(4 * bytes + buffer.len()) && buffer.try_reclaim(bytes) {
        return buffer;
    }
    // A large packet grows by half, so that it is copied only a few times.
    let mut resized = BytesMut::with_capacity(buffer.len() + bytes + bytes.max(buffer.len()) / 2);
    resized.extend_from_slice(&buffer);
    resized
}
