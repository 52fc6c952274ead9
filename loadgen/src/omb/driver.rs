//! Kafka driver files of the `OpenMessaging` Benchmark: the broker and how its clients are configured.
//!
//! Every setting has one of three fates: it is honoured, it is told (it would not change what is measured, or loadgen
//! does it its own way), or it is refused by its name.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use crate::cli::parse_acks;
use crate::codec::Compression;
use crate::fetch_request::FetchLimits;

/// The fields of a driver file, by its own names; one that is not known here is refused.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Driver {
    /// Title of the results.
    pub(crate) name: String,
    driver_class: String,
    /// Of the topics.
    pub(crate) replication_factor: i16,
    topic_config: String,
    common_config: String,
    producer_config: String,
    consumer_config: String,
}

/// What the clients do; the defaults are those of Kafka 4's clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientSettings {
    /// Where the broker is.
    pub(crate) bootstrap: String,
    /// -1, 0 or 1.
    pub(crate) acks: i16,
    /// How long a batch waits for more records.
    pub(crate) linger_ms: u64,
    /// Bytes that fill a batch.
    pub(crate) batch_bytes: usize,
    /// Bytes that fill a request.
    pub(crate) request_bytes_max: usize,
    /// Bytes that wait at most.
    pub(crate) buffer_bytes: usize,
    /// Codec of the batches.
    pub(crate) compression: Compression,
    /// Requests sent and not answered.
    pub(crate) in_flight_max: usize,
    /// Keys do not decide about partitions.
    pub(crate) ignore_keys: bool,
    /// Limits of a fetch.
    pub(crate) fetch: FetchLimits,
    idempotence: Option<bool>,
}

/// What became of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Honoured,
    /// With the reason.
    Told(&'static str),
    Unknown,
}

impl Driver {
    /// Read a file.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("driver {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let driver: Self = serde_saphyr::from_str(text)?;
        let class = &driver.driver_class;
        ensure!(class.ends_with(".KafkaBenchmarkDriver"), "driverClass: {class} is not the one for Kafka");
        Ok(driver)
    }

    /// Settings of the topics.
    pub(crate) fn topic_configs(&self) -> Vec<(String, String)> {
        properties(&self.topic_config)
    }

    /// What the clients do, and what is to be told about it.
    pub(crate) fn settings(&self) -> Result<(ClientSettings, Vec<String>)> {
        let mut settings = ClientSettings::default();
        let (mut told, mut refused) = (Vec::new(), Vec::new());
        type Section = fn(&mut ClientSettings, &str, &str) -> Result<Fate>;
        let sections: [(&str, &str, &[Section]); 3] = [
            ("commonConfig", &self.common_config, &[common_setting, producer_setting, consumer_setting]),
            ("producerConfig", &self.producer_config, &[common_setting, producer_setting]),
            ("consumerConfig", &self.consumer_config, &[common_setting, consumer_setting]),
        ];
        for (section, text, takers) in sections {
            for (key, value) in properties(text) {
                let mut fate = Fate::Unknown;
                for take in takers {
                    let taken = take(&mut settings, &key, &value);
                    let taken = taken.with_context(|| format!("{section}: {key}={value}"))?;
                    fate = if taken == Fate::Unknown { fate } else { taken };
                }
                match fate {
                    Fate::Honoured => {}
                    Fate::Told(why) => told.push(format!("{section}: {key}={value}: {why}")),
                    Fate::Unknown => refused.push(format!("{section}: {key}")),
                }
            }
        }
        ensure!(refused.is_empty(), "settings that loadgen cannot honour: {}", refused.join(", "));
        if settings.idempotence == Some(true) {
            ensure!(
                settings.idempotent(),
                "enable.idempotence=true requires acks=all and at most 5 requests in flight"
            );
        }
        Ok((settings, told))
    }
}

