//! The decoder process: the only place where the Avro and Protobuf libraries run.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::time::Duration;

use prost_reflect::FileDescriptor;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::avro::Avro;
use crate::schemas::{CACHE_BYTES_MAX, CACHE_ENTRIES_MAX, shorten};
use crate::{Result, Source, protobuf, protobuf_schema};

/// The only argument of a decoder process.
pub(crate) const ARGUMENT: &str = "--console-decoder";
/// The limit on its heap and stacks.
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 << 20;
/// Unoptimized, the deepest Avro values take more than the default 2 MiB.
pub(crate) const STACK_BYTES: usize = 16 << 20;
const PARENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a [`Frame`] holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A request to compile these [`Source`]s, which are in JSON.
    AvroSchema,
    /// The same for Protobuf.
    ProtobufSchema,
    /// A request to decode a value.
    Value,
    /// The response to either, with the JSON of a value.
    Done,
    /// The response with an error message.
    Failed,
    /// The response to a value whose schema has to be sent first.
    UnknownSchema,
}

/// A request or a response. It has no version, because both ends run the same executable.
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    /// A number that the broker gives to a schema, and never reuses.
    pub(crate) schema: u64,
    pub(crate) body: Vec<u8>,
}

impl Frame {
    pub(crate) fn write(&self, mut out: impl Write) -> io::Result<()> {
        let header = [self.kind as u64, self.schema, self.body.len() as u64].map(u64::to_le_bytes);
        out.write_all(&[header.as_flattened(), &self.body].concat())
    }

    pub(crate) fn read(mut input: impl Read) -> io::Result<Self> {
        use Kind::{AvroSchema, Done, Failed, ProtobufSchema, UnknownSchema, Value};
        let mut header = [[0; 8]; 3];
        input.read_exact(header.as_flattened_mut())?;
        let [kind, schema, length] = header.map(u64::from_le_bytes);
        let kinds = [AvroSchema, ProtobufSchema, Value, Done, Failed, UnknownSchema];
        let kind = kinds.into_iter().find(|it| *it as u64 == kind);
        let length = usize::try_from(length).ok().filter(|it| *it <= crate::records::RECORD_BYTES_MAX);
        let (kind, length) = kind.zip(length).ok_or(io::ErrorKind::InvalidData)?;
        let mut body = vec![0; length];
        input.read_exact(&mut body)?;
        Ok(Self { kind, schema, body })
    }
}

enum Compiled {
    Avro(Box<Avro>),
    Protobuf(FileDescriptor),
}

/// The compiled schemas, and the size of their text.
#[derive(Default)]
pub(crate) struct Worker {
    schemas: BTreeMap<u64, Compiled>,
    bytes: usize,
}

impl Worker {
    pub(crate) fn respond(&mut self, request: &Frame) -> Frame {
        let response = |kind, text: String| Frame { kind, schema: request.schema, body: text.into_bytes() };
        let outcome = match (request.kind, self.schemas.get(&request.schema)) {
            (Kind::Value, Some(Compiled::Avro(avro))) => avro.decode(&request.body),
            (Kind::Value, Some(Compiled::Protobuf(file))) => protobuf::decode(file, &request.body),
            (Kind::Value, None) => return response(Kind::UnknownSchema, String::new()),
            _ => self.compile(request).map(|()| String::new()),
        };
        outcome.map_or_else(|error| response(Kind::Failed, shorten(error)), |json| response(Kind::Done, json))
    }

    fn compile(&mut self, request: &Frame) -> Result<()> {
        if self.schemas.len() >= CACHE_ENTRIES_MAX || self.bytes + request.body.len() > CACHE_BYTES_MAX {
            *self = Self::default();
        }
        let sources: Vec<Source> = serde_json::from_slice(&request.body)?;
        let compiled = match request.kind {
            Kind::AvroSchema => Compiled::Avro(Box::new(Avro::parse(&sources)?)),
            _ => Compiled::Protobuf(protobuf_schema::compile(&sources)?),
        };
        self.schemas.insert(request.schema, compiled);
        self.bytes += request.body.len();
        Ok(())
    }
}

/// If this process was started as a decoder, serve its parent and exit. A program that uses [`Schemas`](crate::Schemas)
/// must call this first in `main`.
pub fn run_if_decoder() {
    if std::env::args_os().skip(1).eq([ARGUMENT]) {
        std::process::exit(run().is_err().into());
    }
}

fn run() -> io::Result<()> {
    limit_resources()?;
    let (parent, socket) = (parent_id(), UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?));
    std::panic::set_hook(Box::new(|_| std::process::abort()));
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let (mut input, mut worker) = (BufReader::new(&socket), Worker::default());
        while Frame::read(&mut input).and_then(|it| worker.respond(&it).write(&socket)).is_ok() {}
        std::process::exit(0)
    })?;
    // A thread that is stuck in a library does not notice that the broker is gone.
    while parent_id() == parent {
        std::thread::sleep(PARENT_CHECK_INTERVAL);
    }
    Ok(())
}

fn limit_resources() -> io::Result<()> {
    for (resource, max) in [(Resource::Data, MEMORY_BYTES_MAX), (Resource::Core, 0)] {
        let limit = Some(getrlimit(resource).current.unwrap_or(max).min(max));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    // When memory runs out, the kernel should choose this process before the broker.
    let _optional = std::fs::write("/proc/self/oom_score_adj", "1000");
    Ok(())
}
