//! Reads the lines that `millrace topic consume --json` prints.

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::producer::OwnedRecord;
use serde::Deserialize;
use serde_json::{Map, Value};

type Headers = Vec<(String, Option<String>)>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    headers: Headers,
    headers_base64: Option<Headers>,
}

/// A Base64 field takes precedence over the text field of the same name.
pub(in crate::cli::remote) fn parse(line: &[u8]) -> anyhow::Result<OwnedRecord> {
    let mut object: Map<String, Value> = serde_json::from_slice(line).context("it is not a JSON object")?;
    object.retain(|name, _| !matches!(&**name, "partition" | "offset" | "timestamp"));
    ensure!(
        object.contains_key("value") || object.contains_key("value_base64"),
        "the object has no \"value\"; write null for a tombstone"
    );
    let fields: Fields = serde_json::from_value(object.into())?;
    let headers: anyhow::Result<_> = match fields.headers_base64 {
        Some(all) => all.into_iter().map(|(name, value)| Ok((name, bytes(None, value)?))).collect(),
        None => fields.headers.into_iter().map(|(name, value)| Ok((name, bytes(value, None)?))).collect(),
    };
    Ok(OwnedRecord {
        key: bytes(fields.key, fields.key_base64)?,
        value: bytes(fields.value, fields.value_base64)?,
        headers: headers?,
    })
}

fn bytes(text: Option<String>, base64: Option<String>) -> anyhow::Result<Option<Vec<u8>>> {
    let exact = base64.map(|it| BASE64.decode(it)).transpose().context("a field is not valid Base64")?;
    Ok(exact.or(text.map(String::into_bytes)))
}
