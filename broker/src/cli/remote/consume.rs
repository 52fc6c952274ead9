//! `millrace topic consume`: records as lines of standard output.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use client::brokers::{Brokers, LATEST, Position};
use client::consumer::{Consumer, Cursor};
use client::groups::{self, Offsets};
use model::Record;
use serde_json::{Value, json};

use super::produce::separator;
use super::{note, require_topic};
use crate::logging::{Escaped, escape_json};

/// The pause after a round of fetches that found nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// With `--last`, this many bytes of output are held back to put them in order of time.
const SORT_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Args)]
pub(super) struct ConsumeArgs {
    /// The topic's name
    topic: String,
    /// Read only this partition
    #[arg(long, short)]
    partition: Option<i32>,
    /// Where to start: earliest, latest, an offset, an age (2h, 7d), a date (2026-01-31) or a time (2026-01-31T12:00,
    /// in UTC unless a zone such as +01:00 follows)
    #[arg(long, default_value = "earliest", value_name = "POSITION")]
    from: Position,
    /// Print the N newest records of the topic (at most 100000)
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "group", "count"])]
    #[arg(value_parser = clap::value_parser!(u32).range(..=100_000))]
    last: Option<u32>,
    /// Start at this group's offsets, or at --from where it has none, and commit what is printed. The command does not
    /// join the group, which must have no active members
    #[arg(long, short, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Stop after this many records
    #[arg(long, short = 'n', value_name = "N", alias = "max-messages")]
    count: Option<usize>,
    /// Wait for new records instead of stopping at the end
    #[arg(long, short)]
    follow: bool,
    #[command(flatten)]
    fields: Fields,
}

/// What a line of text shows besides the value.
#[derive(Debug, Default, Args)]
struct Fields {
    /// Print each record's partition, offset and timestamp
    #[arg(long)]
    offsets: bool,
    /// Print each record's headers, as KEY=VALUE,...
    #[arg(long)]
    headers: bool,
    /// Print each record's key
    #[arg(long)]
    keys: bool,
    /// Print each record's key, followed by this text [default: a tab]
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    key_separator: Option<String>,
    /// Print missing keys and tombstones as this text [default: null with keys or on a terminal, otherwise nothing]
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
}

