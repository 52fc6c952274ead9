//! The few AMQP frames that the loads need.

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut};

pub(super) const FRAME_MAX: u32 = 131_072;
/// The only channel that the loads open.
pub(super) const CHANNEL: u16 = 1;
pub(super) const METHOD: u8 = 1;
pub(super) const HEADER: u8 = 2;
pub(super) const BODY: u8 = 3;
/// The bytes before a frame's payload: type, channel and size.
pub(super) const PREFIX_BYTES: usize = 7;
const END: u8 = 0xCE;

/// A class id and a method id.
pub(super) type Method = (u16, u16);
pub(super) const START: Method = (10, 10);
pub(super) const START_OK: Method = (10, 11);
pub(super) const TUNE: Method = (10, 30);
pub(super) const TUNE_OK: Method = (10, 31);
pub(super) const OPEN: Method = (10, 40);
pub(super) const CLOSE: Method = (10, 50);
pub(super) const CHANNEL_OPEN: Method = (20, 10);
const CHANNEL_CLOSE: Method = (20, 40);
pub(super) const QUEUE_DECLARE: Method = (50, 10);
pub(super) const QUEUE_BIND: Method = (50, 20);
pub(super) const QUEUE_DELETE: Method = (50, 40);
pub(super) const QOS: Method = (60, 10);
pub(super) const CONSUME: Method = (60, 20);
pub(super) const PUBLISH: Method = (60, 40);
pub(super) const DELIVER: Method = (60, 60);
pub(super) const ACK: Method = (60, 80);
pub(super) const NACK: Method = (60, 120);
pub(super) const CONFIRM_SELECT: Method = (85, 10);

/// A field to encode. Adjacent bits are one `Octet`.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    Octet(u8),
    Short(u16),
    Long(u32),
    LongLong(u64),
    Text(&'a str),
    /// A long string or an encoded table.
    Sized(&'a [u8]),
    Raw(&'a [u8]),
}

pub(super) const RESERVED: Field<'_> = Field::Short(0);
pub(super) const EMPTY_TABLE: Field<'_> = Field::Sized(&[]);

/// Append a frame.
pub(super) fn put<'a>(
    out: &mut Vec<u8>,
    kind: u8,
    channel: u16,
    fields: impl IntoIterator<Item = Field<'a>>,
) -> Result<()> {
    out.put_u8(kind);
    out.put_u16(channel);
    out.put_u32(0);
    let start = out.len();
    for field in fields {
        match field {
            Field::Octet(value) => out.put_u8(value),
            Field::Short(value) => out.put_u16(value),
            Field::Long(value) => out.put_u32(value),
            Field::LongLong(value) => out.put_u64(value),
            Field::Text(text) => {
                out.put_u8(u8::try_from(text.len()).context("a name is longer than 255 bytes")?);
                out.put_slice(text.as_bytes());
            }
            Field::Sized(bytes) => {
                out.put_u32(bytes.len().try_into()?);
                out.put_slice(bytes);
            }
            Field::Raw(bytes) => out.put_slice(bytes),
        }
    }
    let size = u32::try_from(out.len() - start)?;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    out.put_u8(END);
    Ok(())
}

/// Append a method frame, on channel 0 if it belongs to the connection class.
pub(super) fn put_method(out: &mut Vec<u8>, (class, id): Method, fields: &[Field<'_>]) -> Result<()> {
    let channel = if class == OPEN.0 { 0 } else { CHANNEL };
    put(
        out,
        METHOD,
        channel,
        [Field::Short(class), Field::Short(id)].into_iter().chain(fields.iter().copied()),
    )
}

/// A received frame.
#[derive(Debug, PartialEq)]
pub(super) enum Frame<'a> {
    Method(Method, &'a [u8]),
    Header { body_size: u64 },
    Body(&'a [u8]),
    Heartbeat,
}

/// The first frame and its length, if it is complete. A close by the broker is an error.
pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>> {
    let Some((&[kind, _, _, size @ ..], rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let size = u32::from_be_bytes(size);
    ensure!(size <= FRAME_MAX, "the broker sent a frame of {size} bytes: is this an AMQP 0-9-1 listener?");
    let Some((mut payload, &[end, ..])) = rest.split_at_checked(size as usize) else { return Ok(None) };
    ensure!(end == END, "the broker sent a frame without an end marker");
    let frame = match kind {
        METHOD => match (payload.try_get_u16()?, payload.try_get_u16()?) {
            CLOSE | CHANNEL_CLOSE => {
                let code = payload.try_get_u16()?;
                bail!("closed by the broker: {code} {}", take_text(&mut payload)?.escape_ascii())
            }
            method => Frame::Method(method, payload),
        },
        HEADER => Frame::Header { body_size: payload.get(4..).unwrap_or_default().try_get_u64()? },
        BODY => Frame::Body(payload),
        _ => Frame::Heartbeat,
    };
    Ok(Some((frame, PREFIX_BYTES + size as usize + 1)))
}

/// Remove a short string from the start of `fields`.
pub(super) fn take_text<'a>(fields: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = usize::from(fields.try_get_u8()?);
    fields.split_off(..length).context("the broker sent a truncated string")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_parsed_only_when_it_is_complete() {
        let mut bytes = Vec::new();
        put_method(&mut bytes, CONFIRM_SELECT, &[Field::Octet(1)]).unwrap();
        assert_eq!(bytes, [1, 0, 1, 0, 0, 0, 5, 0, 85, 0, 10, 1, 0xCE]);
        assert!((0..bytes.len()).all(|length| parse(&bytes[..length]).unwrap().is_none()));
        assert_eq!(parse(&bytes).unwrap(), Some((Frame::Method(CONFIRM_SELECT, &[1]), 13)));
    }

    #[test]
    fn a_close_and_another_protocol_are_errors() {
        let mut bytes = Vec::new();
        put_method(&mut bytes, CHANNEL_CLOSE, &[Field::Short(404), Field::Text("NOT_FOUND")]).unwrap();
        assert_eq!(parse(&bytes).unwrap_err().to_string(), "closed by the broker: 404 NOT_FOUND");
        assert!(parse(b"HTTP/1.1 400").is_err());
    }
}
