//! Workload files of the `OpenMessaging` Benchmark: what load there is.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::backlog::BacklogPlan;
use crate::batch::Keys;
use crate::payload::Payload;
use crate::record::TRAILER_LEN;

/// The fields of a workload file, by its own names; one that is not known here is refused.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Workload {
    /// Title of the results.
    pub(crate) name: String,
    /// Topics to create.
    pub(crate) topics: u32,
    /// Partitions of each.
    pub(crate) partitions_per_topic: u32,
    key_distributor: KeyDistributor,
    /// Bytes of a record's value.
    pub(crate) message_size: usize,
    use_randomized_payloads: bool,
    random_bytes_ratio: f64,
    randomized_payload_pool_size: u64,
    payload_file: Option<String>,
    /// Readers of everything.
    pub(crate) subscriptions_per_topic: usize,
    /// Producers of each topic.
    pub(crate) producers_per_topic: usize,
    /// Connections that divide a topic for one subscription.
    pub(crate) consumer_per_subscription: usize,
    /// Records per second over all producers.
    pub(crate) producer_rate: u64,
    #[serde(rename = "consumerBacklogSizeGB")]
    consumer_backlog_size_gb: u64,
    backlog_drain_ratio: Option<f64>,
    /// Length of the measured window.
    pub(crate) test_duration_minutes: u32,
    warmup_duration_minutes: Option<u32>,
}

/// How keys are chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum KeyDistributor {
    #[default]
    NoKey,
    KeyRoundRobin,
    RandomNano,
}

