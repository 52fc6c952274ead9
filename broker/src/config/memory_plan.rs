//! How much memory the broker takes: out of what the machine has or the control group allows, unless the settings say.

use std::fmt;

use crate::config::queues::QueueProtocol;
use crate::config::{BrokerConfig, Settings, remote};

/// What the process takes at least beside what is planned: code, metadata, connections.
pub const BASE_BYTES: u64 = 32 << 20;

/// What is counted beside the memory for data may take this part of it each: on every shard groups with their offsets, transactional ids, what is
/// remembered of producers, and keys while a log is compacted; and the metadata image, which all shards share.
pub const BESIDE_SHARE: usize = 8;
const BESIDE_PER_SHARD: u64 = 4;

/// What a plan that is made unasked leaves to it.
const SPARED_BYTES: u64 = 64 << 20;

/// The least that a shard does its work with; `millrace.memory.per.shard.bytes` has the same bound.
const SHARD_BYTES_MIN: u64 = 16 << 20;

/// The parts of the memory behind [`SPARED_BYTES`] that shards get at most, and of all the memory that keeps what is read
/// from disk: the rest is for the kernel's sockets and page cache, which a control group counts too.
const SHARDS_PART: u64 = 2;
const READ_CACHE_PART: u64 = 8;

/// The part that shards get instead on a broker that is configured for queues.
const SHARDS_PART_WITH_QUEUES: u64 = 3;
/// Cached bodies, exclusive queues and the consumers of streams take this part of a shard's memory, in addition.
const QUEUE_BODIES_PART: u64 = 4;
/// Unanswered publishes take this part of a shard's memory three times: on their way to stores, to topics, and from other brokers.
pub(super) const PUBLISH_SHARE: usize = 8;
const PUBLISH_USES: u64 = 3;
/// MQTT sessions and retained topics together take this multiple of the memory for queue state.
const MQTT_STATES: u64 = 3;
/// The routing table takes this part of one shard's memory, unless a setting says otherwise.
pub(super) const TOPOLOGY_SHARE: usize = 4;

/// Or this part of all the memory, if that is more.
const TOPOLOGY_PART: u64 = 128;
/// A shard gets this part of all the memory if that is more than the default. At least 170 such shards fit.
const LARGE_SHARD_PART: u64 = 512;

const TOPOLOGY: &str = "millrace.queue.topology.memory.bytes";
const PER_SHARD: &str = "millrace.memory.per.shard.bytes";
const READ_CACHE: &str = "millrace.read.cache.bytes.per.shard";
const REQUEST_MAX: &str = "socket.request.max.bytes";

/// How the memory is divided.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryPlan {
    /// What the process may use; 0 is unknown.
    pub limit_bytes: u64,
    /// Who says so.
    pub limit_origin: String,
    /// Shards.
    pub shards: u64,
    /// For data of each shard.
    pub shard_bytes: u64,
    /// For what each shard keeps of reads from disk.
    pub read_cache_bytes: u64,
}

impl MemoryPlan {
    /// Plans for so many shards. What the settings leave open is made to fit.
    ///
    /// # Errors
    /// It does not fit, in words for the owner.
    pub fn new(
        config: &BrokerConfig,
        shards: usize,
        limit_bytes: u64,
        limit_origin: String,
    ) -> Result<Self, String> {
        let shards = shards.max(1) as u64;
        let known = if limit_bytes == 0 { u64::MAX } else { limit_bytes };
        let shard_bytes = if config.is_set(PER_SHARD) {
            config.memory_per_shard_bytes() as u64
        } else {
            (for_all_shards(config, known) / shards)
                .clamp(SHARD_BYTES_MIN, full_shard_bytes(config, limit_bytes))
        };
        let for_queues =
            if has_queues(config) { queue_bytes(config, shards, shard_bytes, limit_bytes) } else { 0 };
        let for_tiering =
            config.remote().map_or(0, |_| remote::memory_bytes(shard_bytes.try_into().unwrap_or(usize::MAX)));
        let for_features = for_queues.saturating_add(shards.saturating_mul(for_tiering as u64));
        let read_cache_bytes = match config.read_cache_bytes_per_shard() {
            Some(bytes) => bytes,
            None => {
                let taken =
                    shards.saturating_mul(shard_bytes).saturating_add(beside_bytes(shards, shard_bytes));
                let left =
                    known.saturating_sub(SPARED_BYTES).saturating_sub(taken).saturating_sub(for_features);
                (limit_bytes / READ_CACHE_PART).min(left) / shards
            }
        };
        let plan = Self { limit_bytes, limit_origin, shards, shard_bytes, read_cache_bytes };
        match known.checked_sub(plan.sum_bytes()) {
            None => Err(plan.refusal()),
            Some(left) if left < for_features => Err(format!(
                "Not enough memory: {} {}, but only {} are left of what {} allows. Lower {PER_SHARD} or the number of --cores, or raise the limit",
                match (for_queues, for_tiering) {
                    (_, 0) => "queues need",
                    (0, _) => "tiered storage needs",
                    _ => "queues and tiered storage need",
                },
                Bytes(for_features),
                Bytes(left),
                plan.limit_origin,
            )),
            Some(_) => Ok(plan),
        }
    }

