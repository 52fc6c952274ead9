//! All brokers of a cluster, for commands that have to ask leaders and coordinators.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::protocol::ErrorCode;
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use net::protocol::find_coordinator::FindCoordinatorRequest;
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};

use crate::client::CONNECT_PATIENCE;
pub use crate::position::{EARLIEST, LATEST, Position, unix_ms};
use crate::{Bootstrap, Client, Error, Result, address, check};

/// The isolation level of Fetch that reads up to the high watermark.
pub const READ_UNCOMMITTED: i8 = 0;
/// The isolation level of Fetch that reads up to the last stable offset.
pub const READ_COMMITTED: i8 = 1;
/// How long a broker may take for a change.
pub const TIMEOUT_MS: i32 = 20_000;
/// How long an error is retried that only stale metadata could explain away.
pub(crate) const STALE_METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request fails before [`Bootstrap::on_delay`] reports the cause.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// The pause before a retry.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Which broker is to be asked.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    /// The broker with this id.
    Broker(i32),
    /// The leader of this topic's partition.
    Leader(&'a str, i32),
    /// The coordinator of this group.
    Coordinator(&'a str),
}

impl Target<'_> {
    /// Add the target to an error that does not name it.
    pub(crate) fn unavailable(self, cause: Error) -> Error {
        let target = match self {
            _ if cause.needs_operator() || matches!(cause, Error::NoLeader { .. }) => return cause,
            Self::Broker(id) => format!("broker {id}"),
            Self::Leader(topic, partition) => format!("partition {topic}-{partition}"),
            Self::Coordinator(group) => format!("the coordinator of group {group}"),
        };
        Error::Unavailable { target, cause: Box::new(cause) }
    }
}

/// A cluster's metadata, and connections to its brokers.
pub struct Brokers<'a> {
    remote: &'a dyn Bootstrap,
    /// The first that has answered.
    pub any: Client,
    /// The running brokers and all topics; topics and partitions are sorted.
    pub metadata: MetadataResponse,
    /// The topics that the metadata is limited to.
    scope: Option<Vec<String>>,
    connections: BTreeMap<i32, Client>,
}

impl fmt::Debug for Brokers<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Brokers({})", self.any.address())
    }
}

impl<'a> Brokers<'a> {
    /// Connect to a cluster and load its metadata.
    ///
    /// # Errors
    /// No broker responds.
    pub fn connect(remote: &'a dyn Bootstrap) -> Result<Self> {
        Self::load(remote, remote.connect()?, None)
    }

    /// The same with the metadata of `topics` only.
    ///
    /// # Errors
    /// No broker responds.
    pub fn connect_for(remote: &'a dyn Bootstrap, topics: &[&str]) -> Result<Self> {
        Self::load(remote, remote.connect()?, Some(topics.iter().map(|&name| name.to_owned()).collect()))
    }

