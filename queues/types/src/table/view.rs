//! Encoded field tables, read in place.

use std::iter;

use bytes::Buf;

use super::{Table, Value};

/// The most levels of tables and arrays, counting the outermost table.
pub const NESTING_MAX: usize = 16;

/// Why a field table or a property list is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// A field runs past the end of its container.
    #[error("truncated field")]
    Truncated,
    /// RabbitMQ defines no such field type.
    #[error("unknown field type {0:#04x}")]
    UnknownType(u8),
    /// Nesting exceeds [`NESTING_MAX`].
    #[error("field table nested more than {NESTING_MAX} levels deep")]
    TooDeep,
    /// A flag is set for a property that the basic class does not have.
    #[error("unknown property flag")]
    UnknownProperty,
    /// Bytes follow the last property.
    #[error("unexpected bytes after the properties")]
    TrailingBytes,
}

/// A validated field table. Two views are equal if their bytes are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableView<'a>(&'a [u8]);

/// A value in a validated field table.
#[derive(Debug, Clone, Copy)]
pub struct ValueView<'a> {
    kind: u8,
    /// Without the length, for types that have one.
    contents: &'a [u8],
}

#[inline]
fn read_bytes<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], FieldError> {
    input.split_off(..length).ok_or(FieldError::Truncated)
}

#[inline]
pub(crate) fn read_fixed<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], FieldError> {
    let (bytes, rest) = input.split_first_chunk().ok_or(FieldError::Truncated)?;
    *input = rest;
    Ok(*bytes)
}

#[inline]
pub(crate) fn read_short<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], FieldError> {
    let [length] = read_fixed(input)?;
    read_bytes(input, length.into())
}

fn validate(mut input: &[u8], has_names: bool, level: usize) -> Result<(), FieldError> {
    if level > NESTING_MAX {
        return Err(FieldError::TooDeep);
    }
    while !input.is_empty() {
        if has_names {
            read_short(&mut input)?;
        }
        let value = ValueView::read(&mut input)?;
        if matches!(value.kind, b'A' | b'F') {
            validate(value.contents, value.kind == b'F', level + 1)?;
        }
    }
    Ok(())
}

impl<'a> TableView<'a> {
    /// Take a table, preceded by its length, from the front of `input`.
    pub fn read(input: &mut &'a [u8]) -> Result<Self, FieldError> {
        let length = u32::from_be_bytes(read_fixed(input)?);
        Self::parse(read_bytes(input, length as usize)?)
    }

    /// Validate fields that have no length in front.
    pub fn parse(fields: &'a [u8]) -> Result<Self, FieldError> {
        validate(fields, true, 1).map(|()| Self(fields))
    }

    /// The first field with this name.
    #[must_use]
    pub fn get(self, name: impl AsRef<[u8]>) -> Option<ValueView<'a>> {
        self.iter().find_map(|(other, value)| (other == name.as_ref()).then_some(value))
    }

    /// The fields, in the order in which they were written.
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], ValueView<'a>)> + Clone {
        self.encoded_fields().map(|(name, value, _)| (name, value))
    }

    /// Each field's name and value, and the bytes that encode both.
    pub(crate) fn encoded_fields(self) -> impl Iterator<Item = (&'a [u8], ValueView<'a>, &'a [u8])> + Clone {
        let mut rest = self.0;
        iter::from_fn(move || {
            let start = rest;
            let (name, value) = (read_short(&mut rest).ok()?, ValueView::read(&mut rest).ok()?);
            Some((name, value, &start[..start.len() - rest.len()]))
        })
    }

    /// Whether it has no fields.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The encoded fields, without their length.
    #[must_use]
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// An owned copy. Invalid UTF-8 in names is replaced.
    #[must_use]
    pub fn to_table(self) -> Table {
        self.iter().map(|(name, value)| (String::from_utf8_lossy(name), value.to_value())).collect()
    }
}

