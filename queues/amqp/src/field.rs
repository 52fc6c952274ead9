//! The wire form of method arguments.

use bytes::{BufMut, BytesMut};
use queue_types::{FieldError, Table, TableView};

/// A string with a 32-bit length. Other strings in a method are cut at 255 bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LongString<'a>(pub &'a [u8]);

/// An encoded table, for use in a method.
#[derive(Debug, Clone)]
pub struct TableBuf(Vec<u8>);

impl TableBuf {
    /// Encode `table`.
    #[must_use]
    pub fn new(table: &Table) -> Self {
        let mut bytes = Vec::new();
        table.encode(&mut bytes);
        Self(bytes)
    }

    /// Borrow the table.
    ///
    /// # Panics
    /// If it is nested deeper than [`queue_types::NESTING_MAX`].
    #[must_use]
    pub fn view(&self) -> TableView<'_> {
        TableView::read(&mut &self.0[..]).expect("the table is within the nesting limit")
    }
}

/// The part of a method that cannot be decoded.
pub(crate) enum Malformed {
    Field(FieldError),
    Text,
    Method,
}

impl From<FieldError> for Malformed {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}

/// Consecutive flags share a byte. `next_bit` is the mask of the next one, or 0 if it starts a byte.
pub(crate) struct Reader<'a> {
    pub(crate) rest: &'a [u8],
    flags: u8,
    next_bit: u8,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(rest: &'a [u8]) -> Self {
        Self { rest, flags: 0, next_bit: 0 }
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.next_bit = 0;
        Ok(self.rest.split_off(..length).ok_or(FieldError::Truncated)?)
    }
}

pub(crate) struct Writer<'a> {
    out: &'a mut BytesMut,
    next_bit: u8,
}

impl<'a> Writer<'a> {
    pub(crate) const fn new(out: &'a mut BytesMut) -> Self {
        Self { out, next_bit: 0 }
    }

    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.next_bit = 0;
        self.out.extend_from_slice(bytes);
    }
}

pub(crate) trait Field<'a>: Sized {
    fn get(reader: &mut Reader<'a>) -> Result<Self, Malformed>;
    fn put(self, writer: &mut Writer<'_>);
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Field<'_> for $integer {
            #[inline]
            fn get(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                let bytes = reader.take(size_of::<Self>())?.first_chunk().ok_or(FieldError::Truncated)?;
                Ok(Self::from_be_bytes(*bytes))
            }

            #[inline]
            fn put(self, writer: &mut Writer<'_>) {
                writer.put(&self.to_be_bytes());
            }
        }
    )+};
}

integers!(u8, u16, u32, u64);

impl Field<'_> for bool {
    #[inline]
    fn get(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.next_bit == 0 {
            reader.flags = u8::get(reader)?;
            reader.next_bit = 1;
        }
        let is_set = reader.flags & reader.next_bit != 0;
        reader.next_bit <<= 1;
        Ok(is_set)
    }

    #[inline]
    fn put(self, writer: &mut Writer<'_>) {
        if writer.next_bit == 0 {
            writer.out.put_u8(0);
            writer.next_bit = 1;
        }
        if self && let Some(flags) = writer.out.last_mut() {
            *flags |= writer.next_bit;
        }
        writer.next_bit <<= 1;
    }
}

impl<'a> Field<'a> for &'a [u8] {
    #[inline]
    fn get(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length = u8::get(reader)?;
        reader.take(length.into())
    }

    #[inline]
    fn put(self, writer: &mut Writer<'_>) {
        let length = u8::try_from(self.len()).unwrap_or(u8::MAX);
        length.put(writer);
        writer.put(&self[..length.into()]);
    }
}

impl<'a> Field<'a> for &'a str {
    fn get(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        std::str::from_utf8(Field::get(reader)?).map_err(|_| Malformed::Text)
    }

    #[inline]
    fn put(self, writer: &mut Writer<'_>) {
        Field::put(self.as_bytes(), writer);
    }
}

impl<'a> Field<'a> for LongString<'a> {
    fn get(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length = u32::get(reader)?;
        reader.take(length as usize).map(Self)
    }

    fn put(self, writer: &mut Writer<'_>) {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX).put(writer);
        writer.put(self.0);
    }
}

impl<'a> Field<'a> for TableView<'a> {
    fn get(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self::parse(LongString::get(reader)?.0)?)
    }

    fn put(self, writer: &mut Writer<'_>) {
        LongString(self.as_bytes()).put(writer);
    }
}
