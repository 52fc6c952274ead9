//! ListOffsets and Fetch for many partitions at once. Nothing is retried, so a dead leader only hides its own partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use ::security::acl::{Operation, ResourceType};
use client::brokers::{Brokers, EARLIEST, LATEST, READ_COMMITTED, READ_UNCOMMITTED};
use client::{Client, check, topics};
use net::protocol::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use payload::records::{Records, Stored};

use super::scan::{Fetch, Origin, Transaction};
use crate::topics::Layout;
use crate::{Call, Error, Result};

/// How many requests of a node read records at a time. This bounds their memory, and leaves workers for other screens.
const READERS_MAX: usize = 3;
const READER_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) type ByPartition<T> = BTreeMap<i32, client::Result<T>>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) start: i64,
    pub(super) stable: i64,
    pub(super) end: i64,
}

#[derive(Default)]
struct Readers {
    count: Mutex<usize>,
    released: Condvar,
}

pub(super) struct Reader<'a> {
    topic: &'a str,
    pub(super) layout: Arc<Layout>,
    brokers: Brokers<'a>,
    readers: Arc<Readers>,
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        *self.readers.count.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.readers.released.notify_one();
    }
}

impl<'a> Reader<'a> {
    /// For the topic in the request's path.
    pub(super) fn open(call: &'a Call<'_>) -> Result<Self> {
        let topic = call.text("TOPIC")?;
        // Leaders check this too, but an empty topic needs no fetch.
        call.require(Operation::Read, ResourceType::Topic, topic)?;
        let (layout, brokers, readers) =
            (Layout::of(call, topic)?, call.brokers_for(&[])?, call.state::<Readers>());
        let count = readers.count.lock().unwrap_or_else(PoisonError::into_inner);
        let waited =
            readers.released.wait_timeout_while(count, READER_TIMEOUT, |count| *count >= READERS_MAX);
        let (mut count, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
        if timeout.timed_out() {
            return Err(Error::unavailable("this node is busy with other requests for messages; try again"));
        }
        *count += 1;
        drop(count);
        Ok(Self { topic, layout, brokers, readers })
    }

    pub(super) fn last_partition(&self) -> i32 {
        self.layout.partitions.last().map_or(0, |it| it.partition_index)
    }

    pub(super) fn require_partition(&self, partition: i32) -> Result<()> {
        let last = self.last_partition();
        if !(0..=last).contains(&partition) {
            return Err(
                client::Error::UnknownPartition { topic: self.topic.to_owned(), partition, last }.into()
            );
        }
        Ok(())
    }

    pub(super) fn bounds(&self, partitions: &[i32]) -> ByPartition<Bounds> {
        let topic = self.topic;
        self.ask_leaders(partitions, |client, led| {
            let mut at = |time, isolation| topics::offsets(client, topic, led, time, isolation);
            let (starts, stables, ends) =
                (at(EARLIEST, READ_UNCOMMITTED)?, at(LATEST, READ_COMMITTED)?, at(LATEST, READ_UNCOMMITTED)?);
            let all = starts.into_iter().zip(stables.into_values().zip(ends.into_values()));
            Ok(all
                .map(|((index, start), (stable, end))| {
                    (index, start.and_then(|start| Ok(Bounds { start, stable: stable?, end: end? })))
                })
                .collect())
        })
    }

    /// The first offset at or after a time, or -1.
    pub(super) fn offsets_at(&self, partitions: &[i32], time: i64) -> ByPartition<i64> {
        let topic = self.topic;
        self.ask_leaders(partitions, |client, led| {
            topics::offsets(client, topic, led, time, READ_UNCOMMITTED)
        })
    }

    pub(super) fn fetch(&self, fetches: &[Fetch]) -> ByPartition<PartitionData> {
        let topic = self.topic;
        self.ask_leaders(&Vec::from_iter(fetches.iter().map(|it| it.partition)), |client, led| {
            let mut found = ByPartition::new();
            for (is_stable, isolation_level) in [(true, READ_COMMITTED), (false, READ_UNCOMMITTED)] {
                let asked =
                    fetches.iter().filter(|it| it.is_stable == is_stable && led.contains(&it.partition));
                let partitions = Vec::from_iter(asked.map(|it| FetchPartition {
                    partition: it.partition,
                    fetch_offset: it.offset,
                    partition_max_bytes: it.bytes.try_into().unwrap_or(i32::MAX),
                    ..Default::default()
                }));
                if partitions.is_empty() {
                    continue;
                }
                let topics = [FetchTopic { topic, partitions: partitions[..].into(), ..Default::default() }];
                let response = client.call(
                    12,
                    &FetchRequest { isolation_level, topics: topics[..].into(), ..Default::default() },
                )?;
                check(response.error_code, None)?;
                let all = response.responses.into_iter().flat_map(|it| it.partitions);
                found.extend(all.map(|it| (it.partition_index, check(it.error_code, None).map(|()| it))));
            }
            Ok(found)
        })
    }

    /// Pass the record at exactly this offset to `read`.
    pub(super) fn record<T>(
        &self,
        (partition, offset): (i32, i64),
        read: impl FnOnce(&Origin<'_>, &Stored) -> Result<T>,
    ) -> Result<T> {
        self.require_partition(partition)?;
        let missing =
            || Error::not_found(format!("{}-{partition} has no record at offset {offset}", self.topic));
        let bounds = self.bounds(&[partition]).remove(&partition).ok_or_else(missing)??;
        if !(bounds.start..bounds.end).contains(&offset) {
            return Err(missing());
        }
        let throttled =
            || Error::unavailable("the leader returned no records; you may be over your fetch quota");
        let is_stable = offset < bounds.stable;
        let data = self
            .fetch(&[Fetch { partition, offset, bytes: 1, is_stable }])
            .remove(&partition)
            .ok_or_else(throttled)??;
        let (batch, is_visible) = client::consumer::judged(&data).next().ok_or_else(throttled)?;
        let found = Records::new(batch)
            .and_then(|mut it| it.next_in(&(offset..offset + 1)))
            .map_err(Error::conflict)?;
        let origin = Origin { partition, batch, transaction: Transaction::of(&batch, is_visible, is_stable) };
        read(&origin, &found.filter(|_| !batch.is_control()).ok_or_else(missing)?)
    }

    fn ask_leaders<T: Send>(
        &self,
        partitions: &[i32],
        ask: impl Fn(&mut Client, &[i32]) -> client::Result<ByPartition<T>> + Sync,
    ) -> ByPartition<T> {
        let (mut led, mut found) = (BTreeMap::<i32, Vec<i32>>::new(), ByPartition::new());
        for &partition in partitions {
            if let Some(leader) = self.layout.leader(partition) {
                led.entry(leader).or_default().push(partition);
            } else {
                let code = model::ErrorCode::LeaderNotAvailable.code();
                found.insert(partition, Err(client::Error::Refused { code, message: None }));
            }
        }
        for (id, response) in
            self.brokers.survey(&led.keys().copied().collect(), |id, client| ask(client, &led[&id]))
        {
            match response {
                Ok(response) => found.extend(response),
                Err(error) => found.extend(led[&id].iter().map(|partition| (*partition, Err(error.clone())))),
            }
        }
        found
    }
}

/// The partition and offset in a request's path.
pub(super) fn place(call: &Call<'_>) -> Result<(i32, i64)> {
    call.parse("PARTITION")?
        .zip(call.parse("OFFSET")?)
        .ok_or_else(|| Error::bad_request("name a partition and an offset"))
}
