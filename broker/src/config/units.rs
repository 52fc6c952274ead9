//! Units where Kafka's numbers stand: `1h` for a setting in milliseconds, `1GiB` for one in bytes. Only in files and on the
//! command line, where people write; what is kept, and what goes over the wire, is Kafka's plain number.

use std::time::Duration;

use super::definition::{Definition, ValueType};

/// A time as those take it who count milliseconds.
#[must_use]
pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Parse a command-line argument that is a number of bytes, with or without a unit.
pub(crate) fn parse_byte_count(text: &str) -> Result<u64, String> {
    let plain = convert(Counts::Bytes, text)?;
    let number = plain.as_deref().unwrap_or(text).parse();
    number.map_err(|_| "expected a number of bytes, such as 500000 or 10MiB".to_owned())
}

/// What a setting's number counts, as its name says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Counts {
    Bytes,
    /// Time, in so many microseconds.
    Micros(i128),
}

const TIMES: &[(&str, i128)] = &[
    ("us", 1),
    ("ms", 1_000),
    ("s", 1_000_000),
    ("min", 60_000_000),
    ("h", 3_600_000_000),
    ("d", 86_400_000_000),
    ("w", 604_800_000_000),
];

const SIZES: &[(&str, i128)] = &[
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Other spellings of units. `K`, `M` and `G` are not among them: they mean powers of 1,024 to Java and of 1,000 to Kubernetes.
const SPELLINGS: &[(&str, &[&str])] = &[
    ("s", &["sec", "secs", "second", "seconds"]),
    ("min", &["m", "mins", "minute", "minutes"]),
    ("h", &["hr", "hrs", "hour", "hours"]),
    ("d", &["day", "days"]),
    ("w", &["week", "weeks"]),
    ("B", &["byte", "bytes"]),
    ("KiB", &["Ki"]),
    ("MiB", &["Mi"]),
    ("GiB", &["Gi"]),
    ("TiB", &["Ti"]),
];

/// Settings that count bytes, or bytes per second, without saying so in their names.
const BYTE_SUFFIXES: [&str; 2] = [".buffer.size", ".throttled.rate"];

/// The plain number for a number with a unit; `None` where there is no unit, or where none can be.
///
/// # Errors
/// The unit is not one for this setting, or there is no such number.
pub(crate) fn plain(definition: &Definition, text: &str) -> Result<Option<String>, String> {
    let is_number = matches!(
        definition.value_type,
        ValueType::Int | ValueType::Long | ValueType::Short | ValueType::Double
    );
    counts(definition.name).filter(|_| is_number).map_or(Ok(None), |counts| convert(counts, text))
}

fn convert(counts: Counts, text: &str) -> Result<Option<String>, String> {
    let text = text.trim();
    let Some(end) = text.find(|one: char| !one.is_ascii_digit() && one != '.') else { return Ok(None) };
    let (number, unit) = (&text[..end], text[end..].trim_start());
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || fraction.contains('.') || !unit.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return Ok(None);
    }
    let (units, one) = match counts {
        Counts::Bytes => (SIZES, 1),
        Counts::Micros(one) => (TIMES, one),
    };
    let is_unit = |spelling: &&str| spelling.eq_ignore_ascii_case(unit);
    let spelled =
        SPELLINGS.iter().find(|(_, others)| others.iter().any(is_unit)).map_or(unit, |(name, _)| name);
    let Some((_, factor)) = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(spelled)) else {
        let names: Vec<&str> = units.iter().map(|(name, _)| *name).collect();
        return Err(format!("'{unit}' is not a unit for this value; units are {}", names.join(", ")));
    };
    if fraction.len() == 3 && whole != "0" {
        return Err(format!(
            "In '{number}' the point may separate thousands or decimals; write the number without it"
        ));
    }
    let total =
        format!("{whole}{fraction}").parse::<i128>().ok().and_then(|number| number.checked_mul(*factor));
    let one = fraction.bytes().try_fold(one, |one, _| one.checked_mul(10));
    match total.zip(one) {
        Some((total, one)) if total % one == 0 => Ok(Some((total / one).to_string())),
        Some(_) => Err("Not a whole number in the unit of this setting".to_owned()),
        None => Err("Too large".to_owned()),
    }
}

