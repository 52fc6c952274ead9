//! Turns stored bytes into something that a person can read: [`records`] decompresses batches, and [`Schemas`] decodes
//! keys and values in Confluent's wire format to JSON.
//!
//! Clients choose these bytes and schemas, so the Avro and Protobuf libraries run in a child process with limited memory
//! and time. Sizes and depths are still checked before a library acts on them, which gives quick and precise errors.
#![forbid(unsafe_code)]

mod avro;
mod built_in;
mod json;
mod process;
mod protobuf;
mod protobuf_schema;
pub mod records;
mod schemas;
#[cfg(test)]
mod schemas_test;
mod worker;

pub use schemas::{Decoded, Decoder, LookupError, Registry, SCHEMA_BYTES_MAX, Schemas};
pub use worker::run_if_decoder;

/// How deeply a value may be nested.
const DEPTH_MAX: usize = 64;
/// The memory that a library may use for one decoded value.
const VALUE_BYTES_MAX: usize = 32 << 20;
/// The longest qualified name in a schema. Libraries copy it into the name of each member.
const NAME_BYTES_MAX: usize = 512;

/// Errors are only shown, never handled by kind.
type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// The text of a schema, and the name by which others refer to it.
#[derive(serde::Serialize, serde::Deserialize)]
struct Source {
    name: String,
    text: String,
}

fn check_name_length(bytes: usize) -> Result<()> {
    if bytes > NAME_BYTES_MAX {
        return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes").into());
    }
    Ok(())
}