impl ConsumeArgs {
    pub(super) fn run(&self, brokers: &mut Brokers<'_>, as_json: bool) -> anyhow::Result<()> {
        require_topic(brokers, &self.topic)?;
        let consumer = Consumer::new(&self.topic, storage::unpacked_records);
        let mut cursors = self.start(brokers, &consumer)?;
        let format = Format { fields: &self.fields, as_json, is_terminal: io::stdout().is_terminal() };
        let mut output = Output::new(BufWriter::new(io::stdout().lock()), self.last.is_some());
        let (mut left, mut committed) = (self.count.unwrap_or(usize::MAX), Offsets::new());
        while left > 0 && !cursors.iter().all(Cursor::is_done) {
            let (before, mut written) = (cursors.clone(), Ok(()));
            for cursor in cursors.iter_mut().filter(|cursor| !cursor.is_done()) {
                let partition = cursor.partition;
                let flow = consumer.read(brokers, cursor, |record| {
                    (left, written) =
                        (left - 1, output.add(partition, record, format.line(partition, record)));
                    if left == 0 || written.is_err() {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                });
                let is_last = flow.inspect_err(|_| drop(output.flush()))?.is_break();
                if is_last {
                    break;
                }
            }
            match written.and_then(|()| output.flush()) {
                // The reader has seen enough, as `head` does. What it may have missed is not committed.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                written => written.context("cannot write to standard output")?,
            }
            self.commit(brokers, &cursors, &mut committed)?;
            if cursors == before {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        if left > 0 { self.check_ends(brokers, &cursors) } else { Ok(()) }
    }

    /// To a fetch, a damaged log appears to end at the damage. A query for its end fails instead.
    fn check_ends(&self, brokers: &mut Brokers<'_>, cursors: &[Cursor]) -> anyhow::Result<()> {
        cursors.iter().try_for_each(|Cursor { partition, next, .. }| {
            brokers.offset_at(&self.topic, *partition, LATEST).map(drop).with_context(|| {
                format!("{}-{partition} may have more records from offset {next} on; run `millrace cluster` for the cause", self.topic)
            })
        })
    }

    /// Where each partition is read from.
    fn start(&self, brokers: &mut Brokers<'_>, consumer: &Consumer<'_>) -> anyhow::Result<Vec<Cursor>> {
        let (topic, partitions) = (&self.topic, brokers.chosen(&self.topic, self.partition)?);
        if let Some(count) = self.last {
            let cursors = consumer.last(brokers, &partitions, count as usize)?.into_iter();
            return Ok(cursors.map(|cursor| if self.follow { cursor.following() } else { cursor }).collect());
        }
        let mut committed = Offsets::new();
        if let Some(group) = &self.group {
            let members = groups::members(brokers, group)?.unwrap_or_default();
            ensure!(
                members.is_empty(),
                "group {group} has active members: stop them first, or use another group"
            );
            committed = groups::committed(brokers, group)?;
        }
        let mut cursors = Vec::new();
        for partition in partitions {
            let offset = committed.get(&(topic.clone(), partition)).copied();
            let mut next = brokers.resolve(topic, partition, offset.map_or(self.from, Position::Offset))?;
            if let Some(offset) = offset.filter(|offset| *offset != next) {
                // The log was restarted or truncated: its records are not the ones that the group has read.
                if offset > next {
                    next = brokers.resolve(topic, partition, self.from)?;
                }
                note(format_args!(
                    "warning: the group's offset {offset} is outside {topic}-{partition}; continuing at offset {next}"
                ));
            }
            cursors.push(Cursor::new(partition, next, self.follow));
        }
        if let (Position::Offset(offset), None) = (self.from, &self.group)
            && cursors.iter().all(|cursor| cursor.next < offset)
        {
            note(format_args!(
                "warning: offset {offset} is past the end of {topic}; if you meant a date, write it as 2026-01-31"
            ));
        }
        Ok(cursors)
    }

    /// Commit the cursors for the group, if they have moved since `committed`.
    fn commit(
        &self,
        brokers: &mut Brokers<'_>,
        cursors: &[Cursor],
        committed: &mut Offsets,
    ) -> anyhow::Result<()> {
        let Some(group) = &self.group else { return Ok(()) };
        let offsets = cursors.iter().map(|it| ((self.topic.clone(), it.partition), it.next)).collect();
        if offsets != *committed {
            groups::commit(brokers, group, &offsets)
                .with_context(|| format!("cannot commit for group {group}"))?;
            *committed = offsets;
        }
        Ok(())
    }
}

/// Writes lines, optionally merging those of different partitions by time.
struct Output<W> {
    out: W,
    is_sorted: bool,
    /// Each line with its place: time, offset and partition.
    held: Vec<((i64, i64, i32), Vec<u8>)>,
    held_bytes: usize,
}

impl<W: Write> Output<W> {
    fn new(out: W, is_sorted: bool) -> Self {
        Self { out, is_sorted, held: Vec::new(), held_bytes: 0 }
    }

    fn add(&mut self, partition: i32, record: &Record<'_>, line: Vec<u8>) -> io::Result<()> {
        if !self.is_sorted {
            return self.out.write_all(&line);
        }
        // Timestamps can go backwards within a partition, whose order must stay.
        let previous = self.held.last().map(|(place, _)| *place).filter(|place| place.2 == partition);
        let time = previous.map_or(record.timestamp, |place| place.0.max(record.timestamp));
        self.held_bytes += line.len() + size_of_val(&line);
        self.held.push(((time, record.offset.0, partition), line));
        if self.held_bytes > SORT_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.held.sort_unstable_by_key(|(place, _)| *place);
        self.held_bytes = 0;
        self.held.drain(..).try_for_each(|(_, line)| self.out.write_all(&line))?;
        self.out.flush()
    }
}

/// How a record becomes a line.
struct Format<'a> {
    fields: &'a Fields,
    as_json: bool,
    /// A terminal gets escaped text; a pipe or a file gets the exact bytes.
    is_terminal: bool,
}

impl Format<'_> {
    fn line(&self, partition: i32, record: &Record<'_>) -> Vec<u8> {
        if self.as_json {
            return format!("{}\n", escape_json(&to_json(partition, record).to_string())).into_bytes();
        }
        let (fields, mut line) = (self.fields, Vec::new());
        if fields.offsets {
            line.extend(format!("{partition}\t{}\t{}\t", record.offset.0, time_of(record.timestamp)).bytes());
        }
        if fields.headers {
            for (at, header) in record.headers.iter().enumerate() {
                line.extend((at > 0).then_some(b','));
                self.put(&mut line, Some(header.key.as_bytes()));
                line.push(b'=');
                self.put(&mut line, header.value);
            }
            line.push(b'\t');
        }
        if self.has_keys() {
            self.put(&mut line, record.key);
            line.extend(fields.key_separator.as_deref().unwrap_or("\t").bytes());
        }
        self.put(&mut line, record.value);
        line.push(b'\n');
        line
    }

    fn has_keys(&self) -> bool {
        self.fields.keys || self.fields.key_separator.is_some()
    }

    fn put(&self, line: &mut Vec<u8>, bytes: Option<&[u8]>) {
        match bytes {
            None => {
                let default = if self.has_keys() || self.is_terminal { "null" } else { "" };
                line.extend(self.fields.null_marker.as_deref().unwrap_or(default).bytes());
            }
            Some(bytes) if self.is_terminal => {
                for chunk in bytes.utf8_chunks() {
                    line.extend(
                        format!("{}{}", Escaped(chunk.valid()), chunk.invalid().escape_ascii()).bytes(),
                    );
                }
            }
            Some(bytes) => line.extend_from_slice(bytes),
        }
    }
}

/// RFC 3339 for the years that it can express, else the number.
pub(super) fn time_of(timestamp: i64) -> String {
    const YEAR_10000_MS: u64 = 253_402_300_800_000;
    match u64::try_from(timestamp).ok().filter(|ms| *ms < YEAR_10000_MS) {
        Some(ms) => {
            humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + Duration::from_millis(ms)).to_string()
        }
        None => timestamp.to_string(),
    }
}