fn counts(name: &str) -> Option<Counts> {
    let last = name.rsplit('.').next().unwrap_or_default();
    let micros = match last {
        "us" => 1,
        "ms" | "millis" => 1_000,
        "seconds" | "secs" => 1_000_000,
        "minutes" => 60_000_000,
        "hours" => 3_600_000_000,
        _ if name.split('.').any(|part| part == "bytes") => return Some(Counts::Bytes),
        _ if BYTE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) => return Some(Counts::Bytes),
        _ => return None,
    };
    Some(Counts::Micros(micros))
}

#[cfg(test)]
mod tests {
    use super::super::definition::Scope;
    use super::super::definitions::Definitions;
    use super::*;

    #[test]
    fn a_byte_count_takes_the_units_of_settings() {
        for (text, bytes) in [("500000", 500_000), ("10MiB", 10 << 20), ("10Mi", 10 << 20), ("1.5 kB", 1_500)]
        {
            assert_eq!(parse_byte_count(text), Ok(bytes), "{text}");
        }
        for text in ["", "-1", "1.5", "10M", "1h", "99999999999TiB"] {
            assert!(parse_byte_count(text).is_err(), "{text}");
        }
    }

    #[test]
    fn units_become_plain_numbers() {
        for (key, text, expected) in [
            ("log.retention.ms", "1h", Ok(Some("3600000"))),
            ("log.retention.ms", "7 d", Ok(Some("604800000"))),
            ("log.retention.ms", "500us", Err("whole number")),
            ("log.retention.hours", "2d", Ok(Some("48"))),
            ("log.retention.hours", "90min", Err("whole number")),
            ("millrace.spin.us", "1ms", Ok(Some("1000"))),
            ("log.segment.bytes", "1GiB", Ok(Some("1073741824"))),
            ("log.segment.bytes", "1gb", Ok(Some("1000000000"))),
            ("millrace.memory.per.shard.bytes", "64MiB", Ok(Some("67108864"))),
            ("log.segment.bytes", "1h", Err("'h' is not a unit for this value; units are B, kB")),
            ("log.retention.ms", "1GiB", Err("units are us, ms, s, min, h, d")),
            ("log.retention.bytes", "99999999999999999999999999999TiB", Err("Too large")),
            ("log.segment.bytes", "1024", Ok(None)),
            ("log.retention.ms", "-1", Ok(None)),
            ("log.retention.ms", "h", Ok(None)),
            ("log.retention.ms", "1.5h", Ok(Some("5400000"))),
            ("log.retention.ms", "1.500s", Err("thousands or decimals")),
            ("log.retention.ms", "1.5", Ok(None)),
            ("log.retention.ms", "30m", Ok(Some("1800000"))),
            ("log.retention.hours", "2 weeks", Ok(Some("336"))),
            ("log.segment.bytes", "512Mi", Ok(Some("536870912"))),
            ("log.segment.bytes", "512M", Err("'M' is not a unit")),
            ("log.cleaner.dedupe.buffer.size", "1MiB", Ok(Some("1048576"))),
            ("log.cleaner.io.max.bytes.per.second", "1MB", Ok(Some("1000000"))),
            ("log.cleaner.io.max.bytes.per.second", "1.5E9", Ok(None)),
            ("leader.replication.throttled.rate", "10MB", Ok(Some("10000000"))),
            ("num.partitions", "1k", Ok(None)),
            ("broker.rack", "1h", Ok(None)),
        ] {
            let definition = Definitions::find(Scope::Broker, key).unwrap();
            match (plain(definition, text), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.as_deref(), expected, "{key} {text}"),
                (Err(found), Err(expected)) => assert!(found.contains(expected), "{key} {text}: {found}"),
                (found, _) => panic!("{key} {text}: {found:?}"),
            }
        }
    }
}