    fn load(remote: &'a dyn Bootstrap, mut any: Client, scope: Option<Vec<String>>) -> Result<Self> {
        let names = scope.iter().flatten();
        let named: Vec<_> =
            names.map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() }).collect();
        let topics = scope.is_some().then(|| named[..].into());
        let mut metadata = any
            .call(12, &MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() })?;
        metadata.topics.retain(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code());
        metadata.topics.sort_by(|a, b| a.name.cmp(&b.name));
        metadata.topics.iter_mut().for_each(|topic| topic.partitions.sort_by_key(|it| it.partition_index));
        Ok(Self { remote, any, metadata, scope, connections: BTreeMap::new() })
    }

    /// Drop all connections and reload the metadata, from another known broker if the bootstrap brokers are down.
    /// The old metadata stays if no broker responds.
    pub fn refresh(&mut self) {
        self.reload(None);
    }

    /// Pause, and refresh after `error`. A broker that is cut off from its cluster reports no leaders, so in that case
    /// the other brokers are asked in turn.
    pub(crate) fn prepare_retry(&mut self, error: &Error, attempt: usize) {
        std::thread::sleep(RETRY_BACKOFF);
        let known = &self.metadata.brokers;
        let other = known.get(attempt % known.len().max(1)).map(|it| it.node_id);
        self.reload(other.filter(|_| matches!(error, Error::NoLeader { has_candidate: true, .. })));
    }

    fn reload(&mut self, preferred: Option<i32>) {
        self.connections.clear();
        let known = self.metadata.brokers.iter().map(|it| Some(it.node_id));
        let fresh = preferred.map(Some).into_iter().chain([None]).chain(known).find_map(|id| {
            let client = id.map_or_else(|| self.remote.connect(), |id| self.open(id));
            Self::load(self.remote, client.ok()?, self.scope.clone()).ok()
        });
        if let Some(fresh) = fresh {
            *self = fresh;
        }
    }

    /// A topic's metadata.
    ///
    /// # Errors
    /// There is no such topic.
    pub fn topic(&self, topic: &str) -> Result<&MetadataResponseTopic> {
        let found = self.metadata.topics.binary_search_by(|it| it.name.as_deref().cmp(&Some(topic)));
        found.map(|at| &self.metadata.topics[at]).map_err(|_| Error::UnknownTopic(topic.to_owned()))
    }

    /// A topic's partitions; there is at least one.
    ///
    /// # Errors
    /// There is no such topic, or the broker reports an error in place of its partitions.
    pub fn partitions(&self, topic: &str) -> Result<&[MetadataResponsePartition]> {
        let found = self.topic(topic)?;
        if found.partitions.is_empty() {
            check(found.error_code, None)?;
            return Err(Error::UnknownTopic(topic.to_owned()));
        }
        Ok(&found.partitions)
    }

    fn partition(&self, topic: &str, partition: i32) -> Result<&MetadataResponsePartition> {
        let all = self.partitions(topic)?;
        all.binary_search_by_key(&partition, |it| it.partition_index).map(|at| &all[at]).map_err(|_| {
            let last = all.last().map_or(0, |it| it.partition_index);
            Error::UnknownPartition { topic: topic.to_owned(), partition, last }
        })
    }

    /// The numbers of a topic's partitions, or `only` that one.
    ///
    /// # Errors
    /// There is no such topic or partition.
    pub fn chosen(&self, topic: &str, only: Option<i32>) -> Result<Vec<i32>> {
        match only {
            Some(partition) => self.partition(topic, partition).map(|_| vec![partition]),
            None => Ok(self.partitions(topic)?.iter().map(|it| it.partition_index).collect()),
        }
    }

    /// Whether a partition is there and has a leader.
    #[must_use]
    pub fn is_led(&self, topic: &str, partition: i32) -> bool {
        self.leader(topic, partition).is_ok()
    }

    /// The running broker that leads a partition.
    ///
    /// # Errors
    /// There is no such partition, or it has no leader.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<i32> {
        let found = self.partition(topic, partition)?;
        if self.is_running(found.leader_id) {
            return Ok(found.leader_id);
        }
        let (running, down): (Vec<i32>, Vec<i32>) =
            found.replica_nodes.iter().partition(|id| self.is_running(**id));
        let (offline, left): (Vec<i32>, Vec<i32>) =
            running.iter().partition(|id| found.offline_replicas.contains(id));
        Err(Error::NoLeader {
            topic: topic.to_owned(),
            partition,
            down,
            offline,
            has_candidate: !left.is_empty() && found.replica_nodes.len() > 1,
        })
    }

    /// Whether the metadata lists this broker.
    #[must_use]
    pub fn is_running(&self, id: i32) -> bool {
        self.metadata.brokers.iter().any(|it| it.node_id == id)
    }

    /// Have a talk with a broker, and again while it fails for reasons that pass.
    ///
    /// # Errors
    /// One that is not retriable, or has lasted for 15 s. A partition without any live replica fails after 2 s.
    pub fn ask<T>(
        &mut self,
        target: Target<'_>,
        mut talk: impl FnMut(&mut Client) -> Result<T>,
    ) -> Result<T> {
        let (began, mut hopeless_since, mut is_reported, mut attempt) = (Instant::now(), None, false, 0);
        loop {
            let error = match self.find(target).and_then(&mut talk) {
                Err(error) if error.is_retriable() => error,
                outcome => return outcome,
            };
            hopeless_since = error.needs_operator().then(|| hopeless_since.unwrap_or_else(Instant::now));
            let error = target.unavailable(error);
            match hopeless_since {
                Some(since) if since.elapsed() >= STALE_METADATA_TIMEOUT => return Err(error),
                _ if began.elapsed() >= self.remote.retry_timeout() => return Err(error),
                None if !is_reported && began.elapsed() >= REPORT_DELAY => {
                    self.remote.on_delay(&error);
                    is_reported = true;
                }
                _ => {}
            }
            self.prepare_retry(&error, attempt);
            attempt += 1;
        }
    }

    /// Ask several brokers at the same time, each once and with a timeout of 5 s: for reports that are useful even if
    /// some brokers do not respond.
    pub fn survey<T: Send>(
        &self,
        ids: &BTreeSet<i32>,
        talk: impl Fn(i32, &mut Client) -> Result<T> + Sync,
    ) -> BTreeMap<i32, Result<T>> {
        let (metadata, any, talk) = (&self.metadata, &self.any, &talk);
        let ask = move |id| {
            let mut client = open(metadata, any, id)?;
            client.set_timeout(CONNECT_PATIENCE);
            talk(id, &mut client)
        };
        if ids.len() == 1 {
            return ids.iter().map(|&id| (id, ask(id))).collect();
        }
        std::thread::scope(|scope| {
            let spawn = |id| std::thread::Builder::new().spawn_scoped(scope, move || ask(id));
            let threads: Vec<_> = ids.iter().map(|&id| (id, spawn(id))).collect();
            let results = threads.into_iter().map(|(id, thread)| match thread {
                Ok(thread) => (id, thread.join()),
                // The process is at its limit on threads.
                Err(_) => (id, Ok(ask(id))),
            });
            results
                .map(|(id, joined)| (id, joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
                .collect()
        })
    }

    /// A new connection to the broker with this id.
    ///
    /// # Errors
    /// It is down or cannot be reached.
    pub fn open(&self, id: i32) -> Result<Client> {
        open(&self.metadata, &self.any, id)
    }

    fn find(&mut self, target: Target<'_>) -> Result<&mut Client> {
        let id = match target {
            Target::Broker(id) => id,
            Target::Leader(topic, partition) => self.leader(topic, partition)?,
            Target::Coordinator(key) => {
                let found = self.any.call(3, &FindCoordinatorRequest { key, ..Default::default() })?;
                if found.error_code == ErrorCode::KafkaStorageError.code() {
                    // Its only replica is damaged. This error is not retried.
                    return Err(target.unavailable(Error::Refused {
                        code: found.error_code,
                        message: found.error_message,
                    }));
                }
                check(found.error_code, None)?;
                if !self.is_running(found.node_id) {
                    return Err(Error::Unreachable(format!("broker {}, which is down", found.node_id)));
                }
                found.node_id
            }
        };
        Ok(match self.connections.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(open(&self.metadata, &self.any, id)?),
        })
    }

    /// The first offset at or behind a time; the end if there is none.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn offset_at(&mut self, name: &str, partition_index: i32, timestamp: i64) -> Result<i64> {
        let partitions = [ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
        let topics = [ListOffsetsTopic { name, partitions: partitions[..].into() }];
        let request = ListOffsetsRequest { replica_id: -1, topics: topics[..].into(), ..Default::default() };
        let offset = self.ask(Target::Leader(name, partition_index), |client| {
            let told = only(only(client.call(7, &request)?.topics)?.partitions)?;
            // A broker reports lasting damage with this code, and the response has no field for a message.
            let message = (told.error_code == ErrorCode::UnknownServerError.code()).then(|| {
                format!(
                    "partition {name}-{partition_index} cannot be read; run `millrace cluster` for the cause"
                )
            });
            check(told.error_code, message.as_deref()).map(|()| told.offset)
        })?;
        if offset < 0 && timestamp != LATEST {
            self.offset_at(name, partition_index, LATEST)
        } else {
            Ok(offset)
        }
    }

    /// Read from an offset on, without waiting.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn fetch(
        &mut self,
        topic: &str,
        partition: i32,
        fetch_offset: i64,
        isolation_level: i8,
        partition_max_bytes: i32,
    ) -> Result<PartitionData> {
        let partitions =
            [FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() }];
        let topics = [FetchTopic { topic, partitions: partitions[..].into(), ..Default::default() }];
        let request = FetchRequest { isolation_level, topics: topics[..].into(), ..Default::default() };
        self.ask(Target::Leader(topic, partition), |client| {
            let response = client.call(12, &request)?;
            check(response.error_code, None)?;
            if response.responses.is_empty() && response.throttle_time_ms > 0 {
                // A client over its quota gets a response without partitions.
                let last_stable_offset = i64::MAX;
                return Ok(PartitionData {
                    partition_index: partition,
                    last_stable_offset,
                    ..Default::default()
                });
            }
            let told = only(only(response.responses)?.partitions)?;
            check(told.error_code, None).map(|()| told)
        })
    }

    /// Where a position is in a partition, within what that has.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub fn resolve(&mut self, topic: &str, partition: i32, position: Position) -> Result<i64> {
        match position {
            Position::Time(time) => self.offset_at(topic, partition, time),
            Position::Offset(offset) => Ok(offset
                .max(self.offset_at(topic, partition, EARLIEST)?)
                .min(self.offset_at(topic, partition, LATEST)?)),
        }
    }
}

