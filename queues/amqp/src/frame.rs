//! Splits received bytes into frames.

use bytes::{BufMut, BytesMut};

use crate::{Code, Exception};

/// The first bytes that a client sends.
pub const PROTOCOL_HEADER: &[u8; 8] = b"AMQP\0\0\x09\x01";
/// The default limit on the size of a frame.
pub const FRAME_MAX: u32 = 128 << 10;

pub(crate) const FRAME_END: u8 = 0xCE;
/// The bytes of a frame around its payload.
pub(crate) const FRAME_OVERHEAD: usize = 8;
/// The only class that has content.
pub(crate) const BASIC_CLASS: u16 = 60;

/// One frame, borrowed from the receive buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Its type, which may be unknown.
    pub kind: u8,
    /// Its channel, or 0 for the connection.
    pub channel: u16,
    /// The bytes between its header and its end marker.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The type of a method frame.
    pub const METHOD: u8 = 1;
    /// The type of a content header frame.
    pub const HEADER: u8 = 2;
    /// The type of a content body frame.
    pub const BODY: u8 = 3;
    /// The type of a heartbeat frame.
    pub const HEARTBEAT: u8 = 8;

    /// Take the first frame off `input`, if it is complete.
    ///
    /// # Errors
    /// The frame is too large or lacks its end marker. No later frame can be found then.
    #[inline]
    pub fn read(input: &mut &'a [u8], frame_max: u32) -> Result<Option<Self>, Exception> {
        let Some((&[kind, high, low, size @ ..], rest)) = input.split_first_chunk::<7>() else {
            return Ok(None);
        };
        let (channel, size) = (u16::from_be_bytes([high, low]), u32::from_be_bytes(size));
        // Some clients apply the limit to the payload alone, and RabbitMQ tolerates that.
        if size > frame_max {
            let limit = (frame_max as usize).saturating_sub(FRAME_OVERHEAD);
            let frame = Self { kind, channel, payload: &[] };
            return Err(frame.malformed(&format!("{{frame_too_large,{size},{limit}}}")));
        }
        let Some((payload, [end, rest @ ..])) = rest.split_at_checked(size as usize) else {
            return Ok(None);
        };
        let frame = Self { kind, channel, payload };
        if *end != FRAME_END {
            return Err(frame.malformed(&format!("{{invalid_frame_end_marker,{end}}}")));
        }
        *input = rest;
        Ok(Some(frame))
    }

    /// Append the frame to `out`.
    #[inline]
    pub fn encode(&self, out: &mut BytesMut) {
        out.extend_from_slice(&frame_header(self.kind, self.channel, self.payload.len()));
        out.extend_from_slice(self.payload);
        out.put_u8(FRAME_END);
    }

    /// Whether its type is known, and its size is possible for that type.
    pub(crate) const fn is_known(&self) -> bool {
        matches!(
            (self.kind, self.payload.len()),
            (Self::METHOD, 4..) | (Self::HEADER, 12..) | (Self::BODY, _) | (Self::HEARTBEAT, 0)
        )
    }

    pub(crate) fn malformed(&self, why: &str) -> Exception {
        Code::FrameError.because(format!("{}: {why}", self.describe()))
    }

    pub(crate) fn unexpected(&self) -> Exception {
        Code::UnexpectedFrame.because(self.describe())
    }

    fn describe(&self) -> String {
        let extent = if self.payload.len() > 16 { "first 16" } else { "all" };
        format!("type {}, {extent} octets = {}", self.kind, octets(self.payload, 16))
    }
}

/// The first bytes, in the notation of RabbitMQ's reply texts.
pub(crate) fn octets(bytes: &[u8], limit: usize) -> String {
    let shown = &bytes[..bytes.len().min(limit)];
    if !shown.is_empty() && shown.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        format!("<<\"{}\">>", shown.escape_ascii())
    } else {
        format!("<<{}>>", shown.iter().map(u8::to_string).collect::<Vec<_>>().join(","))
    }
}

#[inline]
pub(crate) fn frame_header(kind: u8, channel: u16, size: usize) -> [u8; 7] {
    let mut header = [kind; 7];
    header[1..3].copy_from_slice(&channel.to_be_bytes());
    header[3..].copy_from_slice(&u32::try_from(size).unwrap_or(u32::MAX).to_be_bytes());
    header
}

/// The payload of a content header frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentHeader<'a> {
    /// The class of the preceding method.
    pub class: u16,
    /// The total size of the body frames that follow.
    pub body_bytes: u64,
    /// The property flags and the property list, not yet validated.
    pub properties: &'a [u8],
}

impl<'a> ContentHeader<'a> {
    /// `None` if the payload is too short or its reserved field is not zero.
    #[must_use]
    #[inline]
    pub fn decode(payload: &'a [u8]) -> Option<Self> {
        let (&[high, low, 0, 0, size @ ..], properties) = payload.split_first_chunk::<12>()? else {
            return None;
        };
        Some(Self {
            class: u16::from_be_bytes([high, low]),
            body_bytes: u64::from_be_bytes(size),
            properties,
        })
    }
}