/// `key`, `value` and `headers` are always text. Where that loses bytes, a field of the same name with `_base64` has them.
fn to_json(partition: i32, record: &Record<'_>) -> Value {
    let text = |bytes: Option<&[u8]>| json!(bytes.map(String::from_utf8_lossy));
    let exact = |bytes: Option<&[u8]>| json!(bytes.map(|bytes| BASE64.encode(bytes)));
    let is_binary = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| str::from_utf8(bytes).is_err());
    let headers = |encode: &dyn Fn(Option<&[u8]>) -> Value| -> Value {
        record.headers.iter().map(|it| json!([it.key, encode(it.value)])).collect()
    };
    let mut object = json!({
        "partition": partition, "offset": record.offset.0, "timestamp": record.timestamp,
        "key": text(record.key), "value": text(record.value), "headers": headers(&text),
    });
    for (field, bytes) in [("key_base64", record.key), ("value_base64", record.value)] {
        if is_binary(bytes) {
            object[field] = exact(bytes);
        }
    }
    if record.headers.iter().any(|it| is_binary(it.value)) {
        object["headers_base64"] = headers(&exact);
    }
    object
}

#[cfg(test)]
mod tests {
    use model::{Offset, RecordHeader};

    use super::*;

    fn record<'a>(timestamp: i64, offset: i64, key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Record<'a> {
        Record { offset: Offset(offset), timestamp, key, value, headers: Vec::new() }
    }

    #[test]
    fn json_keeps_bytes_that_are_not_utf8() {
        let mut record = record(5, 7, Some("ü".as_bytes()), Some(b"caf\xe9"));
        record.headers =
            vec![RecordHeader { key: "a", value: None }, RecordHeader { key: "b", value: Some(b"\xff") }];
        let expected = json!({
            "partition": 1, "offset": 7, "timestamp": 5, "key": "ü", "value": "caf\u{fffd}", "value_base64": "Y2Fm6Q==",
            "headers": [["a", null], ["b", "\u{fffd}"]], "headers_base64": [["a", null], ["b", "/w=="]],
        });
        assert_eq!(to_json(1, &record), expected);
    }

    #[test]
    fn a_terminal_gets_escapes_and_a_pipe_gets_bytes() {
        let all = Fields { offsets: true, headers: true, keys: true, ..Fields::default() };
        let mut binary = record(1_500, 7, None, Some(b"\x1b[2J\n\xe9"));
        binary.headers =
            vec![RecordHeader { key: "a", value: Some(b"1") }, RecordHeader { key: "b", value: None }];
        let tombstone = record(i64::MAX, 8, Some(b"k"), None);
        for (fields, is_terminal, record, expected) in [
            (&Fields::default(), false, &binary, &b"\x1b[2J\n\xe9\n"[..]),
            (&Fields::default(), true, &binary, b"\\x1b[2J\\n\\xe9\n"),
            (&Fields::default(), false, &tombstone, b"\n"),
            (&Fields::default(), true, &tombstone, b"null\n"),
            (&all, false, &binary, b"1\t7\t1970-01-01T00:00:01.500Z\ta=1,b=null\tnull\t\x1b[2J\n\xe9\n"),
            (&all, false, &tombstone, b"1\t8\t9223372036854775807\t\tk\tnull\n"),
        ] {
            assert_eq!(Format { fields, as_json: false, is_terminal }.line(1, record), expected);
        }
    }

    #[test]
    fn partitions_are_merged_by_time_and_each_keeps_its_order() {
        let mut output = Output::new(Vec::new(), true);
        for (partition, timestamp, offset, line) in
            [(0, 30, 0, "b"), (0, 10, 1, "c"), (1, 20, 5, "a"), (1, 40, 6, "d")]
        {
            output.add(partition, &record(timestamp, offset, None, None), line.into()).unwrap();
        }
        output.flush().unwrap();
        assert_eq!(output.out, b"abcd");
    }
}
