//! The fields of a definitions file that an import does not read, so that it can report them.

use std::fmt;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

/// The fields that an import reads, and those that only describe the file.
const KNOWN: &[&str] = &[
    "apply-to",
    "arguments",
    "auto_delete",
    "component",
    "default_queue_type",
    "definition",
    "description",
    "destination_type",
    "durable",
    "exclusive",
    "explanation",
    "internal",
    "metadata",
    "original_cluster_name",
    "original_vhost_name",
    "pattern",
    "priority",
    "product_name",
    "product_version",
    "properties_key",
    "rabbit_version",
    "rabbitmq_definition_format",
    "rabbitmq_version",
    "routing_key",
    "source",
    "tags",
    "type",
    "value",
];

/// The names of an object's other fields, unless they are empty or false. Use it as a flattened field.
#[derive(Debug, Default)]
pub(crate) struct UnknownFields(pub(crate) Vec<String>);

impl<'de> Deserialize<'de> for UnknownFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for UnknownFields {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            if KNOWN.contains(&&*name) {
                fields.next_value::<IgnoredAny>()?;
            } else if is_set(&fields.next_value()?) {
                self.0.push(name);
            }
        }
        Ok(self)
    }
}

fn is_set(value: &Json) -> bool {
    match value {
        Json::Null => false,
        Json::Bool(flag) => *flag,
        Json::Number(_) => true,
        Json::String(text) => !text.is_empty(),
        Json::Array(items) => !items.is_empty(),
        Json::Object(fields) => !fields.is_empty(),
    }
}
