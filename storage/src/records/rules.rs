//! The rules that a topic has for each record: keys where it is compacted, timestamps within bounds. A batch is judged by
//! what one walk noted of all its records; which of them break a rule is only found out when some do.

use model::{RecordBatch, TimestampType};

use super::walk::{Record, Visit};
use crate::config::RecordRules;

/// What the records of a batch have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Facts {
    /// The largest timestamp; -1 if none is larger.
    pub(crate) largest: i64,
    /// The smallest timestamp of those that are not -1.
    pub(crate) smallest: Option<i64>,
    /// A record has no key.
    pub(crate) null_key: bool,
    /// Bytes of the largest record.
    pub(crate) record_size: u32,
    /// They were sent compressed, however the batch is packed by now.
    pub(crate) came_packed: bool,
}

impl Facts {
    pub(crate) const NOTHING: Self =
        Self { largest: -1, smallest: None, null_key: false, record_size: 0, came_packed: false };

    /// What the header alone says.
    pub(crate) fn of_header(base_timestamp: i64, max_timestamp: i64) -> Self {
        let mut facts = Self::NOTHING;
        facts.note_time(base_timestamp);
        facts.note_time(max_timestamp);
        facts
    }

    fn note_time(&mut self, timestamp: i64) {
        if timestamp != NO_TIMESTAMP {
            self.largest = self.largest.max(timestamp);
            self.smallest = Some(self.smallest.map_or(timestamp, |smallest| smallest.min(timestamp)));
        }
    }
}

impl Visit for Facts {
    #[inline]
    fn record(&mut self, record: Record) {
        self.note_time(record.timestamp);
        self.null_key |= !record.has_key;
        self.record_size = self.record_size.max(record.size);
    }
}

impl RecordRules {
    /// Whether no record breaks a rule.
    pub(crate) fn allow(&self, facts: &Facts, batch: &RecordBatch<'_>) -> bool {
        let sizes = facts.record_size <= self.size_max(facts);
        let keys = !(self.keyed && facts.null_key);
        let times = match self.bounds {
            Some((oldest, newest)) => {
                facts.smallest.is_none_or(|smallest| smallest >= oldest && facts.largest <= newest)
            }
            // Where the producers' times do not count, Kafka still minds their claim that these are the broker's.
            None => batch.timestamp_type() == TimestampType::CreateTime,
        };
        keys && times && sizes
    }

    /// Bytes that a record of this batch may have. What was sent as it is fits by the size of its batch.
    const fn size_max(&self, facts: &Facts) -> u32 {
        if facts.came_packed { self.unpacked_max } else { u32::MAX }
    }

    /// The rule that a record breaks.
    fn broken(&self, record: Record, size_max: u32, timestamp_type: TimestampType) -> Option<BrokenRule> {
        if record.size > size_max {
            return Some(BrokenRule::Size { size: record.size, max: size_max });
        }
        if self.keyed && !record.has_key {
            return Some(BrokenRule::NoKey);
        }
        let timestamp = record.timestamp;
        match self.bounds {
            Some((oldest, newest))
                if timestamp != NO_TIMESTAMP && !(oldest..=newest).contains(&timestamp) =>
            {
                Some(BrokenRule::Time { timestamp, oldest, newest })
            }
            None if timestamp_type == TimestampType::LogAppendTime => Some(BrokenRule::TimestampType),
            _ => None,
        }
    }
}

/// A rule that a record breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BrokenRule {
    /// It is too large when it is unpacked.
    #[error("a record of {size} bytes is larger than max.decompressed.message.bytes, {max}")]
    Size {
        /// The record's.
        size: u32,
        /// The most allowed.
        max: u32,
    },
    /// It needs a key.
    #[error("a compacted topic cannot accept a record without a key")]
    NoKey,
    /// Its timestamp is out of bounds.
    #[error("timestamp {timestamp} is out of range: it should be within [{oldest}, {newest}]")]
    Time {
        /// The record's.
        timestamp: i64,
        /// The smallest allowed.
        oldest: i64,
        /// The largest allowed.
        newest: i64,
    },
    /// Its timestamp pretends to be the broker's.
    #[error("producers must not set the timestamp type to LogAppendTime")]
    TimestampType,
}

/// The records of a batch that break a rule, the first [`OFFENDERS_MAX`] of them, with their index in the batch.
#[derive(Debug, Clone)]
pub(crate) struct Offenders {
    rules: RecordRules,
    size_max: u32,
    timestamp_type: TimestampType,
    pub(crate) found: Vec<(i32, BrokenRule)>,
}

impl Offenders {
    pub(crate) fn new(rules: RecordRules, facts: &Facts, batch: &RecordBatch<'_>) -> Self {
        let size_max = rules.size_max(facts);
        Self { rules, size_max, timestamp_type: batch.timestamp_type(), found: Vec::new() }
    }
}

impl Visit for Offenders {
    fn record(&mut self, record: Record) {
        if self.found.len() < OFFENDERS_MAX
            && let Some(rule) = self.rules.broken(record, self.size_max, self.timestamp_type)
        {
            self.found.push((record.offset_delta, rule));
        }
    }
}

/// What a record has as its timestamp that has none.
const NO_TIMESTAMP: i64 = -1;

/// Kafka names every record; beyond so many nobody reads on.
const OFFENDERS_MAX: usize = 100;
