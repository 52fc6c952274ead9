//! JSON output: field tables, and arrays that are written one item at a time.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use queue_types::{Table, Value};
use serde_json::{Value as Json, json};

use crate::{Error, Result};

const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A field table as a JSON object.
#[must_use]
pub fn table(fields: &Table) -> Json {
    fields.iter().map(|(name, field)| (name, value(field))).collect()
}

fn value(field: &Value) -> Json {
    match field {
        Value::Void => json!("undefined"),
        Value::Bool(flag) => json!(flag),
        Value::F32(number) => json!(number),
        Value::F64(number) => json!(number),
        Value::Decimal(scale, digits) => json!(f64::from(*digits) / 10_f64.powi((*scale).into())),
        Value::Timestamp(seconds) => json!(seconds),
        Value::String(bytes) | Value::Bytes(bytes) => text(bytes),
        Value::Array(items) => items.iter().map(value).collect(),
        Value::Table(fields) => table(fields),
        integer => json!(integer.as_i64()),
    }
}

pub(crate) fn text(bytes: &[u8]) -> Json {
    str::from_utf8(bytes).map_or_else(
        |_| format!("Not UTF-8, base64 is: {}", BASE64_STANDARD.encode(bytes)).into(),
        Json::from,
    )
}

/// The fields of two objects.
pub(crate) fn merge(mut base: Json, more: Json) -> Json {
    if let (Json::Object(base), Json::Object(more)) = (&mut base, more) {
        base.extend(more);
    }
    base
}

/// Writes an array, or an object that ends with arrays.
pub(crate) struct ArrayWriter {
    out: Vec<u8>,
    end: &'static [u8],
}

impl ArrayWriter {
    pub(crate) fn new() -> Self {
        Self { out: b"[".to_vec(), end: b"]" }
    }

    /// Start the array `name` after the fields of `head`, which must have some.
    pub(crate) fn in_object(head: &Json, name: &str) -> Self {
        let mut fields = head.to_string();
        fields.pop();
        Self { out: format!("{fields},\"{name}\":[").into_bytes(), end: b"]}" }
    }

    pub(crate) fn next_array(&mut self, name: &str) {
        self.out.extend(format!("],\"{name}\":[").bytes());
    }

    /// Append an item whatever the size of the response.
    pub(crate) fn push(&mut self, item: &Json) {
        if self.out.last() != Some(&b'[') {
            self.out.push(b',');
        }
        serde_json::to_writer(&mut self.out, item).expect("writing to memory cannot fail");
    }

    pub(crate) fn extend(&mut self, items: impl IntoIterator<Item = Json>) -> Result<()> {
        for item in items {
            self.push(&item);
            if self.out.len() > RESPONSE_BYTES_MAX {
                return Err(Error::bad_request(
                    "the response exceeds 64 MiB; ask for one virtual host, a page or fewer columns",
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.out.extend(self.end);
        self.out
    }
}
