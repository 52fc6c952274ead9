//! The command line.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Parser, Subcommand};

use crate::batch::Keys;
use crate::codec::Compression;

/// Load generator and verifier for any Kafka or AMQP 0-9-1 broker.
#[derive(Debug, Parser)]
#[command(name = "loadgen", version, about, max_term_width = 110)]
pub(crate) struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Read the TLS and SASL settings, and the default of --bootstrap, from this client properties file or from
    /// ~/.config/millrace/NAME.properties.
    #[arg(long, visible_alias = "profile", value_name = "FILE|NAME", global = true)]
    pub(crate) command_config: Option<String>,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write records, saturating or at a fixed rate, and measure acknowledgement latency.
    Produce(ProduceArgs),
    /// Read records, measure throughput and verify count, order and checksums.
    Consume(ConsumeArgs),
    /// Write and read in one process; measure latency from intended send to arrival, and verify.
    E2e(EndToEndArgs),
    /// Run workloads of the OpenMessaging Benchmark and write its result files.
    Omb(OmbArgs),
    /// Create a topic.
    CreateTopic(CreateTopicArgs),
    /// Delete a topic.
    DeleteTopic(DeleteTopicArgs),
    /// Wait for the first Metadata response and print how long it took.
    Probe(ProbeArgs),
    /// Open connections at a fixed rate, each for its TLS handshake, ApiVersions and login, and print the achieved rate.
    Handshakes(HandshakeArgs),
    /// Run a broker that acknowledges without storing, to measure the generator's own limit. It serves only Produce v9.
    NullBroker(NullBrokerArgs),
    /// Publish to an AMQP queue and consume from it as guest; verify count and order, and print one line of JSON.
    Amqp(crate::amqp::messages::Options),
    /// Declare AMQP queues as guest, and print the rate as one line of JSON.
    AmqpQueues(crate::amqp::queues::Options),
    /// Publish to an MQTT topic and subscribe to it; verify count and order, and print one line of JSON.
    Mqtt(crate::mqtt::messages::Options),
    /// Open idle MQTT connections, print the rate as one line of JSON, and keep them until standard input ends.
    MqttConnections(crate::mqtt::idle::Options),
    /// Run many AMQP queues with a slow publisher and a consumer each; verify count and order, and print one line of JSON.
    AmqpFleet(crate::amqp::fleet::Options),
    /// Run many slow MQTT publishers and one subscriber, which alone can be persistent; verify count and order, and print one line of JSON.
    MqttFleet(crate::mqtt::fleet::Options),
    /// Run a bare broker for mqtt-fleet, which shows what the I/O alone costs. It takes QoS 0 and 1, and packets of up to 4 KiB.
    MqttRelay(crate::mqtt::relay::Options),
    /// Run many slow publishers to a NATS stream, and one consumer; verify count and order, and print one line of JSON.
    NatsFleet(crate::nats::Options),
    /// Produce to a topic and consume it as a share group; verify each record, and print one line of JSON.
    Share(crate::share::Options),
}

/// Options of every run.
#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// Broker to ask for the partition leaders.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Topic; created if it does not exist.
    #[arg(long, default_value = "loadgen")]
    pub(crate) topic: String,
    /// Partitions to use; also the number a new topic gets (1 if not given).
    #[arg(long)]
    pub(crate) partitions: Option<u32>,
    /// Maximum duration of the measurement in seconds [default: 10, consume: 600].
    #[arg(long)]
    pub(crate) duration: Option<f64>,
    /// Stop after this many measured records. A producer rounds down to whole batches.
    #[arg(long)]
    pub(crate) records: Option<u64>,
    /// Seconds of warm-up before the measurement.
    #[arg(long, default_value_t = 0.0)]
    pub(crate) warmup: f64,
    /// Process of the broker: report its CPU, memory and disk writes in the measured window.
    #[arg(long)]
    pub(crate) broker_pid: Option<u32>,
    /// Print one JSON line instead of the table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Write an HdrHistogram percentile file.
    #[arg(long, value_name = "FILE")]
    pub(crate) hdr: Option<PathBuf>,
    /// Write a JSON line for each --period of the measured window here, so that drift shows.
    #[arg(long, value_name = "FILE")]
    pub(crate) timeline: Option<PathBuf>,
    /// Length of each --timeline period in seconds.
    #[arg(long, default_value_t = 10.0)]
    pub(crate) period: f64,
    /// Print a progress line per second even without a terminal.
    #[arg(long)]
    pub(crate) progress: bool,
    /// End the run without an error if the broker closes a connection (for crash tests).
    #[arg(long)]
    pub(crate) until_disconnect: bool,
}

