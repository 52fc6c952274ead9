//! Writing a new record, or a copy of a stored one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::producer::{OwnedRecord, Producer};
use payload::records::Stored;
use serde::Deserialize;
use serde_json::{Value, json};

use super::reader::{Reader, place};
use super::scan::{Origin, Transaction};
use super::view::{WHOLE, base64};
use crate::{Call, Command, Error, Reply, Result};

/// Longer keys and headers go to the command's standard input, because the kernel limits arguments.
const ARGUMENT_BYTES_MAX: usize = 1024;

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected text, null, or an object with the field base64")]
enum Data {
    Text(String),
    Binary { base64: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    name: String,
    value: Option<Data>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewMessage {
    partition: Option<i32>,
    key: Option<Data>,
    /// Required, so that a tombstone is never written by omission.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Data>,
    #[serde(default)]
    headers: Vec<Header>,
}

fn bytes(data: Option<Data>) -> Result<Option<Vec<u8>>> {
    let decoded = data.map(|data| match data {
        Data::Text(text) => Ok(text.into_bytes()),
        Data::Binary { base64 } => BASE64.decode(base64),
    });
    decoded.transpose().map_err(|error| Error::bad_request(format!("invalid Base64: {error}")))
}

pub(super) fn produce(call: &Call<'_>) -> Result<Reply> {
    let (topic, NewMessage { partition, key, value, headers }) = (call.text("TOPIC")?, call.json()?);
    check_header_count(headers.len())?;
    let headers = headers.into_iter().map(|it| Ok((it.name, bytes(it.value)?))).collect::<Result<_>>()?;
    let record = OwnedRecord { key: bytes(key)?, value: bytes(value)?, headers };
    let base = || call.command("topic produce").arg(topic).option_if("--partition", partition);
    let command = plain_command(base(), &record)
        .unwrap_or_else(|| base().flag("--from-json").stdin(json_line(&record)));
    call.change(command, || send(call, topic, partition, &record))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    topic: Option<String>,
    partition: Option<i32>,
}

pub(super) fn resend(call: &Call<'_>) -> Result<Reply> {
    let (source, (index, offset)) = (call.text("TOPIC")?, place(call)?);
    let Target { topic, partition } = call.json()?;
    let other = topic.as_deref().filter(|it| *it != source);
    let command = call.command("topic resend").arg(source).option("--record", format!("{index}:{offset}"));
    call.change(command.option_if("--to", other).option_if("--partition", partition), || {
        // The reader stays open, so that the limit on readers covers the copy's memory.
        let reader = Reader::open(call)?;
        let record = reader.record((index, offset), copy)?;
        send(call, other.unwrap_or(source), partition.or(other.is_none().then_some(index)), &record)
    })
}

fn copy(origin: &Origin<'_>, record: &Stored) -> Result<OwnedRecord> {
    if origin.transaction.is_some_and(|it| it != Transaction::Committed) {
        return Err(Error::conflict("the record's transaction is not committed"));
    }
    let content = record.content().map_err(Error::conflict)?;
    check_header_count(content.header_count)?;
    let headers = content
        .headers()
        .map(|(name, value)| Some((str::from_utf8(name).ok()?.to_owned(), value.map(Vec::from))));
    let headers =
        headers.collect::<Option<_>>().ok_or_else(|| Error::conflict("a header name is not UTF-8"))?;
    Ok(OwnedRecord { key: content.key.map(Vec::from), value: content.value.map(Vec::from), headers })
}

fn check_header_count(count: usize) -> Result<()> {
    if count > WHOLE.headers {
        return Err(Error::bad_request(format!("the console writes at most {} headers", WHOLE.headers)));
    }
    Ok(())
}

fn send(call: &Call<'_>, topic: &str, partition: Option<i32>, record: &OwnedRecord) -> Result<Value> {
    let brokers = &mut call.brokers_for(&[topic])?;
    let (partition, offset) = Producer::new(brokers, topic, partition)?.send_one(brokers, record)?;
    Ok(json!({"topic": topic, "partition": partition, "offset": offset}))
}

/// The command with `--key` and `--header`, if they can express the record exactly.
fn plain_command(mut command: Command, record: &OwnedRecord) -> Option<Command> {
    fn text(bytes: &[u8], max: usize) -> Option<&str> {
        str::from_utf8(bytes).ok().filter(|it| {
            (1..=max).contains(&it.len()) && !it.contains(char::is_control) && !it.starts_with('\u{feff}')
        })
    }
    if let Some(key) = &record.key {
        command = command.option("--key", text(key, ARGUMENT_BYTES_MAX)?);
    }
    for (name, value) in record.borrowed_headers() {
        let name = text(name.as_bytes(), ARGUMENT_BYTES_MAX).filter(|it| !it.contains('='))?;
        command = command.option("--header", format!("{name}={}", text(value?, ARGUMENT_BYTES_MAX)?));
    }
    Some(command.stdin(text(record.value.as_deref()?, usize::MAX)?))
}

/// The record as `millrace topic produce --from-json` reads it.
fn json_line(record: &OwnedRecord) -> String {
    fn text(bytes: Option<&[u8]>) -> Option<Value> {
        Some(json!(bytes.map(str::from_utf8).transpose().ok()?))
    }
    let mut line = json!({});
    for (name, bytes) in [("key", record.key.as_deref()), ("value", record.value.as_deref())] {
        match text(bytes) {
            Some(text) => line[name] = text,
            None => line[format!("{name}_base64")] = json!(bytes.map(base64)),
        }
    }
    match record.borrowed_headers().map(|(name, value)| Some(json!([name, text(value)?]))).collect() {
        _ if record.headers.is_empty() => {}
        Some(headers) => line["headers"] = headers,
        None => {
            line["headers_base64"] =
                record.borrowed_headers().map(|(name, value)| json!([name, value.map(base64)])).collect()
        }
    }
    line.to_string()
}
