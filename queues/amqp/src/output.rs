//! Collects frames for one send.

use std::mem::{replace, take};

use bytes::{BufMut, Bytes, BytesMut};

use crate::frame::{BASIC_CLASS, FRAME_END, FRAME_OVERHEAD, frame_header};
use crate::{FRAME_MAX, Frame, Method};

/// Smaller pieces of a body are copied, which is cheaper than another part in the send.
const SHARED_BYTES_MIN: usize = 4000;
/// The bounds of one buffer. A full buffer becomes a part of the send, because growing it would copy it.
const BUFFER_BYTES_MIN: usize = 1000;
const BUFFER_BYTES_MAX: usize = 60_000;
/// Enough for a method with names of usual lengths, and for the frames around a content.
const FRAMING_BYTES: usize = 256;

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

    /// Split bodies into frames of at most this size, or of AMQP's minimum.
    pub fn set_frame_max(&mut self, bytes: u32) {
        self.frame_max = bytes.max(4096);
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
        self.reserve(FRAMING_BYTES);
        self.frame(Frame::METHOD, channel, |out| method.encode(out));
    }

    /// Append a content header and body frames. A large body is not copied if it is a slice of `owner`.
    ///
    /// # Panics
    /// If `owner` does not contain `body`.
    pub fn content(&mut self, channel: u16, properties: &[u8], body: &[u8], owner: Option<&Bytes>) {
        self.reserve(
            FRAMING_BYTES + properties.len() + if body.len() < SHARED_BYTES_MIN { body.len() } else { 0 },
        );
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
                self.reserve(FRAMING_BYTES);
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
    fn reserve(&mut self, bytes: usize) {
        if self.tail.capacity() - self.tail.len() >= bytes {
            return;
        }
        let size = (self.expected_bytes + 2 * self.tail.len() + FRAMING_BYTES)
            .clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX);
        let full = replace(&mut self.tail, BytesMut::with_capacity(size.max(bytes)));
        if !full.is_empty() {
            self.parts_bytes += full.len();
            self.parts.push(full.freeze());
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_frames_are_not_moved() {
        let (mut out, mut start) = (Output::default(), None);
        for _ in 0..256 {
            out.method(1, &Method::BasicGetEmpty);
            start.get_or_insert(out.tail.as_ptr());
            out.content(1, &[], &[7; 1000], None);
        }
        let (bytes, parts) = (out.bytes(), out.take());
        assert_eq!((Some(parts[0].as_ptr()), parts.concat().len()), (start, bytes));
        assert!(parts.len() < 16 && parts.iter().all(|part| part.len() <= BUFFER_BYTES_MAX));
    }
}
