//! The bookkeeping of a message load, without I/O: what is published, confirmed and received.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use bytes::Buf;

use super::frame::Field::{LongLong, Octet, Raw, Short, Sized, Text};
use super::frame::{self, CHANNEL, FRAME_MAX, Frame, PREFIX_BYTES, RESERVED};
use crate::clock::Nanos;
use crate::messaging::Stamp;

const HAS_HEADERS: u16 = 0x2000;
const HAS_DELIVERY_MODE: u16 = 0x1000;
/// A table whose last four bytes are the value of `x-delay`.
const DELAY_TABLE: &[u8] = b"\x07x-delayI\0\0\0\0";

/// The frames of a publish, which are copied and patched for each message.
pub(super) struct Template {
    bytes: Vec<u8>,
    delay_at: Option<usize>,
    body_at: usize,
    /// How many messages were made from it.
    pub(super) count: u64,
}

impl Template {
    pub(super) fn new(
        exchange: &str,
        key: &str,
        size: u32,
        is_persistent: bool,
        has_delay: bool,
    ) -> Result<Self> {
        let mut bytes = Vec::new();
        frame::put_method(&mut bytes, frame::PUBLISH, &[RESERVED, Text(exchange), Text(key), Octet(0)])?;
        let (flags, headers) = if has_delay { (HAS_HEADERS, Sized(DELAY_TABLE)) } else { (0, Raw(&[])) };
        let properties = [Short(flags | HAS_DELIVERY_MODE), headers, Octet(1 + u8::from(is_persistent))];
        let header = [Short(frame::PUBLISH.0), RESERVED, LongLong(size.into())];
        frame::put(&mut bytes, frame::HEADER, CHANNEL, header.into_iter().chain(properties))?;
        // The delivery mode and the end marker follow the delay.
        let (delay_at, body_at) = (has_delay.then(|| bytes.len() - 6), bytes.len() + PREFIX_BYTES);
        let body: Vec<u8> = (0..size).map(|_| fastrand::u8(..)).collect();
        for part in body.chunks(FRAME_MAX as usize - PREFIX_BYTES - 1) {
            frame::put(&mut bytes, frame::BODY, CHANNEL, [Raw(part)])?;
        }
        Ok(Self { bytes, delay_at, body_at, count: 0 })
    }

    /// Append the next message.
    pub(super) fn put(&mut self, out: &mut Vec<u8>, time: Nanos, delay_ms: u32) {
        self.count += 1;
        let due = time + Nanos::from(delay_ms) * 1_000_000;
        Stamp { number: self.count, due }.write(&mut self.bytes[self.body_at..]);
        if let Some(at) = self.delay_at {
            self.bytes[at..][..4].copy_from_slice(&delay_ms.to_be_bytes());
        }
        out.extend_from_slice(&self.bytes);
    }
}

/// A set of numbers that fills up from 1, mostly in order.
#[derive(Default)]
pub(super) struct Seen {
    through: u64,
    above: BTreeSet<u64>,
}

impl Seen {
    pub(super) fn count(&self) -> u64 {
        self.through + self.above.len() as u64
    }

    /// Add a number, and with `multiple` all lower ones. Returns whether the set grew.
    pub(super) fn add(&mut self, number: u64, multiple: bool) -> bool {
        if number <= self.through {
            return false;
        }
        if !multiple && number > self.through + 1 {
            return self.above.insert(number);
        }
        self.through = number;
        while let Some(&first) = self.above.first().filter(|&&first| first <= self.through + 1) {
            self.through = self.through.max(first);
            self.above.pop_first();
        }
        true
    }
}

/// A delivery, as far as its frames have arrived.
#[derive(Default)]
pub(super) struct Delivery {
    pub(super) tag: u64,
    pub(super) is_redelivered: bool,
    stamp: Option<Stamp>,
    missing_bytes: u64,
}

impl Delivery {
    /// Returns the message's stamp with its last frame.
    pub(super) fn add(&mut self, frame: Frame<'_>) -> Result<Option<Stamp>> {
        match frame {
            Frame::Method(frame::DELIVER, mut fields) => {
                frame::take_text(&mut fields)?;
                (self.tag, self.is_redelivered) = (fields.try_get_u64()?, fields.try_get_u8()? != 0);
            }
            Frame::Header { body_size } => {
                ensure!(body_size >= 16, "the queue has a message that loadgen did not publish");
                self.missing_bytes = body_size;
            }
            Frame::Body(part) => {
                self.missing_bytes = self
                    .missing_bytes
                    .checked_sub(part.len() as u64)
                    .context("a body is longer than announced")?;
                if self.stamp.is_none() {
                    self.stamp = Some(Stamp::read(part)?);
                }
                return Ok(self.stamp.take_if(|_| self.missing_bytes == 0));
            }
            Frame::Method(..) | Frame::Heartbeat => {}
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_count_once_in_any_order() {
        let mut seen = Seen::default();
        let steps = [(3, false, 1), (3, false, 1), (1, false, 2), (5, false, 3), (4, true, 5), (5, false, 5)];
        for (number, multiple, count) in steps {
            let before = seen.count();
            assert_eq!((seen.add(number, multiple), seen.count()), (count > before, count));
        }
    }

    #[test]
    fn a_stamp_is_read_once_from_a_body_of_any_size() {
        for size in [16, 300_000] {
            let (mut template, mut bytes) = (Template::new("x", "k", size, true, true).unwrap(), Vec::new());
            template.put(&mut bytes, 5, 7);
            template.put(&mut bytes, 6, 0);
            assert!(bytes.windows(13).any(|it| it == b"x-delayI\0\0\0\x07\x02"));
            let (mut rest, mut delivery, mut stamps) = (&bytes[..], Delivery::default(), Vec::new());
            while let Some((frame, length)) = frame::parse(rest).unwrap() {
                stamps.extend(delivery.add(frame).unwrap());
                rest = &rest[length..];
            }
            assert_eq!(stamps, [Stamp { number: 1, due: 7_000_005 }, Stamp { number: 2, due: 6 }]);
        }
    }
}
