//! Collects frames for one send.

use std::mem::take;

use bytes::{BufMut, Bytes, BytesMut};

use crate::frame::{BASIC_CLASS, FRAME_END, FRAME_OVERHEAD, frame_header};
use crate::{FRAME_MAX, Frame, Method};

/// Smaller pieces of a body are copied, which is cheaper than another part in the send.
const SHARED_BYTES_MIN: usize = 4000;

/// Encoded frames that wait to be sent. It holds no memory while it is empty.
#[derive(Debug)]
pub struct Output {
    parts: Vec<Bytes>,
    parts_bytes: usize,
    tail: BytesMut,
    /// The size of the previous tail, which predicts the next.
    expected_bytes: usize,
    pub(crate) frame_max: u32,
}

impl Default for Output {
    fn default() -> Self {
        Self {
            parts: Vec::new(),
            parts_bytes: 0,
            tail: BytesMut::new(),
            expected_bytes: 0,
            frame_max: FRAME_MAX,
        }
    }
}

impl Output {
    /// The bytes that wait.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.parts_bytes + self.tail.len()
    }

    /// Append bytes that are not a frame.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Append a heartbeat frame.
    pub fn heartbeat(&mut self) {
        Frame { kind: Frame::HEARTBEAT, channel: 0, payload: &[] }.encode(&mut self.tail);
    }

    /// Append a method frame.
    pub fn method(&mut self, channel: u16, method: &Method<'_>) {
        if self.tail.capacity() == 0 {
            self.tail.reserve(self.expected_bytes.max(256));
        }
        self.frame(Frame::METHOD, channel, |out| method.encode(out));
    }

    /// Append a content header and body frames. A large body is not copied if it is a slice of `owner`.
    ///
    /// # Panics
    /// If `owner` does not contain `body`.
    pub fn content(&mut self, channel: u16, properties: &[u8], body: &[u8], owner: Option<&Bytes>) {
        self.frame(Frame::HEADER, channel, |out| {
            out.put_u32(u32::from(BASIC_CLASS) << 16);
            out.put_u64(body.len() as u64);
            out.extend_from_slice(if properties.is_empty() { &[0, 0] } else { properties });
        });
        for piece in body.chunks(self.frame_max as usize - FRAME_OVERHEAD) {
            self.raw(&frame_header(Frame::BODY, channel, piece.len()));
            if let Some(owner) = owner.filter(|_| piece.len() >= SHARED_BYTES_MIN) {
                self.parts_bytes += self.tail.len() + piece.len();
                self.parts.extend([self.tail.split().freeze(), owner.slice_ref(piece)]);
                self.tail.reserve(128);
            } else {
                self.raw(piece);
            }
            self.raw(&[FRAME_END]);
        }
    }

    /// Take all that waits.
    pub fn take(&mut self) -> Vec<Bytes> {
        if !self.tail.is_empty() {
            self.expected_bytes = self.tail.len();
            self.parts.push(take(&mut self.tail).freeze());
        }
        self.parts_bytes = 0;
        take(&mut self.parts)
    }

    #[inline]
    fn frame(&mut self, kind: u8, channel: u16, payload: impl FnOnce(&mut BytesMut)) {
        let start = self.tail.len();
        self.raw(&[0; 7]);
        payload(&mut self.tail);
        self.raw(&[FRAME_END]);
        let header = frame_header(kind, channel, self.tail.len() - start - FRAME_OVERHEAD);
        self.tail[start..start + 7].copy_from_slice(&header);
    }
}
