//! JSON input, as lenient as RabbitMQ's and in bounded memory.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use queue_types::{Table, Value};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json};
use topology::Name;

use crate::{Error, Result};

/// A parsed value takes many times the memory of its text, so values are counted first.
const VALUES_MAX: usize = 4_000_000;
/// The same for one request, or one object of a definitions file.
const OBJECT_VALUES_MAX: usize = 20_000;

/// Parse a request that describes one object. An empty body has no fields.
pub(crate) fn object<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    parse(if body.trim_ascii().is_empty() { b"{}" } else { body }, 0)
}

/// The field `value` of a request.
pub(crate) fn value_field(body: &[u8]) -> Result<Json> {
    object::<Map<String, Json>>(body)?
        .remove("value")
        .ok_or_else(|| Error::bad_request("the request has no field value"))
}

/// RabbitMQ may export an object as a list of pairs.
pub(crate) fn pairs_as_object(json: Json) -> Json {
    Vec::<(String, Json)>::deserialize(&json).map_or(json, Json::from_iter)
}

/// Parse an object whose fields are lists of objects.
pub(crate) fn document<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    parse(body, 2)
}

fn parse<T: DeserializeOwned>(body: &[u8], outer_levels: usize) -> Result<T> {
    let text = decode(body)
        .ok_or_else(|| Error::bad_request("the JSON is neither UTF-8 nor UTF-16; save it as UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}');
    if !text.trim_start().starts_with('{') {
        return Err(Error::bad_request("expected a JSON object"));
    }
    count_values(text, outer_levels)?;
    serde_json::from_str(text).map_err(|error| Error::bad_request(format!("invalid JSON: {error}")))
}

/// PowerShell saves redirected output as UTF-16.
fn decode(body: &[u8]) -> Option<Cow<'_, str>> {
    let unit = match body {
        [0xff, 0xfe, ..] | [_, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, _, ..] => u16::from_be_bytes,
        _ => return str::from_utf8(body).ok().map(Cow::from),
    };
    char::decode_utf16(body.as_chunks().0.iter().copied().map(unit)).map(std::result::Result::ok).collect()
}

fn count_values(text: &str, outer_levels: usize) -> Result<()> {
    let (mut level, mut total, mut in_object, mut in_string) = (0_usize, 0, 0, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            _ if in_string => {}
            b'}' | b']' => level = level.saturating_sub(1),
            b'{' | b'[' | b',' => {
                level += usize::from(byte != b',');
                in_object = if level > outer_levels { in_object + 1 } else { 0 };
                total += 1;
                if total > VALUES_MAX || in_object > OBJECT_VALUES_MAX {
                    return Err(Error::bad_request(format!(
                        "the JSON has more than {OBJECT_VALUES_MAX} values in one object, or {VALUES_MAX} in total"
                    )));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Fail unless `text` fits into a short string of AMQP.
pub(crate) fn short(what: &str, text: &str) -> Result<Name> {
    match u8::try_from(text.len()) {
        Ok(_) => Ok(text.into()),
        Err(_) => Err(Error::bad_request(format!("{what} is longer than 255 bytes"))),
    }
}

/// An optional number or boolean, which may be written as a string.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Loose<T>(pub(crate) Option<T>);

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Loose<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        let text = match Option::<Json>::deserialize(deserializer)? {
            None => return Ok(Self(None)),
            Some(Json::String(text)) => text.to_ascii_lowercase(),
            Some(other) => other.to_string(),
        };
        text.strip_suffix(".0")
            .unwrap_or(&text)
            .parse()
            .map(|parsed| Self(Some(parsed)))
            .map_err(|error| D::Error::custom(format!("bad value {text:.40}: {error}")))
    }
}

/// An optional field table. RabbitMQ writes an empty one as `[]`.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Option<Json>")]
pub(crate) struct Fields(pub(crate) Table);

impl Fields {
    /// The table as settings, in which `5.0` means 5. Some generators write all numbers like that.
    pub(crate) fn into_settings(self) -> Table {
        let whole = |value: &Value| match value {
            Value::F64(number) => number.to_string().parse().ok().map(Value::I64),
            _ => None,
        };
        self.0.iter().map(|(name, value)| (name, whole(value).unwrap_or_else(|| value.clone()))).collect()
    }
}

impl TryFrom<Option<Json>> for Fields {
    type Error = &'static str;

    fn try_from(json: Option<Json>) -> std::result::Result<Self, Self::Error> {
        match json {
            None => Ok(Self::default()),
            Some(Json::Array(items)) if items.is_empty() => Ok(Self::default()),
            Some(Json::Object(fields)) => relay::table_from_json(fields).map(Self),
            Some(_) => Err("expected an object"),
        }
    }
}

#[cfg(test)]
mod tests {
    use queue_types::{NESTING_MAX, TableView};

    use super::*;

    #[test]
    fn files_from_windows_read_the_same() {
        let text = "\u{feff}{\r\n\"é\": 1}";
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for body in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(object::<Fields>(&body).unwrap().0, Table::new().with("é", 1));
        }
        assert!(object::<Fields>(b"{\"\xe9\": 1}").is_err());
    }

    #[test]
    fn whole_numbers_may_have_a_point() {
        let settings = object::<Fields>(br#"{"a": 5.0, "b": 5.5}"#).unwrap().into_settings();
        assert_eq!(settings, Table::new().with("a", 5).with("b", Value::F64(5.5)));
        assert_eq!(serde_json::from_str::<Loose<i64>>("10.0").unwrap().0, Some(10));
    }

    #[test]
    fn nesting_has_the_limit_of_the_wire_format() {
        let nested = |levels| {
            object::<Fields>(format!("{}1{}", "{\"k\":".repeat(levels), "}".repeat(levels)).as_bytes())
        };
        let mut wire = Vec::new();
        nested(NESTING_MAX).unwrap().0.encode(&mut wire);
        assert!(TableView::read(&mut &*wire).is_ok());
        assert!(nested(NESTING_MAX + 1).is_err() && nested(10_000).is_err());
    }

    #[test]
    fn values_are_counted_per_object_and_outside_strings() {
        let many = "{},".repeat(OBJECT_VALUES_MAX);
        assert!(count_values(&format!(r#"{{"k": "\"{many}"}}"#), 0).is_ok());
        assert!(count_values(&format!(r#"{{"k": [{many}1]}}"#), 0).is_err());
        assert!(count_values(&format!(r#"{{"k": [{many}1]}}"#), 2).is_ok());
        assert!(count_values(&format!(r#"{{"k": [[{many}1]]}}"#), 2).is_err());
    }
}