/// Connect to a broker in the same way as `any`: through its relay, or at the advertised address.
pub(crate) fn open(metadata: &MetadataResponse, any: &Client, id: i32) -> Result<Client> {
    let broker = metadata.brokers.iter().find(|it| it.node_id == id).ok_or(Error::BrokerDown(id))?;
    if let Some(relay) = any.relay() {
        return Client::relayed(Arc::clone(relay), id);
    }
    Client::connect_with(&address::join(&broker.host, broker.port), any.security()).map_err(|error| {
        match error {
            Error::Unreachable(reason) => {
                Error::Unreachable(format!("broker {id} at its advertised address {reason}"))
            }
            other => other,
        }
    })
}

/// The answer to the one thing that was asked.
///
/// # Errors
/// There is none.
pub fn only<T>(mut answers: Vec<T>) -> Result<T> {
    answers.pop().ok_or_else(|| Error::Protocol("the broker's response is empty".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock_broker;

    fn partition(
        partition_index: i32,
        leader_id: i32,
        replicas: &[i32],
        offline: &[i32],
    ) -> MetadataResponsePartition {
        let (replica_nodes, offline_replicas) = (replicas.to_vec(), offline.to_vec());
        MetadataResponsePartition {
            partition_index,
            leader_id,
            replica_nodes,
            offline_replicas,
            ..Default::default()
        }
    }

    #[test]
    fn a_partition_without_a_leader_names_its_brokers() {
        let address = mock_broker::start(|request| {
            let partitions = vec![
                partition(0, 3, &[3], &[]),
                partition(1, -1, &[2, 3, 1], &[1, 2]),
                partition(2, -1, &[2, 1], &[]),
            ];
            Some(mock_broker::metadata(request, partitions))
        });
        let brokers = Brokers::connect(&address).unwrap();
        for (partition, expected, needs_operator) in [
            (0, "partition t-0 has no leader: broker 3 is down", true),
            (
                1,
                "partition t-1 has no leader: brokers 2, 3 are down, and its replica on broker 1 is offline or lost",
                true,
            ),
            (2, "partition t-2 has no leader: broker 2 is down", false),
            (3, "topic t has no partition 3: its partitions are 0 to 2", true),
        ] {
            let error = brokers.leader("t", partition).unwrap_err();
            assert_eq!((&*error.to_string(), error.needs_operator()), (expected, needs_operator));
        }
    }

    #[test]
    fn a_request_follows_an_election() {
        let mut leaders = [-1, -1].into_iter();
        let address = mock_broker::start(move |request| {
            Some(mock_broker::metadata(
                request,
                vec![partition(0, leaders.next().unwrap_or(1), &[2, 1], &[])],
            ))
        });
        let mut brokers = Brokers::connect(&address).unwrap();
        assert_eq!(
            brokers.ask(Target::Leader("t", 0), |client| Ok(client.address().to_owned())).as_ref(),
            Ok(&address)
        );
    }
}