    /// How many of `cores` can have a shard. A further shard never takes memory from the others, because their limits would fall with it.
    pub(crate) fn shards_max(config: &BrokerConfig, cores: usize, limit_bytes: u64) -> usize {
        let is_affordable = |shards: &usize| {
            let has_full_share = || {
                for_all_shards(config, limit_bytes) / *shards as u64 >= full_shard_bytes(config, limit_bytes)
            };
            (limit_bytes == 0 || config.is_set(PER_SHARD) || has_full_share())
                && Self::new(config, *shards, limit_bytes, String::new()).is_ok()
        };
        (2..=cores).rev().find(is_affordable).unwrap_or(1)
    }

    /// All that the process may come to take, without queues.
    #[must_use]
    pub fn sum_bytes(&self) -> u64 {
        self.shards
            .saturating_mul(self.shard_bytes.saturating_add(self.read_cache_bytes))
            .saturating_add(beside_bytes(self.shards, self.shard_bytes))
            .saturating_add(BASE_BYTES)
    }

    /// The settings that this decides, where they were left open.
    #[must_use]
    pub fn settings(&self, config: &BrokerConfig) -> Settings {
        let mut settings = Settings::new();
        if !config.is_set(PER_SHARD) {
            settings.insert(PER_SHARD.to_owned(), self.shard_bytes.to_string());
        }
        if config.read_cache_bytes_per_shard().is_none() {
            settings.insert(READ_CACHE.to_owned(), self.read_cache_bytes.to_string());
        }
        let topology = topology_bytes(config, self.shard_bytes, self.limit_bytes);
        if config.chosen_topology_memory_bytes().is_none()
            && topology > self.shard_bytes / TOPOLOGY_SHARE as u64
        {
            settings.insert(TOPOLOGY.to_owned(), topology.to_string());
        }
        // A request is held whole: one of the usual largest size must not take what is meant for four shards.
        let request_max = self.shard_bytes / 4;
        let is_short = self.shard_bytes < config.memory_per_shard_bytes() as u64;
        if is_short && !config.is_set(REQUEST_MAX) && request_max < config.socket_request_bytes_max() as u64 {
            settings.insert(REQUEST_MAX.to_owned(), request_max.to_string());
        }
        let largest = request_max.min(config.largest_message_bytes() as u64);
        if !config.is_set(REQUEST_MAX) && largest > config.socket_request_bytes_max() as u64 {
            settings.insert(REQUEST_MAX.to_owned(), largest.to_string());
        }
        settings
    }

    fn refusal(&self) -> String {
        let Self { shards, shard_bytes, read_cache_bytes, .. } = self;
        let fits = self.fitting_shard_bytes();
        let remedy = if (SHARD_BYTES_MIN..*shard_bytes).contains(&fits) {
            format!("Set {PER_SHARD} to {}MiB at most", fits >> 20)
        } else {
            "Lower these settings".to_owned()
        };
        format!(
            "Not enough memory: {shards} shard(s) with {} of {PER_SHARD} and {} of {READ_CACHE} each, {} for groups, transactions, producers, compaction and metadata, and {} for \
             the rest, need {}, but {} allows {}. {remedy}, or lower the number of --cores, or raise the limit",
            Bytes(*shard_bytes),
            Bytes(*read_cache_bytes),
            Bytes(beside_bytes(*shards, *shard_bytes)),
            Bytes(BASE_BYTES),
            Bytes(self.sum_bytes()),
            self.limit_origin,
            Bytes(self.limit_bytes),
        )
    }

    /// As much for data of each shard as there is room for beside the rest, in whole MiB.
    fn fitting_shard_bytes(&self) -> u64 {
        let rest = self.shards.saturating_mul(self.read_cache_bytes).saturating_add(BASE_BYTES);
        let share = BESIDE_SHARE as u64;
        let parts = self.shards * (share + BESIDE_PER_SHARD) + 1;
        (self.limit_bytes.saturating_sub(rest) / parts * share) >> 20 << 20
    }
}