/// What is written.
#[derive(Debug, Clone, Args)]
pub(crate) struct LoadArgs {
    /// Bytes of a record's value (at least 40).
    #[arg(long, default_value = "1000", value_parser = parse_size)]
    pub(crate) record_size: usize,
    /// Fill batches up to this size [default: 64k; with --rate one record per batch].
    #[arg(long, value_parser = parse_size)]
    pub(crate) batch_bytes: Option<usize>,
    /// Records per batch, instead of --batch-bytes.
    #[arg(long, conflicts_with = "batch_bytes")]
    pub(crate) batch_records: Option<usize>,
    /// Batches per request, each for a different partition.
    #[arg(long, default_value_t = 1)]
    pub(crate) partitions_per_request: usize,
    /// 0, 1 or all.
    #[arg(long, default_value = "all", value_parser = parse_acks)]
    pub(crate) acks: i16,
    /// none, sequential, random:N or cycle:N.
    #[arg(long, default_value = "none")]
    pub(crate) keys: Keys,
    /// Gather records as Kafka's producer does, for this many milliseconds or until a batch is full [batches: 16k]; keys
    /// determine the partition.
    #[arg(long, conflicts_with_all = ["partitions_per_request", "shared_partitions"])]
    pub(crate) linger_ms: Option<u64>,
    /// With --linger-ms: ignore keys, and send each whole batch to one partition.
    #[arg(long, requires = "linger_ms")]
    pub(crate) ignore_keys: bool,
    /// Codec of the batches.
    #[arg(long, value_enum, default_value = "none")]
    pub(crate) compression: Compression,
    /// Producing connections; each writes to its own share of the partitions.
    #[arg(long, default_value_t = 1)]
    pub(crate) connections: usize,
    /// Every connection writes to all partitions.
    #[arg(long)]
    pub(crate) shared_partitions: bool,
    /// Requests in flight per connection [default: 5; with --rate 100].
    #[arg(long)]
    pub(crate) in_flight: Option<usize>,
    /// Open loop at this many records per second over all connections; without it, saturating.
    #[arg(long)]
    pub(crate) rate: Option<u64>,
    /// With --rate: busy-wait for this many microseconds before a send is due.
    #[arg(long, default_value_t = 50)]
    pub(crate) spin_us: u64,
    /// Ask for producer ids and number the batches (at most 5 in flight).
    #[arg(long)]
    pub(crate) idempotent: bool,
    /// Append acknowledged batches to this file, which must belong to one topic: partition, base offset, first and last sequence, run, producer.
    #[arg(long, value_name = "FILE")]
    pub(crate) acked_file: Option<PathBuf>,
}

/// How records are read.
#[derive(Debug, Clone, Args)]
pub(crate) struct FetchArgs {
    /// Bytes per fetch response.
    #[arg(long, default_value = "8m", value_parser = parse_size)]
    pub(crate) fetch_bytes: usize,
    /// Bytes per partition in a fetch response.
    #[arg(long, default_value = "1m", value_parser = parse_size)]
    pub(crate) partition_bytes: usize,
    /// Milliseconds that the broker may wait for the first byte.
    #[arg(long, default_value_t = 500)]
    pub(crate) fetch_wait_ms: i32,
    /// Do not verify what is read.
    #[arg(long)]
    pub(crate) no_verify: bool,
}

/// `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    /// Options of every run.
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// What is written.
    #[command(flatten)]
    pub(crate) load: LoadArgs,
}

