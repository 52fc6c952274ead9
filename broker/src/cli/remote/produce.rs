//! `millrace topic produce`: lines of standard input as records.

use std::io::{self, IsTerminal, Read};

use anyhow::{Context, anyhow};
use clap::Args;
use client::brokers::Brokers;
use client::producer::{NewRecord, Producer};
use serde_json::json;

use super::lines::{Framing, Lines};
use super::settings::setting;
use super::timing::Timing;
use super::topic::json_record;
use super::{Table, note, require_topic};

/// How much input is read, and then sent, at a time.
const READ_BYTES: usize = 256 << 10;

#[derive(Debug, Args)]
pub(super) struct ProduceArgs {
    /// The topic's name
    topic: String,
    /// Write to this partition [default: by key, as the Java client does; without a key, to each in turn]
    #[arg(long, short)]
    partition: Option<i32>,
    /// Split each line into key and value at the first occurrence of this text (\t is a tab)
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = separator)]
    key_separator: Option<String>,
    /// Give every record this key
    #[arg(long, short, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Add this header to every record; can be repeated
    #[arg(long, short = 'H', value_name = "KEY=VALUE", value_parser = setting)]
    header: Vec<(String, String)>,
    #[command(flatten)]
    timing: Timing,
    /// Write empty values as tombstones (null values), which delete their keys in a compacted topic
    #[arg(long, conflicts_with = "null_marker")]
    tombstones: bool,
    /// Write keys and values that equal this text as null
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
    /// Keep the exact bytes between line feeds [default: CR and CRLF also end a line, byte order marks are dropped, and
    /// UTF-16 is converted to UTF-8]
    #[arg(long)]
    raw: bool,
    /// Write all of the input, byte for byte, as one record
    #[arg(long)]
    whole: bool,
    /// Read each line as an object with a key, a value and headers, as `consume --json` prints them
    #[arg(long, conflicts_with_all = ["key", "key_separator", "tombstones", "null_marker", "raw"])]
    from_json: bool,
}

/// A line of the input and its number, from 1.
type Line = (u64, Vec<u8>);

impl ProduceArgs {
    /// Send what has come so far, idempotently, until the input ends.
    pub(super) fn run(&self, brokers: &mut Brokers<'_>) -> anyhow::Result<Table> {
        require_topic(brokers, &self.topic)?;
        self.timing.warn_if_ignored(brokers, &self.topic);
        let mut producer = Producer::new(brokers, &self.topic, self.partition)?;
        if io::stdin().is_terminal() && !self.whole {
            note("type one record per line, and press Ctrl-D to finish");
        }
        let (mut lines, mut buffer) = (Lines::new(self.framing()), vec![0; READ_BYTES]);
        let (mut number, mut warnings) = (0, Warnings::default());
        loop {
            let read = io::stdin().read(&mut buffer).with_context(|| {
                format!("cannot read standard input ({})", progress(&producer, number + 1, true))
            })?;
            lines.push(&buffer[..read]);
            let mut ready = Vec::new();
            let unreadable = loop {
                match lines.next_line() {
                    Ok(Some(line)) => {
                        number += 1;
                        if !self.is_skipped(&line) {
                            warnings.inspect(self, number, &line);
                            ready.push((number, line));
                        }
                    }
                    outcome => break outcome.err(),
                }
            };
            self.send(brokers, &mut producer, &ready)?;
            if let Some(error) = unreadable {
                return Err(anyhow!(
                    "line {}: {error}. {}",
                    number + 1,
                    progress(&producer, number + 1, true)
                ));
            }
            if read == 0 {
                break;
            }
        }
        if warnings.without_key > 1 {
            note(format_args!("warning: {} lines were written without a key", warnings.without_key));
        }
        let rows = producer.written().iter().map(|(partition, count)| vec![json!(partition), json!(count)]);
        Ok(Table::list(&["partition", "records"], rows))
    }

    fn framing(&self) -> Framing {
        match (self.whole, self.raw) {
            (true, _) => Framing::Whole,
            (false, true) => Framing::Raw,
            (false, false) => Framing::Text,
        }
    }

    fn send(
        &self,
        brokers: &mut Brokers<'_>,
        producer: &mut Producer<'_>,
        lines: &[Line],
    ) -> anyhow::Result<()> {
        let timing = self.timing.headers();
        let headers: Vec<_> = self
            .header
            .iter()
            .chain(&timing)
            .map(|(name, value)| (&**name, Some(value.as_bytes())))
            .collect();
        if self.from_json {
            return send_json(brokers, producer, lines, &headers);
        }
        let is_set =
            |bytes: &&[u8]| self.null_marker.as_ref().is_none_or(|marker| marker.as_bytes() != *bytes);
        let records = lines.iter().map(|(_, line)| {
            let (key, value) = self.split(line);
            let value = Some(value).filter(is_set).filter(|value| !(self.tombstones && value.is_empty()));
            NewRecord { key: key.filter(is_set), value, headers: &headers }
        });
        send_records(brokers, producer, lines, &Vec::from_iter(records))
    }

