//! What one shard counts. Plain fields, written by the shard alone; `admin` renders them.

pub mod clients;
pub mod otlp;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::{PartitionId, TopicId};
use net::protocol::{ApiKey, ErrorCode};
use replication::lane::PartitionKey;
use runtime::hash::HashMap;

use crate::metadata::client_quotas::QuotaKey;
use crate::metrics::{Flow, GroupLag, LatencyHistogram};

/// Counters of one shard. Lives on every shard.
#[derive(Default)]
pub struct Stats {
    /// What clients say of themselves; on shard 0.
    pub clients: RefCell<clients::ClientMetrics>,
    /// How far the groups of this shard were behind when that was last looked at.
    pub lags: RefCell<Arc<[GroupLag]>>,
    /// Bytes received from clients.
    pub received_bytes: Cell<u64>,
    /// Bytes sent to clients.
    pub sent_bytes: Cell<u64>,
    /// Bytes of record batches appended for clients.
    pub produced_bytes: Cell<u64>,
    /// Record batches appended for clients.
    pub produced_batches: Cell<u64>,
    /// Records appended for clients.
    pub produced_records: Cell<u64>,
    /// Bytes of record batches read for clients.
    pub fetched_bytes: Cell<u64>,
    /// Connections open now.
    pub connections: Cell<u64>,
    /// Connections accepted.
    pub accepted: Cell<u64>,
    /// Connections that we closed because of what was sent.
    pub rejected: Cell<u64>,
    /// Connections that found no room, or that the system could not give us.
    pub refused: Cell<u64>,
    moved: Cell<u64>,
    partitions_moved: Cell<u64>,
    latencies: RefCell<Vec<LatencyHistogram>>,
    fetched_by_partition: RefCell<HashMap<PartitionKey, u64>>,
    errors: RefCell<BTreeMap<(ApiKey, ErrorCode), u64>>,
    throttle_times: RefCell<BTreeMap<QuotaKey, Duration>>,
}

fn add(counter: &Cell<u64>, amount: usize) {
    counter.set(counter.get() + amount as u64);
}

impl Stats {
    /// Note bytes from a client.
    pub fn received(&self, bytes: usize) {
        add(&self.received_bytes, bytes);
    }

    /// Note bytes to a client.
    pub fn sent(&self, bytes: usize) {
        add(&self.sent_bytes, bytes);
    }

    /// Note an appended batch of `records` records.
    pub fn produced(&self, bytes: usize, records: i64) {
        add(&self.produced_bytes, bytes);
        add(&self.produced_batches, 1);
        add(&self.produced_records, usize::try_from(records).unwrap_or(0));
    }

    /// Note records that are answered.
    pub fn fetched(&self, topic: TopicId, bytes: usize) {
        self.fetched_from(topic, PartitionId(-1), bytes);
    }

    /// The same for a known partition.
    pub(crate) fn fetched_from(&self, topic: TopicId, partition: PartitionId, bytes: usize) {
        if bytes > 0 {
            add(&self.fetched_bytes, bytes);
            *self.fetched_by_partition.borrow_mut().entry(PartitionKey { topic, partition }).or_default() +=
                bytes as u64;
        }
    }

    /// Bytes of records answered since the last call, by topic.
    pub fn take_fetched(&self) -> HashMap<TopicId, u64> {
        let mut by_topic = HashMap::default();
        self.take_fetched_flows()
            .for_each(|flow| *by_topic.entry(flow.key.topic).or_default() += flow.bytes_out);
        by_topic
    }

    /// The same by partition.
    pub(crate) fn take_fetched_flows(&self) -> impl Iterator<Item = Flow> {
        let fetched = self.fetched_by_partition.take().into_iter();
        fetched.map(|(key, bytes_out)| Flow { key, records_in: 0, bytes_in: 0, bytes_out })
    }

    /// Note a new connection.
    pub fn connected(&self) {
        add(&self.accepted, 1);
        add(&self.connections, 1);
    }

    /// Note a connection that has moved here from another shard.
    pub(crate) fn adopted(&self) {
        add(&self.moved, 1);
        add(&self.connections, 1);
    }

    /// Connections that have moved here from other shards.
    #[must_use]
    pub fn connections_moved(&self) -> u64 {
        self.moved.get()
    }

    /// Note a partition that has moved here from another shard.
    pub(crate) fn partition_moved(&self) {
        add(&self.partitions_moved, 1);
    }

    /// Partitions that have moved here from other shards.
    #[must_use]
    pub fn partitions_moved(&self) -> u64 {
        self.partitions_moved.get()
    }

    /// Note the end of a connection.
    pub fn disconnected(&self) {
        self.connections.set(self.connections.get().saturating_sub(1));
    }

    /// Note that we closed a connection.
    pub fn rejected_connection(&self) {
        add(&self.rejected, 1);
    }

    /// Note that a connection was not taken.
    pub fn refused_connection(&self) {
        add(&self.refused, 1);
    }

    /// Note a finished request.
    #[inline]
    pub fn answered(&self, key: ApiKey, latency: Duration) {
        let index = usize::try_from(key.code()).unwrap_or(0);
        let mut latencies = self.latencies.borrow_mut();
        if latencies.len() <= index {
            latencies.resize_with(index + 1, LatencyHistogram::default);
        }
        latencies[index].record(latency);
    }

    /// Note error codes in a response.
    pub fn answered_error(&self, key: ApiKey, code: ErrorCode, count: u64) {
        *self.errors.borrow_mut().entry((key, code)).or_default() += count;
    }

    /// The error codes that were told, with the APIs that told them.
    #[must_use]
    pub fn errors(&self) -> Vec<(ApiKey, ErrorCode, u64)> {
        self.errors.borrow().iter().map(|((key, code), count)| (*key, *code, *count)).collect()
    }

    /// Note for how long a client is throttled.
    pub fn throttled(&self, quota: QuotaKey, time: Duration) {
        let mut times = self.throttle_times.borrow_mut();
        let total = times.entry(quota).or_default();
        *total = total.saturating_add(time);
    }

    /// For how long clients were throttled, by the quota that they were over.
    #[must_use]
    pub fn throttle_times(&self) -> BTreeMap<QuotaKey, Duration> {
        self.throttle_times.borrow().clone()
    }

    /// The latencies of every API that was used.
    #[must_use]
    pub fn latencies(&self) -> Vec<(ApiKey, LatencyHistogram)> {
        let latencies = self.latencies.borrow();
        let named = latencies.iter().enumerate().filter_map(|(code, histogram)| {
            let key = i16::try_from(code).ok().and_then(|code| ApiKey::try_from(code).ok())?;
            (histogram.count() > 0).then(|| (key, histogram.clone()))
        });
        named.collect()
    }
}