/// `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// Options of every run.
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// How records are read.
    #[command(flatten)]
    pub(crate) fetch: FetchArgs,
    /// Consuming connections; each reads its own share of the partitions.
    #[arg(long, default_value_t = 1)]
    pub(crate) connections: usize,
    /// Fetches in flight per connection, each for its own share of the connection's partitions.
    #[arg(long, default_value_t = 2)]
    pub(crate) in_flight: usize,
    /// Start at the end of the log instead of its beginning, and read what arrives.
    #[arg(long)]
    pub(crate) from_end: bool,
    /// At the end of a partition start again at its beginning, until --duration (default 10 s) has passed.
    #[arg(long, conflicts_with_all = ["from_end", "check_acked"])]
    pub(crate) repeat: bool,
    /// Read at most this many records per second over all connections; without it, as fast as possible.
    #[arg(long)]
    pub(crate) rate: Option<u64>,
    /// How many records the topic must hold; fewer or more fail the run.
    #[arg(long)]
    pub(crate) expect_records: Option<u64>,
    /// Every batch listed in this file must be found again at its offset, in order, once.
    #[arg(long, value_name = "FILE", conflicts_with = "no_verify")]
    pub(crate) check_acked: Option<PathBuf>,
    /// Sequences may be missing (writes of unknown outcome); implied by --check-acked.
    #[arg(long)]
    pub(crate) allow_gaps: bool,
}

/// `e2e`.
#[derive(Debug, Args)]
pub(crate) struct EndToEndArgs {
    /// Options of every run.
    #[command(flatten)]
    pub(crate) run: RunArgs,
    /// What is written.
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// How records are read.
    #[command(flatten)]
    pub(crate) fetch: FetchArgs,
    /// Consuming connections.
    #[arg(long, default_value_t = 1)]
    pub(crate) consumer_connections: usize,
}

/// `omb`; the first three options are those of the benchmark itself.
#[derive(Debug, Args)]
pub(crate) struct OmbArgs {
    /// Kafka driver files, commas between several.
    #[arg(short, long, required = true, value_delimiter = ',', value_name = "FILE")]
    pub(crate) drivers: Vec<PathBuf>,
    /// Result file [default: WORKLOAD-DRIVER-TIME.json]; our own report and the histograms are written beside it.
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Workload files, each run on every driver.
    #[arg(required = true, value_name = "WORKLOAD")]
    pub(crate) workloads: Vec<PathBuf>,
    /// Broker, instead of the driver file's.
    #[arg(long)]
    pub(crate) bootstrap: Option<String>,
    /// Replication factor, instead of the driver file's.
    #[arg(long)]
    pub(crate) replication: Option<i16>,
    /// KEY=VALUE that adds to or overrides the driver file's topicConfig; may be repeated.
    #[arg(long = "topic-config", value_parser = parse_pair)]
    pub(crate) topic_configs: Vec<(String, String)>,
    /// Seconds of the measured window, instead of the workload's minutes.
    #[arg(long)]
    pub(crate) duration: Option<f64>,
    /// Seconds of warm-up, instead of the workload's minutes.
    #[arg(long)]
    pub(crate) warmup: Option<f64>,
    /// Leave the topics in place.
    #[arg(long)]
    pub(crate) keep_topics: bool,
    /// Do not verify the records that are read.
    #[arg(long)]
    pub(crate) no_verify: bool,
    /// Process of the broker: report its CPU, memory and disk writes in the measured window.
    #[arg(long)]
    pub(crate) broker_pid: Option<u32>,
    /// Print one JSON line for each run instead of the table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print a progress line per second even without a terminal.
    #[arg(long)]
    pub(crate) progress: bool,
}

/// `create-topic`.
#[derive(Debug, Args)]
pub(crate) struct CreateTopicArgs {
    /// Broker.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Name.
    #[arg(long, default_value = "loadgen")]
    pub(crate) topic: String,
    /// Number of partitions.
    #[arg(long, default_value_t = 1)]
    pub(crate) partitions: u32,
    /// Replication factor.
    #[arg(long, default_value_t = 1)]
    pub(crate) replication: i16,
    /// KEY=VALUE, may be repeated.
    #[arg(long = "config", value_parser = parse_pair)]
    pub(crate) configs: Vec<(String, String)>,
}

/// `delete-topic`.
#[derive(Debug, Args)]
pub(crate) struct DeleteTopicArgs {
    /// Broker.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Name.
    #[arg(long)]
    pub(crate) topic: String,
}

/// `probe`.
#[derive(Debug, Args)]
pub(crate) struct ProbeArgs {
    /// Broker.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Also wait until every partition of this topic has a leader.
    #[arg(long)]
    pub(crate) topic: Option<String>,
    /// Start of the time measured, in nanoseconds of the Unix epoch (`date +%s%N`) [default: now].
    #[arg(long)]
    pub(crate) since_ns: Option<u64>,
    /// Give up after this many seconds.
    #[arg(long, default_value_t = 60.0)]
    pub(crate) timeout: f64,
}

