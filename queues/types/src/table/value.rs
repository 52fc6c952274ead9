//! The owned value of a field.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::BufMut;
use serde::{Deserialize, Serialize};

use super::{Table, put_length};

/// The value of a field. Integers compare by value whatever their width, and so do floats.
///
/// The order of the variants is part of the stored topology.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Value {
    /// Type `V`.
    Void,
    /// Type `t`.
    Bool(bool),
    /// Type `b`.
    I8(i8),
    /// Type `B`.
    U8(u8),
    /// Type `s`.
    I16(i16),
    /// Type `u`.
    U16(u16),
    /// Type `I`.
    I32(i32),
    /// Type `i`.
    U32(u32),
    /// Type `l`, or `L` on input.
    I64(i64),
    /// Type `f`.
    F32(f32),
    /// Type `d`.
    F64(f64),
    /// Type `D`: the number of decimal places, and the digits.
    Decimal(u8, u32),
    /// Type `T`: seconds since 1970.
    Timestamp(u64),
    /// Type `S`, which need not be UTF-8.
    String(Vec<u8>),
    /// Type `x`.
    Bytes(Vec<u8>),
    /// Type `A`.
    Array(Vec<Value>),
    /// Type `F`.
    Table(Table),
}

/// The part of a value that is compared.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key<'a> {
    Void,
    Bool(bool),
    Integer(i64),
    FloatBits(u64),
    Decimal(u8, u32),
    Timestamp(u64),
    String(&'a [u8]),
    Bytes(&'a [u8]),
    Array(&'a [Value]),
    Table(&'a Table),
}

impl Value {
    fn key(&self) -> Key<'_> {
        match *self {
            Self::Void => Key::Void,
            Self::Bool(flag) => Key::Bool(flag),
            Self::I8(number) => Key::Integer(number.into()),
            Self::U8(number) => Key::Integer(number.into()),
            Self::I16(number) => Key::Integer(number.into()),
            Self::U16(number) => Key::Integer(number.into()),
            Self::I32(number) => Key::Integer(number.into()),
            Self::U32(number) => Key::Integer(number.into()),
            Self::I64(number) => Key::Integer(number),
            Self::F32(number) => Key::FloatBits(f64::from(number).to_bits()),
            Self::F64(number) => Key::FloatBits(number.to_bits()),
            Self::Decimal(scale, digits) => Key::Decimal(scale, digits),
            Self::Timestamp(seconds) => Key::Timestamp(seconds),
            Self::String(ref bytes) => Key::String(bytes),
            Self::Bytes(ref bytes) => Key::Bytes(bytes),
            Self::Array(ref items) => Key::Array(items),
            Self::Table(ref table) => Key::Table(table),
        }
    }

    /// An integer of any width.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        if let Key::Integer(number) = self.key() { Some(number) } else { None }
    }

    /// A boolean.
    #[must_use]
    pub const fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    /// A string that is valid UTF-8.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(bytes) = self { str::from_utf8(bytes).ok() } else { None }
    }

    /// A string or a byte array.
    #[must_use]
    pub fn as_bytes(&self) -> Option<&[u8]> {
        if let Self::String(bytes) | Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    /// An array.
    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// A nested table.
    #[must_use]
    pub const fn as_table(&self) -> Option<&Table> {
        if let Self::Table(table) = self { Some(table) } else { None }
    }

    /// The name of its type in RabbitMQ's error messages.
    #[must_use]
    pub const fn type_name(&self) -> &'static str {
        self.field_type().1
    }

    const fn field_type(&self) -> (u8, &'static str) {
        match self {
            Self::Void => (b'V', "void"),
            Self::Bool(_) => (b't', "bool"),
            Self::I8(_) => (b'b', "byte"),
            Self::U8(_) => (b'B', "unsignedbyte"),
            Self::I16(_) => (b's', "short"),
            Self::U16(_) => (b'u', "unsignedshort"),
            Self::I32(_) => (b'I', "signedint"),
            Self::U32(_) => (b'i', "unsignedint"),
            Self::I64(_) => (b'l', "long"),
            Self::F32(_) => (b'f', "float"),
            Self::F64(_) => (b'd', "double"),
            Self::Decimal(..) => (b'D', "decimal"),
            Self::Timestamp(_) => (b'T', "timestamp"),
            Self::String(_) => (b'S', "longstr"),
            Self::Bytes(_) => (b'x', "binary"),
            Self::Array(_) => (b'A', "array"),
            Self::Table(_) => (b'F', "table"),
        }
    }

    /// Append its type and its contents.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(self.field_type().0);
        match self {
            Self::Void => {}
            Self::Bool(flag) => out.put_u8((*flag).into()),
            Self::I8(number) => out.put_i8(*number),
            Self::U8(number) => out.put_u8(*number),
            Self::I16(number) => out.put_i16(*number),
            Self::U16(number) => out.put_u16(*number),
            Self::I32(number) => out.put_i32(*number),
            Self::U32(number) => out.put_u32(*number),
            Self::I64(number) => out.put_i64(*number),
            Self::F32(number) => out.put_f32(*number),
            Self::F64(number) => out.put_f64(*number),
            Self::Decimal(scale, digits) => {
                out.put_u8(*scale);
                out.put_u32(*digits);
            }
            Self::Timestamp(seconds) => out.put_u64(*seconds),
            Self::String(bytes) | Self::Bytes(bytes) => {
                put_length(bytes.len(), out);
                out.put_slice(bytes);
            }
            Self::Array(items) => {
                put_length(items.iter().map(Self::encoded_len).sum(), out);
                items.iter().for_each(|item| item.encode(out));
            }
            Self::Table(table) => table.encode(out),
        }
    }

    /// How many bytes [`Self::encode`] appends.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        1 + match self {
            Self::Void => 0,
            Self::Bool(_) | Self::I8(_) | Self::U8(_) => 1,
            Self::I16(_) | Self::U16(_) => 2,
            Self::I32(_) | Self::U32(_) | Self::F32(_) => 4,
            Self::Decimal(..) => 5,
            Self::I64(_) | Self::F64(_) | Self::Timestamp(_) => 8,
            Self::String(bytes) | Self::Bytes(bytes) => 4 + bytes.len(),
            Self::Array(items) => 4 + items.iter().map(Self::encoded_len).sum::<usize>(),
            Self::Table(table) => table.encoded_len(),
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Self::String(bytes) | Self::Bytes(bytes) => bytes.len(),
            Self::Array(items) => size_of_val(&**items) + items.iter().map(Self::heap_bytes).sum::<usize>(),
            Self::Table(table) => table.heap_bytes(),
            _ => 0,
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Value {}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key() {
            Key::Void => out.write_str("undefined"),
            Key::Bool(flag) => flag.fmt(out),
            Key::Integer(number) => number.fmt(out),
            Key::FloatBits(bits) => f64::from_bits(bits).fmt(out),
            Key::Decimal(scale, digits) => (f64::from(digits) / 10_f64.powi(scale.into())).fmt(out),
            Key::Timestamp(seconds) => seconds.fmt(out),
            Key::String(bytes) | Key::Bytes(bytes) => String::from_utf8_lossy(bytes).fmt(out),
            Key::Array(items) => {
                let items: Vec<_> = items.iter().map(Self::to_string).collect();
                write!(out, "[{}]", items.join(", "))
            }
            Key::Table(table) => {
                let fields: Vec<_> = table.iter().map(|(name, value)| format!("{name}: {value}")).collect();
                write!(out, "{{{}}}", fields.join(", "))
            }
        }
    }
}

macro_rules! conversions {
    ($($source:ty => $variant:ident),+) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )+};
}

conversions!(bool => Bool, i32 => I32, i64 => I64, &str => String, String => String, Table => Table, Vec<Value> => Array);
