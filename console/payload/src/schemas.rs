//! Confluent's wire format (a zero byte, a schema id, the payload), and a cache of the registry's schemas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::process::{Channel, Process};
use crate::worker::{Frame, Kind};
use crate::{Result, Source};

/// The most that a registry may send for a schema and all its references.
pub const SCHEMA_BYTES_MAX: usize = 512 << 10;
const REFERENCES_MAX: usize = 64;
/// The cache is emptied when it has this many schemas or failures, or this much schema text.
pub(crate) const CACHE_ENTRIES_MAX: usize = 128;
pub(crate) const CACHE_BYTES_MAX: usize = 2 << 20;
/// A registry that was reset gives its ids to other schemas.
const SCHEMA_LIFETIME: Duration = Duration::from_secs(300);
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// Failed lookups after which a decoder stops asking. Any binary value that starts with a zero looks like an id.
const FAILURES_MAX: usize = 8;
/// Crashes and timeouts of the decoder process after which a request stops using it.
const CRASHES_MAX: usize = 2;
/// The process is stopped when it has not been used for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);
const ERROR_CHARS_MAX: usize = 300;
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A Confluent-compatible schema registry.
pub trait Registry {
    /// The response to a GET request for a path such as `/schemas/ids/1`.
    ///
    /// # Errors
    /// The request fails.
    fn get(&self, path: &str) -> Result<Vec<u8>, LookupError>;
}

/// Why a schema is not available.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupError {
    /// The problem is with this schema only.
    Schema(String),
    /// The registry does not work, so it is left alone for a while.
    Registry(String),
}

/// A key or value that starts with a schema id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// The id in the registry.
    pub schema_id: u32,
    /// `Avro`, `Protobuf` or `JSON Schema`, if the schema is available.
    pub format: Option<&'static str>,
    /// JSON text, or why the bytes cannot be decoded.
    pub json: Result<String, String>,
}

/// The cached schemas of one registry, and the process that decodes with them.
pub struct Schemas {
    cache: Mutex<Cache>,
    next_number: AtomicU64,
    /// With the time of its last use. Requests share one process, so that its memory limit holds for all of them.
    channel: Mutex<(Box<dyn Channel>, Instant)>,
}

impl Default for Schemas {
    fn default() -> Self {
        Self::new(Process::default())
    }
}

#[derive(Default)]
struct Cache {
    schemas: BTreeMap<u32, (Instant, Arc<Schema>)>,
    schema_bytes: usize,
    failures: BTreeMap<u32, (Instant, String)>,
    outage: Option<(Instant, String)>,
}

enum Schema {
    /// The name of the format, and the request that compiles the schema.
    Binary(&'static str, Frame),
    Json,
}

impl Schemas {
    pub(crate) fn new(channel: impl Channel + 'static) -> Self {
        let (cache, next_number) = Default::default();
        Self { cache, next_number, channel: Mutex::new((Box::new(channel), Instant::now())) }
    }

    /// Stop the decoder process if it has not been used for a minute.
    pub fn stop_if_idle(&self, now: Instant) {
        if let Ok(mut channel) = self.channel.try_lock()
            && now > channel.1 + IDLE_MAX
        {
            channel.0.close();
        }
    }

    /// A decoder for one request, which arrived at `now`.
    pub fn decoder<'a>(&'a self, registry: &'a dyn Registry, now: Instant) -> Decoder<'a> {
        Decoder { schemas: self, registry, now, failures: 0, crashes: 0 }
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cache {
    fn get(&self, id: u32, now: Instant) -> Option<Result<Arc<Schema>, String>> {
        let failure = self.failures.get(&id).into_iter().chain(&self.outage).find(|it| now < it.0);
        match self.schemas.get(&id) {
            Some((expiry, schema)) if now < *expiry || failure.is_some() => Some(Ok(Arc::clone(schema))),
            _ => failure.map(|it| Err(it.1.clone())),
        }
    }

    fn put(&mut self, id: u32, now: Instant, loaded: Result<Schema, LookupError>, bytes: usize) {
        match loaded {
            Ok(schema) => {
                if self.schemas.len() >= CACHE_ENTRIES_MAX || self.schema_bytes + bytes > CACHE_BYTES_MAX {
                    (self.schemas, self.schema_bytes) = Default::default();
                }
                self.schemas.insert(id, (now + SCHEMA_LIFETIME, Arc::new(schema)));
                self.schema_bytes += bytes;
            }
            Err(LookupError::Schema(reason)) => {
                if self.failures.len() >= CACHE_ENTRIES_MAX {
                    self.failures.clear();
                }
                self.failures.insert(id, (now + FAILURE_LIFETIME, reason));
            }
            Err(LookupError::Registry(reason)) => self.outage = Some((now + FAILURE_LIFETIME, reason)),
        }
    }
}

/// Decodes keys and values, and fetches the schemas that are not cached.
pub struct Decoder<'a> {
    schemas: &'a Schemas,
    registry: &'a dyn Registry,
    now: Instant,
    failures: usize,
    crashes: usize,
}

impl Decoder<'_> {
    /// Returns `None` for bytes that do not start with a schema id.
    pub fn decode(&mut self, bytes: &[u8]) -> Option<Decoded> {
        let (id, body) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
        let schema_id = u32::try_from(i32::from_be_bytes(*id)).ok().filter(|id| *id > 0)?;
        let (format, json) = match self.schema(schema_id).as_deref() {
            Ok(Schema::Binary(format, schema)) => {
                let value = Frame { kind: Kind::Value, schema: schema.schema, body: body.to_vec() };
                (Some(*format), self.ask(&value, schema))
            }
            Ok(Schema::Json) => (Some("JSON Schema"), json_text(body)),
            Err(reason) => (None, Err(reason.as_str().into())),
        };
        Some(Decoded { schema_id, format, json: json.map_err(shorten) })
    }