/// `handshakes`.
#[derive(Debug, Args)]
pub(crate) struct HandshakeArgs {
    /// Broker.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Connections per second.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rate: u32,
    /// Seconds.
    #[arg(long, default_value_t = 10.0)]
    pub(crate) duration: f64,
    /// Connections that may be open at once, each on its own thread.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) connections: u16,
}

/// `null-broker`.
#[derive(Debug, Args)]
pub(crate) struct NullBrokerArgs {
    /// Address to serve.
    #[arg(long, default_value = "127.0.0.1:9092")]
    pub(crate) listen: String,
    /// Partitions that every topic has.
    #[arg(long, default_value_t = 6)]
    pub(crate) partitions: u32,
    /// Verify the checksum of every batch, as a real broker must.
    #[arg(long)]
    pub(crate) check_crc: bool,
    /// Bytes of generated records per partition in a Fetch response, to measure the consumer's limit.
    #[arg(long, default_value = "1m", value_parser = parse_size)]
    pub(crate) fetch_bytes: usize,
    /// Respond to fetches with the produced batches, each once and from memory, so that `e2e` works with one consumer.
    #[arg(long, conflicts_with = "threads")]
    pub(crate) deliver: bool,
    /// Sync requests to a temporary file of 32 MiB in this directory, with direct I/O, before acknowledging them. Fetches do not read it.
    #[arg(long, value_name = "DIR")]
    pub(crate) sync_in: Option<PathBuf>,
    /// Also write each partition to a temporary file that grows to 4 GiB and then starts over. Small appends go to both files, as in Millrace.
    #[arg(long, requires = "sync_in")]
    pub(crate) keep_logs: bool,
    /// Make the writes on a second thread, as a broker does for a partition of another shard.
    #[arg(long, requires = "sync_in")]
    pub(crate) hop: bool,
    /// Send every produce request to these running null brokers too, and wait for their responses. Exits if one disconnects.
    #[arg(long, requires = "sync_in", value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub(crate) replicate_to: Vec<String>,
    /// Serve on this many threads, each with one connection at a time and its own files, offsets and connections to followers.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) threads: Option<u16>,
}

impl FromStr for Keys {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "none" => Ok(Self::None),
            None if text == "sequential" => Ok(Self::Sequential),
            Some((kind @ ("random" | "cycle"), many)) => {
                let many = many.parse().map_err(|error| format!("{many:?}: {error}"))?;
                Ok(if kind == "random" { Self::Random(many) } else { Self::Cycle(many) })
            }
            _ => Err("one of none, sequential, random:N, cycle:N".into()),
        }
    }
}

/// A number of bytes, with an optional k, m or g (powers of 1,024).
fn parse_size(text: &str) -> Result<usize, String> {
    let lower = text.to_ascii_lowercase();
    let digits = lower.trim_end_matches(['k', 'm', 'g']);
    let unit = match &lower[digits.len()..] {
        "" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        other => return Err(format!("unknown unit {other:?}")),
    };
    let number: usize = digits.parse().map_err(|error| format!("{digits:?}: {error}"))?;
    number.checked_mul(unit).ok_or_else(|| format!("{text} is too large"))
}

pub(crate) fn parse_acks(text: &str) -> Result<i16, String> {
    match text {
        "0" => Ok(0),
        "1" => Ok(1),
        "all" | "-1" => Ok(-1),
        _ => Err("one of 0, 1, all".into()),
    }
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("KEY=VALUE wanted")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn sizes_have_units() {
        for (text, expect) in
            [("0", Some(0)), ("64k", Some(65_536)), ("2M", Some(2 << 20)), ("1g", Some(1 << 30))]
        {
            assert_eq!(parse_size(text).ok(), expect);
        }
        for text in ["", "k", "1kk", "-1", "99999999999g"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn keys_and_acks_are_parsed() {
        assert_eq!(("random:50".parse(), "cycle:3".parse()), (Ok(Keys::Random(50)), Ok(Keys::Cycle(3))));
        assert_eq!(("none".parse(), "sequential".parse()), (Ok(Keys::None), Ok(Keys::Sequential)));
        assert!("random".parse::<Keys>().is_err() && "random:x".parse::<Keys>().is_err());
        assert_eq!((parse_acks("all"), parse_acks("0")), (Ok(-1), Ok(0)));
        assert!(parse_acks("2").is_err());
    }
}
