//! The properties of AMQP's basic class.

use bytes::BufMut;

use crate::table::{put_length, put_short, read_fixed, read_short, short_len};
use crate::{Envelope, FieldError, Message, TableView, Value, ValueView};

/// The two lowest flags belong to no property.
const UNUSED_FLAGS: u32 = 2;

/// A header to set, or to remove if it has no value.
pub type HeaderChange<'a> = (&'a str, Option<&'a Value>);

/// The properties of a message, in their order on the wire. Strings have at most 255 bytes and need not be UTF-8.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Properties<'a> {
    /// The body's MIME type.
    pub content_type: Option<&'a [u8]>,
    /// The body's encoding, such as `gzip`.
    pub content_encoding: Option<&'a [u8]>,
    /// Headers of the application and of the broker.
    pub headers: Option<TableView<'a>>,
    /// 1 for transient, 2 for persistent.
    pub delivery_mode: Option<u8>,
    /// Higher priorities are delivered first.
    pub priority: Option<u8>,
    /// Links a reply to its request.
    pub correlation_id: Option<&'a [u8]>,
    /// The queue for replies.
    pub reply_to: Option<&'a [u8]>,
    /// The TTL in milliseconds, as decimal text.
    pub expiration: Option<&'a [u8]>,
    /// Chosen by the application.
    pub message_id: Option<&'a [u8]>,
    /// Seconds since 1970.
    pub timestamp: Option<u64>,
    /// The property named `type`.
    pub kind: Option<&'a [u8]>,
    /// The publisher's user name.
    pub user_id: Option<&'a [u8]>,
    /// The publishing application.
    pub app_id: Option<&'a [u8]>,
    /// Reserved, and passed through.
    pub cluster_id: Option<&'a [u8]>,
}

struct Reader<'a> {
    flags: u16,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline]
    fn next<T>(
        &mut self,
        read: impl FnOnce(&mut &'a [u8]) -> Result<T, FieldError>,
    ) -> Result<Option<T>, FieldError> {
        let is_present = self.flags & 0x8000 != 0;
        self.flags <<= 1;
        is_present.then(|| read(&mut self.rest)).transpose()
    }
}

impl<'a> Properties<'a> {
    /// Validate the property flags and property list of a content header. Empty input has no properties.
    #[inline]
    pub fn parse(mut bytes: &'a [u8]) -> Result<Self, FieldError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut reader = Reader { flags: u16::from_be_bytes(read_fixed(&mut bytes)?), rest: bytes };
        if reader.flags.trailing_zeros() < UNUSED_FLAGS {
            return Err(FieldError::UnknownProperty);
        }
        let properties = Self {
            content_type: reader.next(read_short)?,
            content_encoding: reader.next(read_short)?,
            headers: reader.next(TableView::read)?,
            delivery_mode: reader.next(read_fixed)?.map(u8::from_be_bytes),
            priority: reader.next(read_fixed)?.map(u8::from_be_bytes),
            correlation_id: reader.next(read_short)?,
            reply_to: reader.next(read_short)?,
            expiration: reader.next(read_short)?,
            message_id: reader.next(read_short)?,
            timestamp: reader.next(read_fixed)?.map(u64::from_be_bytes),
            kind: reader.next(read_short)?,
            user_id: reader.next(read_short)?,
            app_id: reader.next(read_short)?,
            cluster_id: reader.next(read_short)?,
        };
        if reader.rest.is_empty() { Ok(properties) } else { Err(FieldError::TrailingBytes) }
    }

    /// The first header with this name.
    #[must_use]
    #[inline]
    pub fn header(&self, name: &str) -> Option<ValueView<'a>> {
        self.headers?.get(name)
    }

    /// Append the flags and the list. Strings are truncated to 255 bytes.
    pub fn encode(&self, out: &mut impl BufMut) {
        self.encode_with_headers(&[], out);
    }

    /// The flags and the list.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Append the flags and the list with some headers changed. Other headers keep their bytes and their order.
    pub fn encode_with_headers(&self, changes: &[HeaderChange<'_>], out: &mut impl BufMut) {
        let has_headers = self.headers.is_some() || changes.iter().any(|(_, value)| value.is_some());
        let content = [self.content_type, self.content_encoding];
        let octets = [self.delivery_mode, self.priority];
        let middle = [self.correlation_id, self.reply_to, self.expiration, self.message_id];
        let last = [self.kind, self.user_id, self.app_id, self.cluster_id];
        let present = (content.iter().map(Option::is_some))
            .chain([has_headers])
            .chain(octets.iter().map(Option::is_some))
            .chain(middle.iter().map(Option::is_some))
            .chain([self.timestamp.is_some()])
            .chain(last.iter().map(Option::is_some));
        out.put_u16(present.fold(0, |flags, is_present| flags << 1 | u16::from(is_present)) << UNUSED_FLAGS);
        content.into_iter().flatten().for_each(|text| put_short(text, out));
        if has_headers {
            put_headers(self.headers.unwrap_or_default(), changes, out);
        }
        octets.into_iter().flatten().for_each(|octet| out.put_u8(octet));
        middle.into_iter().flatten().for_each(|text| put_short(text, out));
        if let Some(timestamp) = self.timestamp {
            out.put_u64(timestamp);
        }
        last.into_iter().flatten().for_each(|text| put_short(text, out));
    }
}

