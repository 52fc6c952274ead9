//! The arguments of stream queues and of their consumers. Pure.

use ::topology::{Error, ErrorKind};
use model::PartitionId;
use queue_types::{Table, Value};

pub(super) const OFFSET: &str = "x-stream-offset";
pub(super) const PARTITION: &str = "x-millrace-partition";

/// RabbitMQ's default.
const SEGMENT_BYTES: i64 = 500_000_000;
/// The lower bound of `segment.bytes`.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// Where a consumer starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    First,
    /// At the first record of the last batch.
    Last,
    Next,
    Offset(i64),
    UnixMs(i64),
}

/// Selects messages by their `x-stream-filter-value` header.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Filter {
    /// Sorted.
    values: Vec<Vec<u8>>,
    matches_unfiltered: bool,
}

impl Filter {
    pub(super) fn matches(&self, value: Option<&[u8]>) -> bool {
        value.map_or(self.matches_unfiltered, |value| {
            self.values.binary_search_by(|it| it[..].cmp(value)).is_ok()
        })
    }
}

/// What a consumer asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) queue: String,
    pub(super) start: Start,
    /// `None` for all partitions.
    pub(super) partition: Option<PartitionId>,
    pub(super) filter: Option<Filter>,
}

impl Selection {
    pub(super) fn parse(queue: &str, arguments: &Table, now_ms: i64) -> Result<Self, Error> {
        let offsets = "first, last, next, an offset, a timestamp, or an interval such as 1h";
        let start = read(arguments, OFFSET, offsets, |value| start(value, now_ms))?;
        let partition = read(arguments, PARTITION, "a partition number", |it| it.as_i64()?.try_into().ok())?;
        let unfiltered = read(arguments, "x-stream-match-unfiltered", "a boolean", Value::as_bool)?;
        let filter = read(arguments, "x-stream-filter", "a string or an array of strings", |value| {
            let values = value.as_array().unwrap_or(std::slice::from_ref(value)).iter();
            let mut values: Vec<_> =
                values.map(|it| it.as_bytes().map(<[u8]>::to_vec)).collect::<Option<_>>()?;
            values.sort_unstable();
            Some(Filter { values, matches_unfiltered: unfiltered == Some(true) })
        })?;
        let (start, partition) = (start.unwrap_or(Start::Next), partition.map(PartitionId));
        Ok(Self { queue: queue.to_owned(), start, partition, filter })
    }
}

fn start(value: &Value, now_ms: i64) -> Option<Start> {
    Some(match (value, value.as_str()) {
        (Value::Timestamp(seconds), _) => {
            Start::UnixMs(seconds.saturating_mul(1000).try_into().unwrap_or(i64::MAX))
        }
        (_, Some("first")) => Start::First,
        (_, Some("last")) => Start::Last,
        (_, Some("next")) => Start::Next,
        (_, Some(interval)) => Start::UnixMs(now_ms.saturating_sub(interval_ms(interval)?).max(0)),
        (_, None) => Start::Offset(value.as_i64()?),
    })
}

/// Names and values of topic settings. Topics store the values in this order.
pub(super) type Retention = [(&'static str, i64); 3];

/// The settings of a stream's topic that its arguments decide. Without limits a stream keeps everything.
pub(super) fn retention(arguments: &Table) -> Result<Retention, Error> {
    let bytes =
        |name| read(arguments, name, "a number of bytes", |it| it.as_i64().filter(|bytes| *bytes >= 0));
    let units = "a number with the unit Y, M, D, h, m or s";
    let age_ms = read(arguments, "x-max-age", units, |it| interval_ms(it.as_str()?))?;
    let segment_bytes = bytes("x-stream-max-segment-size-bytes")?.unwrap_or(SEGMENT_BYTES);
    Ok([
        ("retention.ms", age_ms.unwrap_or(-1)),
        ("retention.bytes", bytes("x-max-length-bytes")?.unwrap_or(-1)),
        ("segment.bytes", segment_bytes.clamp(SEGMENT_BYTES_MIN, i32::MAX.into())),
    ])
}

fn interval_ms(text: &str) -> Option<i64> {
    ::topology::max_age_ms(text)?.try_into().ok()
}

fn read<T>(
    arguments: &Table,
    name: &str,
    expected: &str,
    parse: impl FnOnce(&Value) -> Option<T>,
) -> Result<Option<T>, Error> {
    arguments.get(name).map(|value| parse(value).ok_or_else(|| invalid(name, expected))).transpose()
}

pub(super) fn invalid(name: &str, expected: &str) -> Error {
    Error::new(
        ErrorKind::PreconditionFailed,
        format!("invalid arg '{name}' for a stream queue: expected {expected}"),
    )
}