impl Default for ClientSettings {
    fn default() -> Self {
        Self {
            bootstrap: "localhost:9092".into(),
            acks: -1,
            linger_ms: 5,
            batch_bytes: 16_384,
            request_bytes_max: 1 << 20,
            buffer_bytes: 32 << 20,
            compression: Compression::None,
            in_flight_max: 5,
            ignore_keys: false,
            fetch: FetchLimits {
                wait_ms_max: 500,
                bytes_min: 1,
                bytes_max: 50 << 20,
                partition_bytes_max: 1 << 20,
            },
            idempotence: None,
        }
    }
}

impl ClientSettings {
    /// Whether batches are numbered: unless told otherwise, when everything else allows it.
    pub(crate) fn idempotent(&self) -> bool {
        self.idempotence != Some(false) && self.acks == -1 && self.in_flight_max <= 5
    }
}

fn common_setting(settings: &mut ClientSettings, key: &str, value: &str) -> Result<Fate> {
    match key {
        "bootstrap.servers" => value.clone_into(&mut settings.bootstrap),
        "security.protocol" => {
            ensure!(value == "PLAINTEXT", "move the TLS and SASL settings to a file for --command-config")
        }
        "request.timeout.ms" | "default.api.timeout.ms" => {
            return Ok(Fate::Told("loadgen waits 30 s for a control request and 60 s for a silent broker"));
        }
        "client.id" => return Ok(Fate::Told("the client id is always loadgen")),
        "send.buffer.bytes" | "receive.buffer.bytes" => {
            return Ok(Fate::Told("the kernel sizes the buffers"));
        }
        "metadata.max.age.ms"
        | "connections.max.idle.ms"
        | "reconnect.backoff.ms"
        | "reconnect.backoff.max.ms" => {
            return Ok(Fate::Told("connections and leaders stay as they are at the start"));
        }
        _ => return Ok(Fate::Unknown),
    }
    Ok(Fate::Honoured)
}

fn producer_setting(settings: &mut ClientSettings, key: &str, value: &str) -> Result<Fate> {
    match key {
        "acks" => settings.acks = parse_acks(value).map_err(anyhow::Error::msg)?,
        "linger.ms" => settings.linger_ms = value.parse()?,
        "batch.size" => settings.batch_bytes = value.parse()?,
        "max.request.size" => settings.request_bytes_max = value.parse()?,
        "buffer.memory" => settings.buffer_bytes = value.parse()?,
        "max.in.flight.requests.per.connection" => settings.in_flight_max = value.parse::<usize>()?.max(1),
        "enable.idempotence" => settings.idempotence = Some(value.parse()?),
        "partitioner.ignore.keys" => settings.ignore_keys = value.parse()?,
        "compression.type" => {
            let codec = <Compression as clap::ValueEnum>::from_str(value, false);
            settings.compression = codec.map_err(anyhow::Error::msg)?;
        }
        "retries" | "retry.backoff.ms" | "retry.backoff.max.ms" | "delivery.timeout.ms" | "max.block.ms" => {
            return Ok(Fate::Told("a record that fails is counted, not sent again"));
        }
        "partitioner.adaptive.partitioning.enable" | "partitioner.availability.timeout.ms" => {
            return Ok(Fate::Told("partitions are chosen evenly, however long their queues are"));
        }
        _ => return Ok(Fate::Unknown),
    }
    Ok(Fate::Honoured)
}

fn consumer_setting(settings: &mut ClientSettings, key: &str, value: &str) -> Result<Fate> {
    match key {
        "max.partition.fetch.bytes" => settings.fetch.partition_bytes_max = value.parse()?,
        "fetch.max.bytes" => settings.fetch.bytes_max = value.parse()?,
        "fetch.min.bytes" => settings.fetch.bytes_min = value.parse()?,
        "fetch.max.wait.ms" => settings.fetch.wait_ms_max = value.parse()?,
        // The topics are new: their beginning and their end are the same.
        "auto.offset.reset" => match value {
            "earliest" | "latest" => {}
            _ => bail!("one of earliest, latest"),
        },
        "isolation.level" => ensure!(value == "read_uncommitted", "loadgen reads uncommitted records"),
        "enable.auto.commit" | "auto.commit.interval.ms" => {
            return Ok(Fate::Told("consumers divide the partitions without a group and commit no offsets"));
        }
        "session.timeout.ms"
        | "heartbeat.interval.ms"
        | "max.poll.interval.ms"
        | "group.protocol"
        | "partition.assignment.strategy" => {
            return Ok(Fate::Told("consumers divide the partitions without a group"));
        }
        "max.poll.records" => return Ok(Fate::Told("each fetch response is processed in full")),
        "check.crcs" => return Ok(Fate::Told("checksums are compared when records are verified")),
        _ => return Ok(Fate::Unknown),
    }
    Ok(Fate::Honoured)
}

