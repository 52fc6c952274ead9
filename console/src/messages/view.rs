//! A record as JSON. Bytes are Base64, so that null, empty and binary stay distinct.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use payload::Decoder;
use payload::records::{RECORD_BYTES_MAX, Stored};
use serde::Serialize;

use super::scan::{Origin, Transaction};

/// How much of a record a response holds.
pub(super) struct Limits {
    bytes: usize,
    pub(super) headers: usize,
    header_bytes: usize,
}

pub(super) const PREVIEW: Limits = Limits { bytes: 1024, headers: 8, header_bytes: 128 };
pub(super) const WHOLE: Limits =
    Limits { bytes: RECORD_BYTES_MAX, headers: 10_000, header_bytes: RECORD_BYTES_MAX };
/// JSON can take six bytes for each byte of a name.
const HEADER_NAME_BYTES_MAX: usize = 512;

#[derive(Default, Serialize)]
pub(super) struct Message {
    partition: i32,
    offset: i64,
    timestamp: i64,
    size: usize,
    compression: Option<String>,
    transaction: Option<Transaction>,
    key: Option<Part>,
    value: Option<Part>,
    headers: Vec<Header>,
    header_count: usize,
    truncated: bool,
    error: Option<String>,
}

#[derive(Serialize)]
struct Header {
    name: String,
    value: Option<Part>,
}

#[derive(Serialize)]
struct Part {
    size: usize,
    base64: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Schema>,
}

#[derive(Serialize)]
struct Schema {
    id: u32,
    format: Option<&'static str>,
    json: Option<String>,
    error: Option<String>,
}

impl Message {
    pub(super) fn new(
        origin: &Origin<'_>,
        record: &Stored,
        limits: &Limits,
        decoder: &mut Option<Decoder<'_>>,
    ) -> Self {
        let mut message = Self {
            partition: origin.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            size: record.size,
            compression: origin.batch.compression().map(|codec| format!("{codec:?}").to_lowercase()),
            transaction: origin.transaction,
            ..Self::default()
        };
        let content = match record.content() {
            Ok(content) => content,
            Err(error) => return Self { error: Some(error.to_string()), ..message },
        };
        (message.header_count, message.truncated) =
            (content.header_count, content.header_count > limits.headers);
        message.key = content.key.map(|it| message.part(it, limits.bytes, decoder));
        message.value = content.value.map(|it| message.part(it, limits.bytes, decoder));
        for (name, value) in content.headers().take(limits.headers) {
            let name =
                String::from_utf8_lossy(message.prefix(name, limits.header_bytes.min(HEADER_NAME_BYTES_MAX)))
                    .into_owned();
            let value = value.map(|it| message.part(it, limits.header_bytes, &mut None));
            message.headers.push(Header { name, value });
        }
        message
    }

    /// An estimate of its size in a response.
    pub(super) fn json_bytes(&self) -> usize {
        const OTHER_FIELDS: usize = 300;
        OTHER_FIELDS + self.key.iter().chain(&self.value).map(|it| it.base64.len()).sum::<usize>()
    }

    fn part(&mut self, bytes: &[u8], limit: usize, decoder: &mut Option<Decoder<'_>>) -> Part {
        let schema = decoder.as_mut().and_then(|it| it.decode(bytes)).map(|decoded| Schema {
            id: decoded.schema_id,
            format: decoded.format,
            json: decoded
                .json
                .as_ref()
                .ok()
                .map(|it| String::from_utf8_lossy(self.prefix(it.as_bytes(), limit)).into_owned()),
            error: decoded.json.err(),
        });
        Part { size: bytes.len(), base64: base64(self.prefix(bytes, limit)), schema }
    }

    /// Text is truncated between characters, so that it does not look binary.
    fn prefix<'a>(&mut self, bytes: &'a [u8], limit: usize) -> &'a [u8] {
        if bytes.len() <= limit {
            return bytes;
        }
        self.truncated = true;
        match str::from_utf8(&bytes[..limit]) {
            Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
            _ => &bytes[..limit],
        }
    }
}

pub(super) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}
