//! Reads the fields of a definition. Each is taken once, so those that are left are unknown.

use std::collections::BTreeMap;
use std::str::FromStr;

use queue_types::{NESTING_MAX, Table, Value};
use serde_json::{Map, Value as Json};

use crate::{Endpoint, Kind, Result};

/// The most URIs or filters in one field.
pub(crate) const LIST_MAX: usize = 256;

pub(crate) struct Fields(Map<String, Json>);

impl Fields {
    pub(crate) fn of(value: &Json) -> Result<Self> {
        value.as_object().cloned().map(Self).ok_or_else(|| "expected a JSON object".to_owned())
    }

    /// Treat a field with an older name as the one with the current name, unless that is set.
    pub(crate) fn rename(&mut self, old: &str, current: &str) {
        if let Some(value) = self.take(old) {
            self.0.entry(current).or_insert(value);
        }
    }

    pub(crate) fn take(&mut self, key: &str) -> Option<Json> {
        self.0.remove(key).filter(|value| !value.is_null())
    }

    pub(crate) fn name(&mut self, key: &str) -> Result<Option<String>> {
        match self.take(key) {
            None => Ok(None),
            Some(Json::String(text)) if text.len() <= 255 => Ok(Some(text)),
            Some(_) => Err(format!("{key} must be a string of at most 255 bytes")),
        }
    }

    /// A value that may be written as a string.
    pub(crate) fn parsed<T: FromStr>(&mut self, key: &str, expected: &str) -> Result<Option<T>> {
        let parse = |value: Json| {
            value.as_str().map_or_else(|| value.to_string().trim_end_matches(".0").parse(), str::parse)
        };
        self.take(key).map(parse).transpose().map_err(|_| format!("{key} must be {expected}"))
    }

    pub(crate) fn flag(&mut self, key: &str) -> Result<bool> {
        Ok(self.parsed(key, "true or false")?.unwrap_or(false))
    }

    /// One string, or a list of them.
    pub(crate) fn list(&mut self, key: &str) -> Result<Vec<String>> {
        let list = match self.take(key) {
            None => Some(Vec::new()),
            Some(Json::String(one)) => Some(vec![one]),
            Some(other) => serde_json::from_value(other).ok(),
        };
        list.filter(|it| it.len() <= LIST_MAX)
            .ok_or_else(|| format!("{key} must be a string, or a list of at most {LIST_MAX}"))
    }

    /// RabbitMQ writes an empty object as `[]`.
    pub(crate) fn object(&mut self, key: &str) -> Result<Self> {
        match self.take(key).filter(|value| value.as_array().is_none_or(|items| !items.is_empty())) {
            None => Ok(Self(Map::new())),
            Some(value) => Self::of(&value).map_err(|_| format!("{key} must be an object")),
        }
    }

    pub(crate) fn table(&mut self, key: &str) -> Result<Table> {
        table_from_json(self.object(key)?.0).map_err(|error| format!("{key}: {error}"))
    }

    pub(crate) fn endpoints(&mut self, kind: Kind, [uri_key, tls_key]: [&str; 2]) -> Result<Vec<Endpoint>> {
        let (mut given, mut tls) =
            (self.object(tls_key)?, BTreeMap::from([("tls".to_owned(), String::new())]));
        for (key, setting) in [
            ("ca", "ssl.truststore.certificates"),
            ("certificate", "ssl.keystore.certificate.chain"),
            ("key", "ssl.keystore.key"),
        ] {
            tls.extend(given.parsed(key, "PEM text")?.map(|pem| (setting.to_owned(), pem)));
        }
        given.finish()?;
        let parse =
            |uri: &String| Endpoint::parse(kind, uri, &tls).map_err(|error| format!("{uri_key}: {error}"));
        let endpoints = self.list(uri_key)?.iter().map(parse).collect::<Result<Vec<_>>>()?;
        if endpoints.is_empty() {
            return Err(format!("{uri_key} is missing"));
        }
        if tls.len() > 1
            && endpoints.iter().any(|it| it.remote.as_ref().is_none_or(|remote| remote.tls.is_none()))
        {
            return Err(format!("there are certificates, but the scheme of {uri_key} has no TLS"));
        }
        Ok(endpoints)
    }

    /// A misspelled field could otherwise send messages to the wrong place.
    pub(crate) fn finish(self) -> Result {
        self.0
            .iter()
            .find(|(_, value)| !value.is_null())
            .map_or(Ok(()), |(key, _)| Err(format!("the field {key:.60} is unknown")))
    }
}

/// The field table for a JSON object.
///
/// # Errors
/// It does not fit AMQP's limits.
pub fn table_from_json(fields: Map<String, Json>) -> std::result::Result<Table, &'static str> {
    table(fields, 1)
}

fn table(fields: Map<String, Json>, level: usize) -> std::result::Result<Table, &'static str> {
    if fields.keys().any(|name| u8::try_from(name.len()).is_err()) {
        return Err("a field name is longer than 255 bytes");
    }
    fields.into_iter().map(|(name, json)| Ok((name, value(json, level)?))).collect()
}

fn value(json: Json, level: usize) -> std::result::Result<Value, &'static str> {
    Ok(match json {
        Json::Null => Value::Void,
        Json::Bool(flag) => flag.into(),
        Json::Number(number) if number.is_f64() => Value::F64(number.as_f64().unwrap_or_default()),
        Json::Number(number) => number.as_i64().ok_or("an integer is out of range")?.into(),
        Json::String(text) => text.into(),
        _ if level == NESTING_MAX => return Err("fields are nested more than 16 levels deep"),
        Json::Array(items) => Value::Array(
            items.into_iter().map(|item| value(item, level + 1)).collect::<std::result::Result<_, _>>()?,
        ),
        Json::Object(fields) => table(fields, level + 1)?.into(),
    })
}
