//! Validation of names, exchanges and bindings, and the comparisons that redeclarations share.

use std::fmt::Display;

use queue_types::{Table, Value};
use serde::Serialize;

use crate::error::Resource;
use crate::exchange::{ALTERNATE, DELAYED, Matcher};
use crate::names::RESERVED_PREFIX;
use crate::record::encoded_len;
use crate::{Binding, Error, Exchange, ExchangeSpec};

pub(crate) const NAME_BYTES_MAX: usize = 255;

/// The largest encoded definition of one entry, with its arguments.
const DEFINITION_BYTES_MAX: usize = 64 << 10;

/// A value as it stands between quotes in RabbitMQ's texts.
pub(crate) fn plain(value: &Value) -> String {
    value.as_bytes().map_or_else(|| value.to_string(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// A value as RabbitMQ prints it without quotes of its own.
pub(crate) fn term(value: &Value) -> String {
    if value.as_bytes().is_some() { format!("<<\"{}\">>", plain(value)) } else { plain(value) }
}

pub(crate) fn check_name(kind: &str, name: &str) -> Result<(), Error> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(Error::precondition(format!("{kind} name must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn check_size(kind: &str, definition: &impl Serialize) -> Result<(), Error> {
    if encoded_len(definition) > DEFINITION_BYTES_MAX {
        return Err(Error::precondition(format!("{kind} definition exceeds {DEFINITION_BYTES_MAX} bytes")));
    }
    Ok(())
}

pub(crate) fn check_unreserved(Resource { kind, name, .. }: Resource<'_>) -> Result<(), Error> {
    if name.starts_with(RESERVED_PREFIX) {
        return Err(Error::refused(format!("{kind} name '{name}' contains reserved prefix 'amq.*'")));
    }
    Ok(())
}

pub(crate) fn check_not_default(exchange: &str) -> Result<(), Error> {
    if exchange.is_empty() {
        return Err(Error::refused("operation not permitted on the default exchange"));
    }
    Ok(())
}

/// Check the type of an argument that names an exchange.
pub(crate) fn check_exchange_argument(of: Resource<'_>, arguments: &Table, name: &str) -> Result<(), Error> {
    match arguments.get(name) {
        None | Some(Value::String(_)) => Ok(()),
        Some(other) => {
            Err(Error::precondition(format!("invalid type '{}' for arg '{name}' in {of}", other.type_name())))
        }
    }
}

fn inequivalent(of: Resource<'_>, name: &str, received: &str, current: &str) -> Error {
    Error::precondition(format!(
        "inequivalent arg '{name}' for {of}: received {received} but current is {current}"
    ))
}

pub(crate) fn check_same<T: PartialEq + Display>(
    of: Resource<'_>,
    name: &str,
    received: T,
    current: T,
) -> Result<(), Error> {
    if received == current {
        return Ok(());
    }
    Err(inequivalent(of, name, &format!("'{received}'"), &format!("'{current}'")))
}

pub(crate) fn check_same_argument(
    of: Resource<'_>,
    name: &str,
    received: &Table,
    current: &Table,
) -> Result<(), Error> {
    let (received, current) = (received.get(name), current.get(name));
    let show = |value: Option<&Value>| match value {
        None => "none".to_owned(),
        Some(value) if received.and(current).is_some() => format!("'{}'", plain(value)),
        Some(value) => format!("the value '{}' of type '{}'", plain(value), value.type_name()),
    };
    if received == current { Ok(()) } else { Err(inequivalent(of, name, &show(received), &show(current))) }
}

pub(crate) fn check_exchange_type(spec: &ExchangeSpec) -> Result<(), Error> {
    if spec.kind != DELAYED && Matcher::new(spec).is_none() {
        let problem = if spec.kind.is_empty() { "invalid" } else { "unknown" };
        return Err(Error::precondition(format!("{problem} exchange type '{}'", spec.kind)));
    }
    Ok(())
}

pub(crate) fn check_new_exchange(exchange: Resource<'_>, spec: &ExchangeSpec) -> Result<(), Error> {
    check_name("exchange", exchange.name)?;
    check_unreserved(exchange)?;
    check_size("exchange", spec)?;
    check_exchange_argument(exchange, &spec.arguments, ALTERNATE)?;
    let problem = match (Matcher::new(spec), spec.arguments.get("hash-property")) {
        (None, _) => "Invalid argument, 'x-delayed-type' must be an existing exchange type".to_owned(),
        (Some(Matcher::ConsistentHash), Some(_)) if spec.arguments.get("hash-header").is_some() => {
            "hash-header and hash-property are mutually exclusive".to_owned()
        }
        (Some(Matcher::ConsistentHash), Some(property))
            if !matches!(property.as_str(), Some("message_id" | "correlation_id" | "timestamp")) =>
        {
            format!("Unsupported property: {}", plain(property))
        }
        _ => return Ok(()),
    };
    Err(Error::precondition(problem))
}

pub(crate) fn check_same_exchange(
    of: Resource<'_>,
    received: &ExchangeSpec,
    current: &ExchangeSpec,
) -> Result<(), Error> {
    check_same(of, "type", &received.kind, &current.kind)?;
    check_same(of, "durable", received.durable, current.durable)?;
    check_same(of, "auto_delete", received.auto_delete, current.auto_delete)?;
    check_same(of, "internal", received.internal, current.internal)?;
    check_same_argument(of, ALTERNATE, &received.arguments, &current.arguments)
}

pub(crate) fn check_binding(source: &Exchange, binding: &Binding) -> Result<(), Error> {
    check_size("binding", binding)?;
    let problem = match source.matcher {
        _ if binding.key.len() > NAME_BYTES_MAX => format!("binding key exceeds {NAME_BYTES_MAX} bytes"),
        Matcher::Headers => match binding.arguments.get("x-match") {
            None => return Ok(()),
            Some(mode) if matches!(mode.as_str(), Some("all" | "any" | "all-with-x" | "any-with-x")) => {
                return Ok(());
            }
            Some(mode @ Value::String(_)) => {
                format!(
                    "Invalid x-match field value {}; expected all, any, all-with-x, or any-with-x",
                    term(mode)
                )
            }
            Some(mode) => {
                format!(
                    "Invalid x-match field type {} (value {}); expected longstr",
                    mode.type_name(),
                    term(mode)
                )
            }
        },
        Matcher::ConsistentHash => match binding.key.parse::<i64>() {
            Ok(1..) => return Ok(()),
            Ok(_) => "The binding key must be greater than 0".to_owned(),
            Err(_) => format!("The binding key must be an integer: <<\"{}\">>", binding.key),
        },
        _ => return Ok(()),
    };
    Err(Error::precondition(problem))
}