    /// Send a request to the decoder process, and also its schema if the process lacks that.
    fn ask(&mut self, request: &Frame, schema: &Frame) -> Result<String> {
        if self.crashes >= CRASHES_MAX {
            return Err(skipped().into());
        }
        let (channel, used) = &mut *self.schemas.channel.lock().unwrap_or_else(PoisonError::into_inner);
        *used = self.now;
        let mut exchange = |frame| channel.exchange(frame).inspect_err(|_| self.crashes += 1);
        let mut response = exchange(request)?;
        if response.kind == Kind::UnknownSchema {
            exchange(schema)?;
            response = exchange(request)?;
        }
        match response.kind {
            Kind::Done => Ok(String::from_utf8(response.body)?),
            Kind::Failed => Err(String::from_utf8(response.body)?.into()),
            _ => Err("the decoder has lost the schema".into()),
        }
    }

    fn compile(&mut self, schema: Schema) -> Result<Schema, LookupError> {
        if let Schema::Binary(_, request) = &schema {
            self.ask(request, request).map_err(unusable)?;
        }
        Ok(schema)
    }

    fn schema(&mut self, id: u32) -> Result<Arc<Schema>, String> {
        let mut found = self.schemas.lock().get(id, self.now);
        // Other requests must not find this one's limit in the cache.
        if found.is_none() && self.crashes >= CRASHES_MAX {
            return Err(skipped());
        }
        if found.is_none() && self.failures < FAILURES_MAX {
            let mut loader =
                Loader { registry: self.registry, seen: BTreeSet::new(), sources: Vec::new(), bytes: 0 };
            let number = self.schemas.next_number.fetch_add(1, Ordering::Relaxed);
            let loaded = loader.load(id, number).and_then(|schema| self.compile(schema));
            self.failures += usize::from(loaded.is_err());
            let mut cache = self.schemas.lock();
            cache.put(id, self.now, loaded, loader.bytes);
            found = cache.get(id, self.now);
        }
        found.unwrap_or_else(|| {
            Err(format!("the schema was not looked up, because {FAILURES_MAX} other lookups failed"))
        })
    }
}

fn skipped() -> String {
    format!("decoding was skipped, because the decoder failed {CRASHES_MAX} times in this request")
}

fn json_text(bytes: &[u8]) -> Result<String> {
    let text = str::from_utf8(bytes)?;
    serde_json::from_str::<IgnoredAny>(text)?;
    Ok(text.to_owned())
}

pub(crate) fn shorten(error: impl Display) -> String {
    error.to_string().chars().take(ERROR_CHARS_MAX).collect()
}

fn unusable(reason: impl Display) -> LookupError {
    LookupError::Schema(shorten(format_args!("the schema cannot be used: {reason}")))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

/// Fetches a schema and its references.
struct Loader<'a> {
    registry: &'a dyn Registry,
    seen: BTreeSet<String>,
    /// Each comes after its references.
    sources: Vec<Source>,
    bytes: usize,
}

impl Loader<'_> {
    fn load(&mut self, id: u32, number: u64) -> Result<Schema, LookupError> {
        let root = self.fetch(&format!("/schemas/ids/{id}"))?;
        let (format, kind) = match root.schema_type.as_deref().unwrap_or("AVRO") {
            "AVRO" => ("Avro", Kind::AvroSchema),
            "PROTOBUF" => ("Protobuf", Kind::ProtobufSchema),
            "JSON" => return Ok(Schema::Json),
            other => return Err(unusable(format_args!("its type {other} is not supported"))),
        };
        self.add(format!("schema {id}"), root)?;
        let body = serde_json::to_vec(&self.sources).map_err(unusable)?;
        Ok(Schema::Binary(format, Frame { kind, schema: number, body }))
    }

    fn add(&mut self, name: String, registered: Registered) -> Result<(), LookupError> {
        for Reference { name, subject, version } in registered.references.into_iter().flatten() {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX {
                return Err(unusable(format_args!("it has more than {REFERENCES_MAX} references")));
            }
            if matches!(&*subject, "" | "." | "..") || subject.len() > crate::NAME_BYTES_MAX {
                return Err(unusable("a reference has an invalid subject"));
            }
            // Old records can refer to a version that was soft-deleted.
            let subject = utf8_percent_encode(&subject, PATH_SEGMENT);
            let referenced = self.fetch(&format!("/subjects/{subject}/versions/{version}?deleted=true"))?;
            self.add(name, referenced)?;
        }
        self.sources.push(Source { name, text: registered.schema });
        Ok(())
    }

    fn fetch(&mut self, path: &str) -> Result<Registered, LookupError> {
        let body = self.registry.get(path)?;
        self.bytes += body.len();
        if self.bytes > SCHEMA_BYTES_MAX {
            return Err(unusable(format_args!("it is larger than {} KiB", SCHEMA_BYTES_MAX >> 10)));
        }
        serde_json::from_slice(&body).map_err(|_| unusable("the registry's response is not a schema"))
    }
}
