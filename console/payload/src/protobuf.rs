//! Protobuf to JSON, with the field names of the schema.
//!
//! The library's own JSON mapping is not used, because it unpacks nested `Any` values without a depth limit.

use std::collections::BTreeMap;

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage, Value};

use crate::json::{self, ARRAY, Json, OBJECT};
use crate::records::varint;
use crate::{DEPTH_MAX, Result, VALUE_BYTES_MAX};

/// Upper estimates of the memory of a decoded message, which has a B-tree node, and of a field or list item.
const MESSAGE_BYTES: usize = 1024;
const ITEM_BYTES: usize = 128;

pub(crate) fn decode(file: &FileDescriptor, mut bytes: &[u8]) -> Result<String> {
    let descriptor = message_type(file, &mut bytes)?;
    let (mut out, mut budget) = (Json::default(), Budget(VALUE_BYTES_MAX));
    budget.write_encoded(&mut out, descriptor, bytes, 0)?;
    out.finish()
}

/// Read the indexes that lead to a message type of the file. An empty list means the first type.
fn message_type(file: &FileDescriptor, bytes: &mut &[u8]) -> Result<MessageDescriptor> {
    const UNKNOWN: &str = "the schema has no such message type";
    let mut next = || -> Result<usize> { Ok(usize::try_from(varint(bytes)?).map_err(|_| UNKNOWN)?) };
    let count = next()?;
    let mut found = file.messages().nth(if count == 0 { 0 } else { next()? }).ok_or(UNKNOWN)?;
    for _ in 1..count {
        let child = found.child_messages().nth(next()?);
        found = child.ok_or(UNKNOWN)?;
    }
    Ok(found)
}

/// The bytes of memory that are left for a value.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<()> {
        let too_large = || format!("decoding would take more than {} MiB", VALUE_BYTES_MAX >> 20);
        self.0 = self.0.checked_sub(bytes).ok_or_else(too_large)?;
        Ok(())
    }

    /// Charge for a message or group before it is decoded: two bytes of input can take a kilobyte.
    fn measure(
        &mut self,
        message: Option<&MessageDescriptor>,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(format!("the value is nested more than {DEPTH_MAX} levels deep").into());
        }
        self.spend(MESSAGE_BYTES)?;
        while !bytes.is_empty() {
            self.spend(ITEM_BYTES)?;
            let (number, wire_type) = decode_key(bytes)?;
            let field = message.and_then(|it| it.get_field(number));
            // The library decodes a map entry whatever its wire type, which would escape this estimate.
            if wire_type != WireType::LengthDelimited && field.as_ref().is_some_and(|it| it.is_map()) {
                return Err("a map has the wrong wire type".into());
            }
            let kind = field.map(|it| it.kind());
            match wire_type {
                WireType::Varint => drop(decode_varint(bytes)?),
                WireType::ThirtyTwoBit => drop(take(bytes, 4)?),
                WireType::SixtyFourBit => drop(take(bytes, 8)?),
                WireType::StartGroup => {
                    self.measure(kind.as_ref().and_then(Kind::as_message), bytes, depth + 1)?
                }
                WireType::EndGroup => break,
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(bytes)?)?;
                    let mut body = take(bytes, length)?;
                    match kind {
                        Some(Kind::Message(inner)) => self.measure(Some(&inner), &mut body, depth + 1)?,
                        None | Some(Kind::String | Kind::Bytes) => self.spend(length)?,
                        Some(Kind::Float | Kind::Double) => self.spend(length / 4 * ITEM_BYTES)?,
                        Some(_) => self.spend(length * ITEM_BYTES)?,
                    }
                }
            }
        }
        Ok(())
    }

    fn write_encoded(
        &mut self,
        out: &mut Json,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<()> {
        self.measure(Some(&descriptor), &mut &*bytes, depth)?;
        self.write_message(out, &DynamicMessage::decode(descriptor, bytes)?, depth)
    }

    fn write_message(&mut self, out: &mut Json, message: &DynamicMessage, depth: usize) -> Result<()> {
        if let Some(time) = as_timestamp(message) {
            return out.value(time);
        }
        if let Some((descriptor, Value::Bytes(bytes))) = as_any(message) {
            out.raw("{")?;
            out.key("@type")?.value(descriptor.full_name())?;
            out.raw(",")?;
            self.write_encoded(out.key("value")?, descriptor, &bytes, depth + 1)?;
            return out.raw("}");
        }
        // Fields without presence are shown with their defaults: a zero is not on the wire, but it is the value.
        let descriptor = message.descriptor();
        self.spend(descriptor.fields().len())?;
        let fields = descriptor.fields().filter(|it| !it.supports_presence() || message.has_field(it));
        out.list(OBJECT, fields, |out, field| {
            self.write(out.key(field.name())?, &message.get_field(&field), &field.kind(), depth)
        })
    }

    fn write(&mut self, out: &mut Json, value: &Value, kind: &Kind, depth: usize) -> Result<()> {
        match value {
            Value::Bool(it) => out.value(it),
            Value::I32(it) => out.value(it),
            Value::I64(it) => out.value(it),
            Value::U32(it) => out.value(it),
            Value::U64(it) => out.value(it),
            Value::F32(it) => out.float(*it),
            Value::F64(it) => out.float(*it),
            Value::String(it) => out.value(it),
            Value::Bytes(it) => out.bytes(it),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|it| it.get_value(*number)) {
                Some(known) => out.value(known.name()),
                None => out.value(number),
            },
            Value::Message(it) => self.write_message(out, it, depth + 1),
            Value::List(items) => out.list(ARRAY, items, |out, item| self.write(out, item, kind, depth)),
            Value::Map(entries) => {
                let kind =
                    kind.as_message().and_then(|it| it.get_field(2)).ok_or("a map has no value type")?.kind();
                out.list(OBJECT, BTreeMap::from_iter(entries), |out, (key, value)| {
                    self.write(out.key(&key_text(key))?, value, &kind, depth)
                })
            }
        }
    }
}

fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    Ok(bytes.split_off(..length).ok_or("the value is truncated")?)
}

fn as_timestamp(message: &DynamicMessage) -> Option<String> {
    if message.descriptor().full_name() != "google.protobuf.Timestamp" {
        return None;
    }
    let (seconds, nanos) =
        (message.get_field_by_number(1)?.as_i64()?, message.get_field_by_number(2)?.as_i32()?);
    json::time(i128::from(seconds) * 1_000_000_000 + i128::from(nanos))
}

/// The type and content of an `Any`, if the schema knows the type.
fn as_any(message: &DynamicMessage) -> Option<(MessageDescriptor, Value)> {
    let descriptor = Some(message.descriptor()).filter(|it| it.full_name() == "google.protobuf.Any")?;
    let url = message.get_field_by_number(1)?;
    let inner = descriptor.parent_pool().get_message_by_name(url.as_str()?.rsplit('/').next()?)?;
    Some((inner, message.get_field_by_number(2)?.into_owned()))
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(it) => it.to_string(),
        MapKey::I32(it) => it.to_string(),
        MapKey::I64(it) => it.to_string(),
        MapKey::U32(it) => it.to_string(),
        MapKey::U64(it) => it.to_string(),
        MapKey::String(it) => it.clone(),
    }
}