impl Workload {
    /// Read a file and refuse what cannot be done.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("workload {}", path.display()))
    }

    /// Read the text of a file and refuse what cannot be done.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let workload: Self = serde_saphyr::from_str(text)?;
        for (name, count) in [
            ("topics", u64::from(workload.topics)),
            ("partitionsPerTopic", u64::from(workload.partitions_per_topic)),
            ("producersPerTopic", u64::try_from(workload.producers_per_topic)?),
            ("testDurationMinutes", u64::from(workload.test_duration_minutes)),
        ] {
            ensure!(count > 0, "{name}: must be at least 1");
        }
        ensure!(
            workload.producer_rate > 0,
            "producerRate: 0 asks for a search for the highest rate, which loadgen does not make; give a rate"
        );
        ensure!(
            workload.message_size >= TRAILER_LEN,
            "messageSize: must be at least {TRAILER_LEN} bytes, which loadgen needs to detect lost records"
        );
        let backlog = workload.consumer_backlog_size_gb > 0;
        ensure!(
            !backlog || workload.has_consumers(),
            "consumerBacklogSizeGB: there is no consumer to drain it"
        );
        Ok(workload)
    }

    /// Whether anybody reads.
    pub(crate) fn has_consumers(&self) -> bool {
        self.subscriptions_per_topic > 0 && self.consumer_per_subscription > 0
    }

    /// Minutes before the measured window.
    pub(crate) fn warmup_minutes(&self) -> u32 {
        self.warmup_duration_minutes.unwrap_or(1)
    }

    /// As many keys as the benchmark has.
    pub(crate) fn keys(&self) -> Keys {
        match self.key_distributor {
            KeyDistributor::NoKey => Keys::None,
            KeyDistributor::KeyRoundRobin => Keys::Cycle(10_000),
            KeyDistributor::RandomNano => Keys::Random(10_000),
        }
    }

    /// The backlog to build first, if any.
    pub(crate) fn backlog(&self) -> Option<BacklogPlan> {
        let message_size = u64::try_from(self.message_size).unwrap_or(u64::MAX);
        let records = (self.consumer_backlog_size_gb << 30) / message_size;
        #[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let rest = ((1.0 - self.backlog_drain_ratio.unwrap_or(1.0)).clamp(0.0, 1.0) * records as f64) as u64;
        (records > 0).then_some(BacklogPlan { records, rest: rest.max(1_000) })
    }

    /// What values are filled with; `path` is that of the workload file.
    pub(crate) fn payload(&self, path: &Path) -> Result<Payload> {
        if self.use_randomized_payloads {
            #[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, clippy::cast_sign_loss)]
            let random_bytes = (self.message_size as f64 * self.random_bytes_ratio.clamp(0.0, 1.0)) as usize;
            ensure!(self.randomized_payload_pool_size > 0, "randomizedPayloadPoolSize: must be at least 1");
            return Ok(Payload::Random { random_bytes, pool: self.randomized_payload_pool_size });
        }
        let name = self.payload_file.as_deref();
        let name = name.context("payloadFile: missing, and useRandomizedPayloads is not set")?;
        // The benchmark is run from the folder that holds both `workloads` and `payload`.
        let beside = path.parent().unwrap_or(Path::new(""));
        let places = [Path::new(name).to_owned(), beside.join("..").join(name), beside.join(name)];
        let found = places.iter().find(|place| place.exists());
        let found = found.with_context(|| format!("payloadFile: there is no {name}"))?;
        let bytes = std::fs::read(found).with_context(|| format!("payloadFile: {}", found.display()))?;
        let (len, wanted) = (bytes.len(), self.message_size);
        ensure!(len == wanted, "payloadFile: {name} has {len} bytes, messageSize says {wanted}");
        Ok(Payload::Given(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "
# A comment.
name: 10 topics

topics: 10
partitionsPerTopic: 16
messageSize: 100
useRandomizedPayloads: true
randomBytesRatio: 0.5
randomizedPayloadPoolSize: 1000

subscriptionsPerTopic: 1
consumerPerSubscription: 2
producersPerTopic: 3

producerRate: 1000000

consumerBacklogSizeGB: 0
testDurationMinutes: 15
";

    #[test]
    fn a_workload_file_is_read() {
        let workload = Workload::parse(PLAIN).unwrap();
        assert_eq!(
            (workload.name.as_str(), workload.topics, workload.partitions_per_topic),
            ("10 topics", 10, 16)
        );
        assert_eq!((workload.producers_per_topic, workload.consumer_per_subscription), (3, 2));
        assert_eq!((workload.warmup_minutes(), workload.keys()), (1, Keys::None));
        assert!(workload.backlog().is_none());
        let payload = workload.payload(Path::new("w.yaml")).unwrap();
        assert_eq!(payload, Payload::Random { random_bytes: 50, pool: 1_000 });
    }

    #[test]
    fn a_backlog_is_counted_in_records() {
        let text =
            PLAIN.replace("SizeGB: 0", "SizeGB: 1\nbacklogDrainRatio: 0.9") + "keyDistributor: RANDOM_NANO\n";
        let workload = Workload::parse(&text).unwrap();
        let backlog = workload.backlog().unwrap();
        assert_eq!(backlog.records, (1 << 30) / 100);
        assert_eq!(backlog.rest / 100_000, backlog.records / 1_000_000);
        assert_eq!(workload.keys(), Keys::Random(10_000));
    }

    #[test]
    fn what_cannot_be_done_is_refused_by_name() {
        for (from, to, named) in [
            ("topics: 10", "topics: 10\nuseSharks: true", "useSharks"),
            ("topics: 10", "topics: 0", "topics"),
            ("producerRate: 1000000", "producerRate: 0", "producerRate"),
            ("messageSize: 100", "messageSize: 10", "messageSize"),
            ("topics: 10", "topics: 10\nkeyDistributor: BY_MOOD", "BY_MOOD"),
        ] {
            let error = Workload::parse(&PLAIN.replace(from, to)).unwrap_err();
            assert!(format!("{error:#}").contains(named), "{error:#}");
        }
        let workload =
            Workload::parse(&PLAIN.replace("useRandomizedPayloads: true", "payloadFile: none.data"));
        let error = workload.unwrap().payload(Path::new("w.yaml")).unwrap_err().to_string();
        assert!(error.contains("payloadFile") && error.contains("none.data"), "{error}");
    }
}
