//! A member of a share group. Each fetch accepts the records of the one before, like Kafka's consumer in implicit mode.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, IncrementalAlterConfigsRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, TopicName,
};

use super::Options;
use super::ledger::Ledger;
use crate::batch_reader::Batch;
use crate::clock::Clock;
use crate::control::{Control, check, text};
use crate::messaging::Stamp;
use crate::messaging::socket::TIMEOUT;

const GROUP_RESOURCE: i8 = 32;
const ACCEPT: i8 = 1;
const LEAVING: i32 = -1;
const HEARTBEAT_EVERY: Duration = Duration::from_secs(3);

pub(super) struct Member {
    control: Control,
    heartbeat: ShareGroupHeartbeatRequest,
    /// The next fetch, with the assigned partitions and their acknowledgements.
    fetch: ShareFetchRequest,
}

impl Member {
    /// The members of a group that starts at the earliest offset, once each has an assignment.
    pub(super) fn new_group(address: SocketAddr, options: &Options) -> Result<Vec<Self>> {
        let group = GroupId(text(&format!("loadgen-{:08x}", fastrand::u32(..))));
        prepare(&mut Control::connect(address)?, &group)?;
        let new = |_| Ok(Self::new(Control::connect(address)?, &group, options));
        let mut members = (0..options.members).map(new).collect::<Result<Vec<_>>>()?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            members.iter_mut().try_for_each(Self::send_heartbeat)?;
            let epoch = members[0].heartbeat.member_epoch;
            if members.iter().all(|it| it.heartbeat.member_epoch == epoch && !it.fetch.topics.is_empty()) {
                return Ok(members);
            }
            ensure!(Instant::now() < deadline, "the group has no assignment after {TIMEOUT:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn new(control: Control, group: &GroupId, options: &Options) -> Self {
        // Kafka expects a UUID in base64.
        let id = text(&(0..21).map(|_| fastrand::alphanumeric()).chain(['A']).collect::<String>());
        let heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(group.clone())
            .with_member_id(id.clone())
            .with_subscribed_topic_names(Some(vec![TopicName(text(&options.topic))]));
        let fetch = ShareFetchRequest::default()
            .with_group_id(Some(group.clone()))
            .with_member_id(Some(id))
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(options.max_bytes)
            .with_max_records(options.max_records)
            .with_batch_size(options.max_records);
        Self { control, heartbeat, fetch }
    }

    /// Consume until the ledger is stopped, then leave the group.
    pub(super) fn run(mut self, ledger: &Ledger, clock: Clock) -> Result<()> {
        let mut heartbeat_at = Instant::now();
        while !ledger.lock().is_stopped {
            self.fetch(ledger, clock)?;
            if heartbeat_at.elapsed() > HEARTBEAT_EVERY {
                self.send_heartbeat()?;
                heartbeat_at = Instant::now();
            }
        }
        self.heartbeat.member_epoch = LEAVING;
        self.send_heartbeat()
    }

    /// The members stay the same throughout a run, so an assignment counts only before the first fetch.
    fn send_heartbeat(&mut self) -> Result<()> {
        let response = self.control.call(1, &self.heartbeat)?;
        if ResponseError::try_from_code(response.error_code).is_some_and(|it| it.is_retriable()) {
            return Ok(());
        }
        check(response.error_code, "ShareGroupHeartbeat")?;
        self.heartbeat.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment.filter(|_| self.fetch.share_session_epoch == 0) {
            let topics = assignment.topic_partitions.into_iter().map(|topic| {
                let partitions =
                    topic.partitions.iter().map(|&it| FetchPartition::default().with_partition_index(it));
                FetchTopic::default().with_topic_id(topic.topic_id).with_partitions(partitions.collect())
            });
            self.fetch.topics = topics.collect();
        }
        Ok(())
    }

    fn fetch(&mut self, ledger: &Ledger, clock: Clock) -> Result<()> {
        let response = self.control.call(1, &self.fetch)?;
        let now = clock.now();
        check(response.error_code, "ShareFetch")?;
        self.fetch.share_session_epoch += 1;
        let assigned = &mut self.fetch.topics[0].partitions;
        assigned.iter_mut().for_each(|it| it.acknowledgement_batches.clear());
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            check(data.error_code, "ShareFetch")?;
            check(data.acknowledge_error_code, "an acknowledgement")?;
            ledger.add(&acquired_stamps(data)?, now)?;
            let partition = assigned.iter_mut().find(|it| it.partition_index == data.partition_index);
            partition.context("received a partition that is not assigned")?.acknowledgement_batches =
                data.acquired_records.iter().map(accept).collect();
        }
        Ok(())
    }
}

/// Set the group's start, and make a new broker create its offsets topic.
fn prepare(control: &mut Control, group: &GroupId) -> Result<()> {
    control.call(2, &FindCoordinatorRequest::default().with_key(group.0.clone()))?;
    let start = AlterableConfig::default()
        .with_name(text("share.auto.offset.reset"))
        .with_value(Some(text("earliest")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP_RESOURCE)
        .with_resource_name(group.0.clone())
        .with_configs(vec![start]);
    let response =
        control.call(1, &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]))?;
    response.responses.iter().try_for_each(|it| check(it.error_code, "setting share.auto.offset.reset"))
}

fn accept(records: &AcquiredRecords) -> AcknowledgementBatch {
    AcknowledgementBatch::default()
        .with_first_offset(records.first_offset)
        .with_last_offset(records.last_offset)
        .with_acknowledge_types(vec![ACCEPT])
}

/// The batches may also hold records that this member has not acquired.
fn acquired_stamps(data: &PartitionData) -> Result<Vec<Stamp>> {
    let (mut rest, mut ranges) = (data.records.as_deref().unwrap_or_default(), &data.acquired_records[..]);
    let (mut stamps, mut scratch) = (Vec::new(), Vec::new());
    while let Some((batch, after)) = Batch::split(rest)? {
        batch.for_each_record(&mut scratch, |offset, value| {
            while ranges.first().is_some_and(|it| it.last_offset < offset) {
                ranges = &ranges[1..];
            }
            if ranges.first().is_some_and(|it| it.first_offset <= offset) {
                stamps.push(Stamp::read(value));
            }
        })?;
        rest = after;
    }
    stamps.into_iter().collect()
}
