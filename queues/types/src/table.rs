//! AMQP 0-9-1 field tables, with RabbitMQ's field types.

mod value;
mod view;

use bytes::BufMut;
use serde::{Deserialize, Serialize};

pub use value::Value;
pub use view::{FieldError, NESTING_MAX, TableView, ValueView};
pub(crate) use view::{read_fixed, read_short};

/// An owned field table, sorted by name. Of several fields with one name it keeps the first.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<(String, Value)>")]
pub struct Table(Vec<(String, Value)>);

impl Table {
    /// An empty table.
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.as_str().cmp(name))
    }

    /// The value of a field.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.position(name).ok().map(|at| &self.0[at].1)
    }

    /// Add or replace a field.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<Value>) {
        let name = name.into();
        match self.position(&name) {
            Ok(at) => self.0[at].1 = value.into(),
            Err(at) => self.0.insert(at, (name, value.into())),
        }
    }

    /// This table with a field added or replaced.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.insert(name, value);
        self
    }

    /// Remove a field and return its value.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        self.position(name).ok().map(|at| self.0.remove(at).1)
    }

    /// The fields, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> + Clone {
        self.0.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// The number of fields.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no fields.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Append its length and its fields. Names are truncated to 255 bytes.
    pub fn encode(&self, out: &mut impl BufMut) {
        put_length(self.encoded_len() - 4, out);
        for (name, value) in &self.0 {
            put_short(name.as_bytes(), out);
            value.encode(out);
        }
    }

    /// How many bytes [`Self::encode`] appends.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        4 + self.iter().map(|(name, value)| short_len(name.as_bytes()) + value.encoded_len()).sum::<usize>()
    }

    /// The heap memory that its contents take.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0)
            + self.iter().map(|(name, value)| name.len() + value.heap_bytes()).sum::<usize>()
    }
}

impl From<Vec<(String, Value)>> for Table {
    fn from(mut fields: Vec<(String, Value)>) -> Self {
        fields.sort_by(|left, right| left.0.cmp(&right.0));
        fields.dedup_by(|later, earlier| later.0 == earlier.0);
        fields.shrink_to_fit();
        Self(fields)
    }
}

impl<N: Into<String>> FromIterator<(N, Value)> for Table {
    fn from_iter<I: IntoIterator<Item = (N, Value)>>(fields: I) -> Self {
        fields.into_iter().map(|(name, value)| (name.into(), value)).collect::<Vec<_>>().into()
    }
}

pub(crate) fn short_len(text: &[u8]) -> usize {
    1 + text.len().min(u8::MAX.into())
}

pub(crate) fn put_short(text: &[u8], out: &mut impl BufMut) {
    let length = u8::try_from(text.len()).unwrap_or(u8::MAX);
    out.put_u8(length);
    out.put_slice(&text[..length.into()]);
}

pub(crate) fn put_length(length: usize, out: &mut impl BufMut) {
    out.put_u32(u32::try_from(length).expect("frames and requests are far smaller than 4 GiB"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(table: &Table) -> Vec<u8> {
        let mut out = Vec::new();
        table.encode(&mut out);
        assert_eq!(out.len(), table.encoded_len());
        out
    }

    fn every_type() -> Vec<(Value, &'static [u8])> {
        vec![
            (Value::Void, b"V"),
            (true.into(), b"t\x01"),
            (Value::I8(-2), b"b\xfe"),
            (Value::U8(254), b"B\xfe"),
            (Value::I16(-3), b"s\xff\xfd"),
            (Value::U16(65533), b"u\xff\xfd"),
            (Value::I32(-4), b"I\xff\xff\xff\xfc"),
            (Value::U32(u32::MAX), b"i\xff\xff\xff\xff"),
            (Value::I64(-1), b"l\xff\xff\xff\xff\xff\xff\xff\xff"),
            (Value::F32(1.0), b"f\x3f\x80\0\0"),
            (Value::F64(2.0), b"d\x40\0\0\0\0\0\0\0"),
            (Value::Decimal(2, 314), b"D\x02\0\0\x01\x3a"),
            (Value::Timestamp(7), b"T\0\0\0\0\0\0\0\x07"),
            ("hi".into(), b"S\0\0\0\x02hi"),
            (Value::Bytes(b"hi".into()), b"x\0\0\0\x02hi"),
            (vec![Value::Void].into(), b"A\0\0\0\x01V"),
            (Table::new().with("a", Value::Void).into(), b"F\0\0\0\x03\x01aV"),
        ]
    }

    #[test]
    fn each_type_has_rabbitmqs_encoding_and_equals_only_itself() {
        for (value, bytes) in every_type() {
            let wire = encoded(&Table::new().with("k", value.clone()));
            assert_eq!(&wire[6..], bytes);
            let view = TableView::read(&mut &*wire).unwrap();
            assert_eq!(encoded(&view.to_table()), wire);
            for (other, other_bytes) in every_type() {
                assert_eq!(value == other, bytes == other_bytes);
                assert_eq!(view.get("k").unwrap() == other, bytes == other_bytes);
            }
            for end in 5..wire.len() {
                assert_eq!(TableView::parse(&wire[4..end]), Err(FieldError::Truncated));
            }
        }
    }

    #[test]
    fn integers_compare_by_value_and_the_first_duplicate_wins() {
        let view = TableView::parse(b"\x01bL\0\0\0\0\0\0\0\x05\x01aB\x01\x01bV").unwrap();
        assert_eq!(view.to_table(), Table::new().with("a", 1_i64).with("b", Value::I8(5)));
        assert_eq!(view.get("b").unwrap(), Value::U16(5));
        assert!(Value::I64(-1) < Value::U8(0));
    }

    #[test]
    fn deep_nesting_and_unknown_types_are_refused() {
        let nested = |levels| {
            let value = (1..levels).fold(Value::Void, |inner, level| match level % 2 {
                0 => vec![inner].into(),
                _ => Table::new().with("k", inner).into(),
            });
            TableView::read(&mut &*encoded(&Table::new().with("k", value))).err()
        };
        assert_eq!(nested(NESTING_MAX), None);
        assert_eq!(nested(NESTING_MAX + 1), Some(FieldError::TooDeep));
        assert_eq!(TableView::parse(b"\x01kA\0\0\0\x01?"), Err(FieldError::UnknownType(b'?')));
    }
}