/// The default listeners do not count, so that the plan of a broker for Kafka alone stays as it is.
fn has_queues(config: &BrokerConfig) -> bool {
    config.queue_listeners().iter().any(|it| !it.is_optional)
}

/// The most memory for data that all shards get together, unless a setting says otherwise.
fn for_all_shards(config: &BrokerConfig, limit_bytes: u64) -> u64 {
    let part = if has_queues(config) { SHARDS_PART_WITH_QUEUES } else { SHARDS_PART };
    limit_bytes.saturating_sub(SPARED_BYTES) / (part + u64::from(config.remote().is_some()))
}

/// What a shard gets if there is enough: the table's default, or more for the largest message or on a large machine.
fn full_shard_bytes(config: &BrokerConfig, limit_bytes: u64) -> u64 {
    let wanted = config.memory_per_shard_bytes().max(4 * config.largest_message_bytes()) as u64;
    wanted.max((limit_bytes / LARGE_SHARD_PART) >> 20 << 20)
}

fn topology_bytes(config: &BrokerConfig, shard_bytes: u64, limit_bytes: u64) -> u64 {
    let of_machine = if config.is_set(PER_SHARD) { 0 } else { limit_bytes / TOPOLOGY_PART };
    config.chosen_topology_memory_bytes().unwrap_or(of_machine.max(shard_bytes / TOPOLOGY_SHARE as u64))
}

/// What queues may take on all shards together.
fn queue_bytes(config: &BrokerConfig, shards: u64, shard_bytes: u64, limit_bytes: u64) -> u64 {
    let state = config.chosen_queue_memory_bytes().unwrap_or(shard_bytes / BESIDE_SHARE as u64);
    let topology = topology_bytes(config, shard_bytes, limit_bytes);
    let messages = shard_bytes / QUEUE_BODIES_PART + shard_bytes / PUBLISH_SHARE as u64 * PUBLISH_USES;
    let has_mqtt =
        config.queue_listeners().iter().any(|it| !it.is_optional && it.kind.protocol == QueueProtocol::Mqtt);
    let states = state.saturating_mul(if has_mqtt { 1 + MQTT_STATES } else { 1 });
    shards.saturating_mul(states.saturating_add(messages)).saturating_add(topology)
}

/// What all shards together may take beside their memory for data.
const fn beside_bytes(shards: u64, shard_bytes: u64) -> u64 {
    let parts = shards.saturating_mul(BESIDE_PER_SHARD).saturating_add(1);
    parts.saturating_mul(shard_bytes / BESIDE_SHARE as u64)
}

impl fmt::Display for MemoryPlan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shard, cache) = (Bytes(self.shard_bytes), Bytes(self.read_cache_bytes));
        write!(formatter, "{shard} and a read cache of {cache} per core")?;
        match self.limit_bytes {
            0 => Ok(()),
            limit => write!(formatter, "; {} has {}", self.limit_origin, Bytes(limit)),
        }
    }
}

/// Bytes in a unit that a person reads.
#[derive(Debug, Clone, Copy)]
pub struct Bytes(pub u64);