    /// Where keys or JSON are expected, a blank line is no record.
    fn is_skipped(&self, line: &[u8]) -> bool {
        (self.key_separator.is_some() || self.from_json)
            && line.trim_ascii().is_empty()
            && self.split(line).0.is_none()
    }

    /// The key and the value of a line.
    fn split<'a>(&'a self, line: &'a [u8]) -> (Option<&'a [u8]>, &'a [u8]) {
        match self.key_separator.as_deref().and_then(|between| split_once(line, between.as_bytes())) {
            Some((key, value)) => (Some(key), value),
            None => (self.key.as_deref().map(str::as_bytes), line),
        }
    }
}

/// Send the lines before the first invalid one, with `extra` after their own headers.
fn send_json(
    brokers: &mut Brokers<'_>,
    producer: &mut Producer<'_>,
    lines: &[Line],
    extra: &[(&str, Option<&[u8]>)],
) -> anyhow::Result<()> {
    let mut parsed = Vec::new();
    let outcome = lines.iter().try_for_each(|(number, line)| {
        json_record::parse(line).map(|record| parsed.push(record)).map_err(|error| (*number, error))
    });
    let headers: Vec<Vec<_>> =
        parsed.iter().map(|it| it.borrowed_headers().chain(extra.iter().copied()).collect()).collect();
    let records = parsed.iter().zip(&headers).map(|(it, headers)| NewRecord {
        key: it.key.as_deref(),
        value: it.value.as_deref(),
        headers,
    });
    send_records(brokers, producer, lines, &Vec::from_iter(records))?;
    outcome
        .map_err(|(number, error)| anyhow!("line {number}: {error:#}. {}", progress(producer, number, true)))
}

fn send_records(
    brokers: &mut Brokers<'_>,
    producer: &mut Producer<'_>,
    lines: &[Line],
    records: &[NewRecord<'_>],
) -> anyhow::Result<()> {
    let before = total(producer);
    producer.send(brokers, records).map_err(|stopped| {
        let is_prefix = total(producer) - before == stopped.first_unwritten as u64;
        let progress = progress(producer, lines[stopped.first_unwritten].0, is_prefix);
        let doubt = match stopped.cause {
            client::Error::Unavailable { .. } => {
                "; the batches that were being sent may have been written too"
            }
            _ => "",
        };
        anyhow!("line {}: {}. {progress}{doubt}", lines[stopped.failed].0, stopped.cause)
    })
}

/// Reports the first line of each kind that is probably not what the user meant.
#[derive(Debug, Default)]
struct Warnings {
    without_key: u64,
    has_other_encoding: bool,
}

impl Warnings {
    fn inspect(&mut self, args: &ProduceArgs, number: u64, line: &[u8]) {
        if let Some(separator) = args.key_separator.as_ref().filter(|_| args.split(line).0.is_none()) {
            self.without_key += 1;
            if self.without_key == 1 {
                note(format_args!(
                    "warning: line {number} has no key separator '{separator}', so its record has no key"
                ));
            }
        }
        if !self.has_other_encoding && args.framing() == Framing::Text && str::from_utf8(line).is_err() {
            self.has_other_encoding = true;
            note(format_args!(
                "warning: line {number} is not UTF-8, and its bytes are written unconverted; use --raw for binary data"
            ));
        }
    }
}

fn total(producer: &Producer<'_>) -> u64 {
    producer.written().values().sum()
}

/// What was written before a failure. `is_prefix` says that nothing from line `first_unwritten` on was.
fn progress(producer: &Producer<'_>, first_unwritten: u64, is_prefix: bool) -> String {
    let later = if is_prefix { "" } else { ", and some later lines in other partitions" };
    match total(producer) {
        0 => "No records were written".to_owned(),
        1 => format!("1 record was written: everything before line {first_unwritten}{later}"),
        count => format!("{count} records were written: everything before line {first_unwritten}{later}"),
    }
}

/// A separator as it is typed; shells make a real tab hard to enter.
pub(super) fn separator(text: &str) -> Result<String, &'static str> {
    match text {
        // This is what the option parser makes of `-K=`.
        "" => Err("the separator is empty; for an equals sign write -K '='"),
        r"\t" => Ok("\t".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

/// What stands before the first `between`, and behind it.
fn split_once<'a>(line: &'a [u8], between: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    (0..=line.len()).find_map(|at| Some((&line[..at], line[at..].strip_prefix(between)?)))
}