/// Keys and values of a text in the format of Java's properties.
fn properties(text: &str) -> Vec<(String, String)> {
    let joined = text.replace("\\\n", "");
    let lines =
        joined.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(['#', '!']));
    lines
        .map(|line| {
            let (key, value) = line.split_once(['=', ':', ' ', '\t']).unwrap_or((line, ""));
            let value = value.trim_start_matches([' ', '\t', '=', ':']);
            (key.to_owned(), value.to_owned())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const THROUGHPUT: &str = "
name: Kafka
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver

# Kafka client-specific configuration
replicationFactor: 3

topicConfig: |
  min.insync.replicas=2
  flush.messages=1

commonConfig: |
  bootstrap.servers=broker:9093
  request.timeout.ms=1200000

producerConfig: |
  acks=all
  linger.ms=1
  batch.size=1048576
  compression.type=zstd

consumerConfig: |
  auto.offset.reset=earliest
  enable.auto.commit=false
  max.partition.fetch.bytes=10485760
";

    #[test]
    fn a_driver_file_is_read() {
        let driver = Driver::parse(THROUGHPUT).unwrap();
        assert_eq!((driver.name.as_str(), driver.replication_factor), ("Kafka", 3));
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(driver.topic_configs(), [pair("min.insync.replicas", "2"), pair("flush.messages", "1")]);
        let (settings, told) = driver.settings().unwrap();
        let defaults = ClientSettings::default();
        let expect = ClientSettings {
            bootstrap: "broker:9093".into(),
            linger_ms: 1,
            batch_bytes: 1 << 20,
            compression: Compression::Zstd,
            fetch: FetchLimits { partition_bytes_max: 10_485_760, ..defaults.fetch },
            ..defaults
        };
        assert_eq!(settings, expect);
        assert!(settings.idempotent());
        let named: Vec<bool> = ["request.timeout.ms", "enable.auto.commit"]
            .iter()
            .zip(&told)
            .map(|(n, t)| t.contains(n))
            .collect();
        assert_eq!((told.len(), named), (2, vec![true, true]), "{told:?}");
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_name() {
        for (from, to, named) in [
            ("acks=all", "transactional.id=7\n  acks=all", "producerConfig: transactional.id"),
            ("acks=all", "acks=some", "acks=some"),
            ("auto.offset.reset=earliest", "acks=1", "consumerConfig: acks"),
            ("auto.offset.reset=earliest", "isolation.level=read_committed", "isolation.level"),
            ("bootstrap.servers=broker:9093", "security.protocol=SSL", "security.protocol"),
            ("acks=all", "acks=1\n  enable.idempotence=true", "enable.idempotence"),
        ] {
            let error = Driver::parse(&THROUGHPUT.replace(from, to)).unwrap().settings().unwrap_err();
            assert!(format!("{error:#}").contains(named), "{error:#}");
        }
        for (from, to, named) in
            [("name:", "reset: true\nname:", "reset"), (".kafka.Kafka", ".pulsar.Pulsar", "driverClass")]
        {
            let error = Driver::parse(&THROUGHPUT.replace(from, to)).unwrap_err();
            assert!(format!("{error:#}").contains(named), "{error:#}");
        }
    }

    #[test]
    fn properties_are_read_as_java_does() {
        let text = "# no\n! no\n a=b=c \nd : e\nf g\nh\nlong=1\\\n2\n";
        let found = properties(text);
        let found: Vec<(&str, &str)> =
            found.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(found, [("a", "b=c"), ("d", "e"), ("f", "g"), ("h", ""), ("long", "12")]);
    }
}