fn put_headers(headers: TableView<'_>, changes: &[HeaderChange<'_>], out: &mut impl BufMut) {
    let is_kept = |name: &[u8]| changes.iter().all(|(changed, _)| changed.as_bytes() != name);
    let kept = headers.encoded_fields().filter_map(|(name, _, bytes)| is_kept(name).then_some(bytes));
    let added = changes.iter().filter_map(|&(name, value)| Some((name.as_bytes(), value?)));
    let added_lengths = added.clone().map(|(name, value)| short_len(name) + value.encoded_len());
    put_length(kept.clone().map(<[u8]>::len).chain(added_lengths).sum(), out);
    kept.for_each(|bytes| out.put_slice(bytes));
    for (name, value) in added {
        put_short(name, out);
        value.encode(out);
    }
}

impl Message {
    /// Its AMQP properties, of which other forms have none. Gateways refuse malformed ones, which read as none here.
    #[must_use]
    #[inline]
    pub fn properties(&self) -> Properties<'_> {
        Properties::parse(self.parts().0.properties).unwrap_or_default()
    }

    /// A copy with one header set.
    #[must_use]
    pub fn with_header(&self, name: &str, value: &Value) -> Self {
        self.with_headers(&[(name, Some(value))])
    }

    /// This message without a header. It is copied only if it has that header.
    #[must_use]
    pub fn without_header(&self, name: &str) -> Self {
        if self.properties().header(name).is_some() {
            self.with_headers(&[(name, None)])
        } else {
            self.clone()
        }
    }

    /// A copy in the AMQP form with some headers changed.
    #[must_use]
    pub fn with_headers(&self, changes: &[HeaderChange<'_>]) -> Self {
        let message = self.to_amqp();
        let (envelope, body) = message.parts();
        let mut properties = Vec::with_capacity(envelope.properties.len() + 64);
        message.properties().encode_with_headers(changes, &mut properties);
        Self::build(&Envelope { properties: &properties, ..envelope }, body, self.has_died())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: [&[u8]; 14] = [
        b"\x01a",
        b"\x01b",
        b"\0\0\0\x03\x01kV",
        b"\x02",
        b"\x09",
        b"\x01c",
        b"\x01d",
        b"\x015",
        b"\x01e",
        b"\0\0\0\0\0\0\0\x07",
        b"\x01f",
        b"\x01g",
        b"\x01h",
        b"\0",
    ];

    #[test]
    fn every_combination_is_encoded_as_it_arrived() {
        for flags in (0..=u16::MAX).step_by(4) {
            let mut wire = flags.to_be_bytes().to_vec();
            wire.extend((0..14).filter(|at| flags << at & 0x8000 != 0).flat_map(|at| FIELDS[at]));
            assert_eq!(Properties::parse(&wire).unwrap().to_vec(), wire);
            assert_eq!(Properties::parse(&wire[..wire.len() - 1]), Err(FieldError::Truncated));
        }
        assert_eq!(Properties::parse(b"\0\x01"), Err(FieldError::UnknownProperty));
        assert_eq!(Properties::parse(b"\0\0x"), Err(FieldError::TrailingBytes));
    }

    #[test]
    fn changing_a_header_keeps_everything_else() {
        let message = |properties| {
            Message::new(&Envelope { properties, priority: Some(9), ..Envelope::default() }, b"body")
        };
        let original = message(b"\x28\0\0\0\0\x09\x01kV\x01\xffV\x01kV\x09");
        assert_eq!(original.without_header("k"), message(b"\x28\0\0\0\0\x03\x01\xffV\x09"));
        assert_eq!(
            original.with_header("k", &true.into()),
            message(b"\x28\0\0\0\0\x07\x01\xffV\x01kt\x01\x09")
        );
        assert_eq!(message(b"\0\0").with_header("k", &Value::Void), message(b"\x20\0\0\0\0\x03\x01kV"));
    }
}
