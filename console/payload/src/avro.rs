//! Avro to JSON. A union shows as its value, and bytes as Base64.

use std::collections::BTreeMap;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::ResolvedSchema;
use apache_avro::types::Value;
use apache_avro::{AvroResult, BigDecimal, Schema, util, validator};
use serde_json::json;

use crate::json::{self, ARRAY, Json, OBJECT};
use crate::{DEPTH_MAX, Result, Source, VALUE_BYTES_MAX, check_name_length};

/// Printing a decimal takes quadratic time.
const DECIMAL_BITS_MAX: u64 = 4096;

/// A schema and its references, as the fields of one record. The schema itself is the last field.
///
/// The library's own parser for lists recurses from one reference into the next, which multiplies the depth.
pub(crate) struct Avro(Schema);

impl Avro {
    /// Each source may refer to those before it.
    pub(crate) fn parse(sources: &[Source]) -> Result<Self> {
        util::max_allocation_bytes(VALUE_BYTES_MAX);
        util::max_decode_recursion_depth(DEPTH_MAX);
        AnyName::install();
        let mut fields = Vec::new();
        for (index, source) in sources.iter().enumerate() {
            let mut schema = serde_json::from_str(&source.text)?;
            simplify(&mut schema, 0)?;
            fields.push(json!({"name": format!("source{index}"), "type": schema}));
        }
        let all = json!({"type": "record", "name": "MillraceSources", "fields": fields});
        Ok(Self(Schema::parse_str(&all.to_string())?))
    }

    pub(crate) fn decode(&self, mut bytes: &[u8]) -> Result<String> {
        let Schema::Record(all) = &self.0 else { return Err("the schema is empty".into()) };
        let schema = &all.fields.last().ok_or("the schema is empty")?.schema;
        let names = ResolvedSchema::new(&self.0)?;
        let reader = GenericDatumReader::builder(schema).resolved_writer_schemata(names.clone()).build()?;
        let value = match schema {
            // Confluent's serializers write such a value without its length.
            Schema::Bytes => Value::Bytes(std::mem::take(&mut bytes).to_vec()),
            _ => reader.read_value(&mut bytes)?,
        };
        if !bytes.is_empty() {
            return Err(format!("{} bytes follow the value", bytes.len()).into());
        }
        let mut out = Json::default();
        write(&mut out, &value, schema, &names)?;
        out.finish()
    }
}

/// A registry stores names that the specification forbids, such as Debezium's with a hyphen.
struct AnyName;

impl AnyName {
    /// Only the first call in a process has an effect.
    fn install() {
        drop(validator::set_schema_name_validator(Box::new(Self)));
        drop(validator::set_schema_namespace_validator(Box::new(Self)));
        drop(validator::set_enum_symbol_name_validator(Box::new(Self)));
        drop(validator::set_record_field_name_validator(Box::new(Self)));
    }
}

impl validator::SchemaNameValidator for AnyName {
    /// Returns where the name starts after its namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl validator::SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl validator::RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// Keep only the attributes that decoding needs. The library expands defaults recursively, and copies a type for each alias.
fn simplify(schema: &mut serde_json::Value, depth: usize) -> Result<()> {
    const NEEDED: &[&str] = &[
        "type",
        "name",
        "namespace",
        "fields",
        "items",
        "values",
        "symbols",
        "size",
        "logicalType",
        "precision",
        "scale",
    ];
    if depth > DEPTH_MAX {
        return Err(format!("it is nested more than {DEPTH_MAX} levels deep").into());
    }
    match schema {
        serde_json::Value::Object(attributes) => {
            // A UUID stays a string, because writers do not validate it.
            attributes
                .retain(|key, value| NEEDED.contains(&&**key) && (key != "logicalType" || value != "uuid"));
            attributes.values_mut().try_for_each(|it| simplify(it, depth + 1))
        }
        serde_json::Value::Array(items) => items.iter_mut().try_for_each(|it| simplify(it, depth + 1)),
        serde_json::Value::String(name) => check_name_length(name.len()),
        _ => Ok(()),
    }
}

/// Walks the schema too, because only it has the scale of a decimal.
fn write(out: &mut Json, value: &Value, schema: &Schema, names: &ResolvedSchema<'_>) -> Result<()> {
    let schema = match schema {
        Schema::Ref { name } => names.get_names().get(name).ok_or_else(|| format!("unknown type {name}"))?,
        _ => schema,
    };
    match (value, schema) {
        (Value::Union(index, value), Schema::Union(union)) => {
            write(out, value, union.variants().get(*index as usize).ok_or("unknown union branch")?, names)
        }
        (Value::Array(items), Schema::Array(array)) => {
            out.list(ARRAY, items, |out, item| write(out, item, &array.items, names))
        }
        (Value::Map(entries), Schema::Map(map)) => {
            out.list(OBJECT, BTreeMap::from_iter(entries), |out, (key, value)| {
                write(out.key(key)?, value, &map.types, names)
            })
        }
        (Value::Record(values), Schema::Record(record)) => {
            out.list(OBJECT, values.iter().zip(&record.fields), |out, ((name, value), field)| {
                write(out.key(name)?, value, &field.schema, names)
            })
        }
        (Value::Decimal(digits), Schema::Decimal(decimal)) => {
            write_decimal(out, &BigDecimal::new(digits.clone().into(), decimal.scale.try_into()?))
        }
        _ => write_scalar(out, value),
    }
}

fn write_scalar(out: &mut Json, value: &Value) -> Result<()> {
    let mut time =
        |count: i64, unit_nanos: i128, unwanted: &str| match json::time(i128::from(count) * unit_nanos) {
            Some(text) => out.value(text.strip_suffix(unwanted)),
            None => out.value(count),
        };
    match value {
        Value::Date(days) => time((*days).into(), 86_400_000_000_000, "T00:00:00.000Z"),
        Value::TimestampMillis(count) => time(*count, 1_000_000, ""),
        Value::TimestampMicros(count) => time(*count, 1_000, ""),
        Value::TimestampNanos(count) => time(*count, 1, ""),
        Value::LocalTimestampMillis(count) => time(*count, 1_000_000, "Z"),
        Value::LocalTimestampMicros(count) => time(*count, 1_000, "Z"),
        Value::LocalTimestampNanos(count) => time(*count, 1, "Z"),
        Value::Null => out.raw("null"),
        Value::Boolean(it) => out.value(it),
        Value::Int(it) | Value::TimeMillis(it) => out.value(it),
        Value::Long(it) | Value::TimeMicros(it) => out.value(it),
        Value::Float(it) => out.float(*it),
        Value::Double(it) => out.float(*it),
        Value::Bytes(it) | Value::Fixed(_, it) => out.bytes(it),
        Value::String(it) | Value::Enum(_, it) => out.value(it),
        Value::BigDecimal(it) => write_decimal(out, it),
        Value::Duration(it) => out.value(json!({
            "months": u32::from(it.months()), "days": u32::from(it.days()), "milliseconds": u32::from(it.millis()),
        })),
        _ => Err("the value does not match its schema".into()),
    }
}

fn write_decimal(out: &mut Json, number: &BigDecimal) -> Result<()> {
    let (digits, scale) = number.as_bigint_and_scale();
    if digits.bits().max(scale.unsigned_abs()) > DECIMAL_BITS_MAX {
        return Err("a decimal has too many digits".into());
    }
    out.raw(&if scale < 0 { format!("{digits}e{}", -scale) } else { number.to_plain_string() })
}