impl<'a> ValueView<'a> {
    #[inline]
    fn read(input: &mut &'a [u8]) -> Result<Self, FieldError> {
        let [kind] = read_fixed(input)?;
        let length = match kind {
            b'V' => 0,
            b't' | b'b' | b'B' => 1,
            b's' | b'u' => 2,
            b'I' | b'i' | b'f' => 4,
            b'D' => 5,
            b'l' | b'L' | b'd' | b'T' => 8,
            b'S' | b'x' | b'A' | b'F' => u32::from_be_bytes(read_fixed(input)?) as usize,
            _ => return Err(FieldError::UnknownType(kind)),
        };
        Ok(Self { kind, contents: read_bytes(input, length)? })
    }

    /// The value, if copying it needs no allocation.
    fn scalar(self) -> Option<Value> {
        (!matches!(self.kind, b'S' | b'x' | b'A' | b'F')).then(|| self.to_value())
    }

    fn items(self) -> impl Iterator<Item = Self> + Clone {
        let mut rest = self.contents;
        iter::from_fn(move || Self::read(&mut rest).ok())
    }

    /// An integer of any width.
    #[must_use]
    pub fn as_i64(self) -> Option<i64> {
        self.scalar()?.as_i64()
    }

    /// A boolean.
    #[must_use]
    pub fn as_bool(self) -> Option<bool> {
        self.scalar()?.as_bool()
    }

    /// A string that is valid UTF-8.
    #[must_use]
    pub fn as_str(self) -> Option<&'a str> {
        if self.kind == b'S' { str::from_utf8(self.contents).ok() } else { None }
    }

    /// A string or a byte array.
    #[must_use]
    pub fn as_bytes(self) -> Option<&'a [u8]> {
        matches!(self.kind, b'S' | b'x').then_some(self.contents)
    }

    /// A nested table.
    #[must_use]
    pub fn as_table(self) -> Option<TableView<'a>> {
        (self.kind == b'F').then_some(TableView(self.contents))
    }

    /// The items of an array.
    #[must_use]
    pub fn as_array(self) -> Option<impl Iterator<Item = Self> + Clone> {
        (self.kind == b'A').then(|| self.items())
    }

    /// Whether it has the type without a value.
    #[must_use]
    pub const fn is_void(self) -> bool {
        self.kind == b'V'
    }

    /// An owned copy.
    #[must_use]
    pub fn to_value(self) -> Value {
        let mut bytes = self.contents;
        match self.kind {
            b't' => Value::Bool(bytes.get_u8() != 0),
            b'b' => Value::I8(bytes.get_i8()),
            b'B' => Value::U8(bytes.get_u8()),
            b's' => Value::I16(bytes.get_i16()),
            b'u' => Value::U16(bytes.get_u16()),
            b'I' => Value::I32(bytes.get_i32()),
            b'i' => Value::U32(bytes.get_u32()),
            b'l' | b'L' => Value::I64(bytes.get_i64()),
            b'f' => Value::F32(bytes.get_f32()),
            b'd' => Value::F64(bytes.get_f64()),
            b'D' => Value::Decimal(bytes.get_u8(), bytes.get_u32()),
            b'T' => Value::Timestamp(bytes.get_u64()),
            b'S' => Value::String(bytes.to_vec()),
            b'x' => Value::Bytes(bytes.to_vec()),
            b'A' => Value::Array(self.items().map(Self::to_value).collect()),
            b'F' => Value::Table(TableView(bytes).to_table()),
            _ => Value::Void,
        }
    }
}

impl PartialEq<Value> for ValueView<'_> {
    fn eq(&self, other: &Value) -> bool {
        match (self.kind, other) {
            (b'S', Value::String(bytes)) | (b'x', Value::Bytes(bytes)) => self.contents == bytes,
            (b'A', Value::Array(_)) | (b'F', Value::Table(_)) => self.to_value() == *other,
            _ => self.scalar().is_some_and(|value| value == *other),
        }
    }
}
