//! All brokers of a cluster, for commands that have to ask leaders and coordinators.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::metadata::{MetadataRequest, MetadataResponse, MetadataResponsePartition};

use crate::Bootstrap;
use crate::client::{Client, Refused, check};

/// The special times of ListOffsets.
pub const LATEST: i64 = -1;
pub const EARLIEST: i64 = -2;
/// The isolation levels of Fetch.
pub const READ_UNCOMMITTED: i8 = 0;
pub const READ_COMMITTED: i8 = 1;
/// How long a broker may take for a change.
pub const TIMEOUT_MS: i32 = 20_000;
/// How long a leader or a coordinator is waited for.
const PATIENCE: Duration = Duration::from_secs(15);

/// Which broker is to be asked.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    Broker(i32),
    Leader(&'a str, i32),
    Coordinator(&'a str),
}

pub struct Brokers<'a> {
    remote: &'a dyn Bootstrap,
    /// The first that has answered.
    pub any: Client,
    pub metadata: MetadataResponse,
    connections: BTreeMap<i32, Client>,
}

impl<'a> Brokers<'a> {
    pub fn connect(remote: &'a dyn Bootstrap) -> anyhow::Result<Self> {
        let mut any = remote.connect()?;
        let mut metadata = any.call(
            12,
            &MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() },
        )?;
        metadata.topics.sort_by(|a, b| a.name.cmp(&b.name));
        metadata.topics.iter_mut().for_each(|topic| topic.partitions.sort_by_key(|it| it.partition_index));
        Ok(Self { remote, any, metadata, connections: BTreeMap::new() })
    }

    pub fn partitions(&self, topic: &str) -> anyhow::Result<&[MetadataResponsePartition]> {
        let found = self.metadata.topics.iter().find(|it| it.name.as_deref() == Some(topic));
        Ok(&found
            .with_context(|| format!("there is no topic {topic}: `millrace topic list` names all"))?
            .partitions)
    }

    /// The numbers of a topic's partitions, or `only` that one.
    pub fn chosen(&self, topic: &str, only: Option<i32>) -> anyhow::Result<Vec<i32>> {
        let all = self.partitions(topic)?.iter().map(|it| it.partition_index);
        let chosen: Vec<_> = all.filter(|it| only.is_none_or(|only| only == *it)).collect();
        anyhow::ensure!(!chosen.is_empty(), "{topic} has no such partition");
        Ok(chosen)
    }

    /// Whether a partition is there and has a leader.
    pub fn is_led(&self, topic: &str, partition: i32) -> bool {
        self.partitions(topic)
            .is_ok_and(|all| all.iter().any(|it| it.partition_index == partition && it.leader_id >= 0))
    }

    /// Have a talk with a broker, and again while it fails for reasons that pass.
    pub fn ask<T>(
        &mut self,
        target: Target<'_>,
        talk: impl Fn(&mut Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let began = Instant::now();
        loop {
            match self.find(target).and_then(&talk) {
                Err(error)
                    if began.elapsed() < PATIENCE && error.downcast_ref().is_none_or(Refused::passes) =>
                {
                    std::thread::sleep(Duration::from_millis(100));
                    *self = Self::connect(self.remote)?;
                }
                outcome => return outcome,
            }
        }
    }

    fn find(&mut self, target: Target<'_>) -> anyhow::Result<&mut Client> {
        let id = match target {
            Target::Broker(id) => id,
            Target::Leader(topic, partition) => self
                .partitions(topic)?
                .iter()
                .find(|it| it.partition_index == partition)
                .map_or(-1, |it| it.leader_id),
            Target::Coordinator(key) => {
                let found = self.any.call(3, &FindCoordinatorRequest { key, ..Default::default() })?;
                check(found.error_code, found.error_message.as_deref()).map(|()| found.node_id)?
            }
        };
        let broker = self
            .metadata
            .brokers
            .iter()
            .find(|it| it.node_id == id)
            .with_context(|| format!("no running broker is {target:?}"))?;
        Ok(match self.connections.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                place.insert(Client::connect(&format!("{}:{}", broker.host, broker.port))?)
            }
        })
    }

    /// The first offset at or behind a time; the end if there is none.
    pub fn offset_at(&mut self, name: &str, partition_index: i32, timestamp: i64) -> anyhow::Result<i64> {
        let partitions = [ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = [ListOffsetsTopic { name, partitions: partitions[..].into() }];
        let request = ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..Default::default() };
        let offset = self.ask(Target::Leader(name, partition_index), |client| {
            let told = only(only(client.call(7, &request)?.topics)?.partitions)?;
            check(told.error_code, None).map(|()| told.offset)
        })?;
        if offset < 0 && timestamp != LATEST {
            self.offset_at(name, partition_index, LATEST)
        } else {
            Ok(offset)
        }
    }

    /// Read from an offset on, without waiting.
    pub fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        fetch_offset: i64,
        isolation_level: i8,
        partition_max_bytes: i32,
    ) -> anyhow::Result<PartitionData> {
        let partitions =
            [FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = [FetchTopic { topic, partitions: partitions[..].into(), ..Default::default() }];
        let request = FetchRequest { isolation_level, topics: topics[..].into(), ..Default::default() };
        self.ask(Target::Leader(topic, partition), |client| {
            let told = only(only(client.call(12, &request)?.responses)?.partitions)?;
            check(told.error_code, None).map(|()| told)
        })
    }

    /// Where a position is in a partition, within what that has.
    pub fn resolve(&mut self, topic: &str, partition: i32, position: Position) -> anyhow::Result<i64> {
        match position {
            Position::Time(time) => self.offset_at(topic, partition, time),
            Position::Offset(offset) => Ok(offset
                .max(self.offset_at(topic, partition, EARLIEST)?)
                .min(self.offset_at(topic, partition, LATEST)?)),
        }
    }
}

/// A place in a partition, as it is typed.
#[derive(Debug, Clone, Copy)]
pub enum Position {
    Time(i64),
    Offset(i64),
}

impl std::str::FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ago = || SystemTime::now().checked_sub(humantime::parse_duration(text).ok()?);
        match (text, text.parse()) {
            ("earliest", _) => Ok(Self::Time(EARLIEST)),
            ("latest", _) => Ok(Self::Time(LATEST)),
            (_, Ok(offset @ 0..)) => Ok(Self::Offset(offset)),
            _ => humantime::parse_rfc3339_weak(text).ok().or_else(ago).map(|time| Self::Time(unix_ms(time))).ok_or("write earliest, latest, an offset, an age such as 2h, or a time such as 2026-01-31T12:00:00Z"),
        }
    }
}

pub fn unix_ms(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| since.as_millis().try_into().unwrap_or(i64::MAX))
}

/// The answer to the one thing that was asked.
pub fn only<T>(mut answers: Vec<T>) -> anyhow::Result<T> {
    answers.pop().context("the broker's answer is empty")
}
