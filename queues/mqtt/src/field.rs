//! The data types of which packets consist.

use crate::reason::require;
use crate::{Error, Reason};

/// A value with an encoding in MQTT.
pub(crate) trait Field<'a>: Sized {
    fn read(rest: &mut &'a [u8]) -> Result<Self, Error>;
    fn write(self, out: &mut Vec<u8>);
}

#[inline]
pub(crate) fn read<'a, T: Field<'a>>(rest: &mut &'a [u8]) -> Result<T, Error> {
    T::read(rest)
}

#[inline]
pub(crate) fn read_bytes<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], Error> {
    rest.split_off(..length).ok_or_else(truncated)
}

fn truncated() -> Error {
    Reason::MALFORMED_PACKET.because("the packet ends in the middle of a field")
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Field<'_> for $integer {
            #[inline]
            fn read(rest: &mut &[u8]) -> Result<Self, Error> {
                let (bytes, after) = rest.split_first_chunk().ok_or_else(truncated)?;
                *rest = after;
                Ok(Self::from_be_bytes(*bytes))
            }

            #[inline]
            fn write(self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }
        }
    )*};
}
integers!(u8, u16, u32);

/// The Variable Byte Integer.
impl Field<'_> for usize {
    #[inline]
    fn read(rest: &mut &[u8]) -> Result<Self, Error> {
        read_varint(rest, true)?.ok_or_else(truncated)
    }

    #[inline]
    fn write(mut self, out: &mut Vec<u8>) {
        while self > 0x7F {
            out.push(self.to_le_bytes()[0] | 0x80);
            self >>= 7;
        }
        out.push(self.to_le_bytes()[0]);
    }
}

/// Returns `None` if it is incomplete. Only MQTT 5 requires the shortest encoding.
#[inline]
pub(crate) fn read_varint(rest: &mut &[u8], must_be_shortest: bool) -> Result<Option<usize>, Error> {
    let mut value = 0;
    for shift in [0, 7, 14, 21] {
        let Some(&byte) = rest.split_off_first() else { return Ok(None) };
        value |= usize::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            let is_valid = byte != 0 || shift == 0 || !must_be_shortest;
            require(is_valid, Reason::MALFORMED_PACKET, "a Variable Byte Integer is longer than necessary")?;
            return Ok(Some(value));
        }
    }
    Err(Reason::MALFORMED_PACKET.because("a Variable Byte Integer has more than four bytes"))
}

pub(crate) const fn varint_bytes(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

impl Field<'_> for bool {
    fn read(rest: &mut &[u8]) -> Result<Self, Error> {
        let byte = u8::read(rest)?;
        require(byte <= 1, Reason::PROTOCOL_ERROR, "a flag is neither 0 nor 1").map(|()| byte == 1)
    }

    fn write(self, out: &mut Vec<u8>) {
        out.push(self.into());
    }
}

impl<'a> Field<'a> for &'a [u8] {
    #[inline]
    fn read(rest: &mut &'a [u8]) -> Result<Self, Error> {
        let length = u16::read(rest)?;
        read_bytes(rest, length.into())
    }

    #[inline]
    fn write(self, out: &mut Vec<u8>) {
        let length = u16::try_from(self.len()).unwrap_or(u16::MAX);
        length.write(out);
        out.extend_from_slice(&self[..length.into()]);
    }
}

impl<'a> Field<'a> for &'a str {
    #[inline]
    fn read(rest: &mut &'a [u8]) -> Result<Self, Error> {
        let text = str::from_utf8(read(rest)?)
            .map_err(|_| Reason::MALFORMED_PACKET.because("a string is not valid UTF-8"))?;
        let is_valid = text.bytes().all(|byte| matches!(byte, b' '..=b'~')) || text.chars().all(is_allowed);
        require(is_valid, Reason::MALFORMED_PACKET, "a string has a control character or a non-character")?;
        Ok(text)
    }

    fn write(self, out: &mut Vec<u8>) {
        self.as_bytes().write(out);
    }
}

/// A client may disconnect when it receives any other character, so a publisher must not be able to send one.
pub(crate) fn is_allowed(character: char) -> bool {
    let code = u32::from(character);
    !character.is_control() && !(0xFDD0..=0xFDEF).contains(&code) && code & 0xFFFE != 0xFFFE
}

impl<'a> Field<'a> for (&'a str, &'a str) {
    fn read(rest: &mut &'a [u8]) -> Result<Self, Error> {
        Ok((read(rest)?, read(rest)?))
    }

    fn write(self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }
}