impl fmt::Display for Bytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes if bytes >= 10 << 30 => write!(formatter, "{} GiB", bytes >> 30),
            bytes if bytes >= 10 << 20 || bytes.is_multiple_of(1 << 20) => {
                write!(formatter, "{} MiB", bytes >> 20)
            }
            bytes => write!(formatter, "{bytes} bytes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn plan(settings: &[(&str, &str)], shards: usize, limit_mib: u64) -> Result<MemoryPlan, String> {
        let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let config = BrokerConfig::from_static(settings).unwrap();
        MemoryPlan::new(&config, shards, limit_mib * MIB, "the machine".to_owned())
    }

    #[test]
    fn what_is_left_open_fits() {
        for (shards, limit_mib, shard_mib, read_cache_mib) in [
            (2, 128, 16, 7),
            (2, 256, 48, 16),
            (2, 512, 112, 32),
            (2, 900, 209, 56),
            (2, 2048, 256, 128),
            (2, 24_000, 256, 1500),
            (64, 256_000, 500, 500),
            (64, 8192, 63, 16),
            (1, 100, 18, 6),
            (9, 256, 16, 0),
        ] {
            let plan = plan(&[], shards, limit_mib).unwrap();
            let found = (plan.shard_bytes / MIB, plan.read_cache_bytes / MIB);
            assert_eq!(found, (shard_mib, read_cache_mib), "{shards} {limit_mib}");
            assert!(plan.sum_bytes() <= limit_mib * MIB, "{plan:?}");
        }
        // Without a known limit the table's default counts, and nothing is kept of reads.
        let unknown = plan(&[], 2, 0).unwrap();
        assert_eq!((unknown.shard_bytes, unknown.read_cache_bytes), (256 * MIB, 0));
    }

    #[test]
    fn what_does_not_fit_is_refused_with_the_numbers() {
        let set = |key, value| [(key, value)];
        for (settings, shards, limit_mib, words) in [
            (
                &set(PER_SHARD, "268435456")[..],
                2,
                512,
                &[
                    "256 MiB",
                    "288 MiB for groups",
                    "832 MiB",
                    "the machine allows 512 MiB",
                    "to 153MiB at most",
                ][..],
            ),
            (&set(READ_CACHE, "268435456"), 2, 512, &["read.cache", "512 MiB", "Lower these settings"]),
            (&[], 16, 256, &["16 shard(s)", "--cores"]),
        ] {
            let refusal = plan(settings, shards, limit_mib).unwrap_err();
            for word in words {
                assert!(refusal.contains(word), "{word} is not in {refusal}");
            }
        }
        assert!(plan(&set(PER_SHARD, "160432128"), 2, 512).is_ok());
        assert!(plan(&set(PER_SHARD, "268435456"), 2, 0).is_ok());
    }

    #[test]
    fn a_listener_for_queues_sets_memory_aside() {
        let amqp = ("millrace.amqp.listen", ":1");
        for (shards, limit_mib, shard_mib) in [(2, 128, 16), (1, 512, 149), (2, 2048, 256), (64, 8192, 42)] {
            assert_eq!(plan(&[amqp], shards, limit_mib).unwrap().shard_bytes / MIB, shard_mib);
        }
        let refusal = plan(&[amqp, (PER_SHARD, "268435456")], 2, 900).unwrap_err();
        assert!(refusal.contains("queues need 448 MiB, but only 68 MiB"), "{refusal}");
    }

    #[test]
    fn an_mqtt_listener_sets_memory_aside_for_sessions() {
        let mqtt = ("millrace.mqtt.listen", ":1");
        for (shards, limit_mib) in [(2, 128), (1, 512), (2, 2048), (64, 8192)] {
            assert!(plan(&[mqtt], shards, limit_mib).is_ok(), "{shards} {limit_mib}");
        }
        let refusal = plan(&[mqtt, (PER_SHARD, "268435456")], 2, 900).unwrap_err();
        assert!(refusal.contains("queues need 640 MiB"), "{refusal}");
    }

    #[test]
    fn no_limit_falls_with_more_cores_or_more_memory() {
        for settings in [&[][..], &[("millrace.amqp.listen", ":1"), ("millrace.mqtt.listen", ":2")]] {
            let all = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let config = BrokerConfig::from_static(all).unwrap();
            let limits = |cores, limit_mib| {
                let shards = MemoryPlan::shards_max(&config, cores, limit_mib * MIB);
                let config = config
                    .clone()
                    .with_computed(plan(settings, shards, limit_mib).unwrap().settings(&config))
                    .unwrap();
                [
                    config.memory_per_shard_bytes(),
                    config.socket_request_bytes_max(),
                    config.amqp_message_bytes_max(),
                    config.topology_memory_bytes(),
                ]
            };
            let sizes = [128, 512, 1 << 10, 4 << 10, 24 << 10, 128 << 10, 768 << 10];
            for (less, more) in sizes.into_iter().zip(sizes.into_iter().skip(1)) {
                for cores in [2, 16, 192] {
                    assert_eq!(limits(cores, less), limits(1, less), "{cores} cores, {less} MiB");
                }
                let (small, large) = (limits(16, less), limits(16, more));
                assert!(small.iter().zip(large).all(|(small, large)| *small <= large), "{small:?} {large:?}");
            }
            assert!(limits(16, 768 << 10)[0] > limits(16, 24 << 10)[0]);
            assert_eq!(MemoryPlan::shards_max(&config, 64, 64 << 30), 64);
        }
    }

    #[test]
    fn only_what_was_left_open_is_decided() {
        let decided = |settings: &[(&str, &str)]| {
            let all = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let config = BrokerConfig::from_static(all).unwrap();
            plan(settings, 2, 256).unwrap().settings(&config).into_iter().collect::<Vec<_>>()
        };
        let pair = |key: &str, value: u64| (key.to_owned(), value.to_string());
        let all = [pair(PER_SHARD, 48 * MIB), pair(READ_CACHE, 16 * MIB), pair(REQUEST_MAX, 12 * MIB)];
        assert_eq!(decided(&[]), all);
        let explicit = [(PER_SHARD, "33554432"), (READ_CACHE, "0"), (REQUEST_MAX, "104857600")];
        assert_eq!(decided(&explicit), []);
    }
}
