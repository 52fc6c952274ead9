//! A member of a share group (KIP-932): it acquires records, accepts or releases them, keeps them beyond their locks, and leaves or dies.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use model::batches;
use net::protocol::ErrorCode;
use net::protocol::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use net::protocol::share_fetch::{
    FetchPartition, FetchTopic, ForgottenTopic, PartitionData, ShareFetchRequest, ShareFetchResponse,
};
use net::protocol::share_group_heartbeat::ShareGroupHeartbeatRequest;

use super::modern_member::{ENDS_MEMBERSHIP, JOIN, LEAVE, ModernPlan};
use super::reader::{bytes_of, log_start};
use super::{Client, Target, is_retriable, name_of};
use crate::cluster::oracle::{Asked, PartitionKey};
use crate::cluster::plan::LASTING;

/// How long a member has to acknowledge a record, in every run that has share groups.
pub(crate) const LOCK_MS: u64 = 2_000;
pub(crate) const GROUP: &str = "packing";

/// A member at work.
pub(crate) struct ShareMember {
    pub(crate) client: Client,
    coordinator: Option<SocketAddr>,
    id: String,
    epoch: i32,
    assigned: Vec<i32>,
    /// By broker: the epoch of the next request, and the partition that the session has.
    sessions: BTreeMap<SocketAddr, (i32, i32)>,
}

/// Records that a member has acquired.
pub(crate) struct Acquired {
    leader: SocketAddr,
    key: PartitionKey,
    /// With their delivery counts.
    pub(crate) ranges: Vec<(Range<i64>, i16)>,
}

impl ShareMember {
    pub(crate) fn new(client: Client) -> Self {
        let id = client.name.clone();
        Self { client, coordinator: None, id, epoch: JOIN, assigned: Vec::new(), sessions: BTreeMap::new() }
    }

    /// Join again and again until faults are over.
    pub(crate) async fn run(mut self, plan: ModernPlan) {
        for incarnation in 0.. {
            (self.id, self.epoch) = (format!("{}-{incarnation}", self.client.name), JOIN);
            for _ in 0..plan.turns {
                if self.client.stage.is_healed() {
                    self.heartbeat(LEAVE).await;
                    return;
                }
                self.take_turn(&plan).await;
                self.client.pause(plan.pause_ms).await;
            }
            if !plan.dies {
                self.heartbeat(LEAVE).await;
            }
            self.sessions.clear();
            self.client.disconnect();
        }
    }

    /// Send a heartbeat, and choose one of the assigned partitions.
    pub(crate) async fn choose_partition(&mut self) -> Option<i32> {
        self.heartbeat(self.epoch).await?;
        self.client.rng.choice(&self.assigned).copied()
    }

    /// Leave the group, and close the connections.
    pub(crate) async fn leave(mut self) {
        self.heartbeat(LEAVE).await;
    }

    async fn take_turn(&mut self, plan: &ModernPlan) -> Option<()> {
        let partition = self.choose_partition().await?;
        let acquired = self.fetch(partition).await?;
        match self.client.rng.u8(0..16) {
            0 if plan.dawdles => self.client.pause(LOCK_MS * 2).await,
            // Until the locks expire.
            1 => return None,
            2..5 => return self.acknowledge(&acquired, RELEASE).await,
            _ => {}
        }
        self.acknowledge(&acquired, ACCEPT).await
    }

    /// Accept records until none is open among those that the group has begun with. Never ends if one is lost.
    pub(crate) async fn drain(mut self) {
        let stage = std::rc::Rc::clone(&self.client.stage);
        let deliveries = &stage.oracle.deliveries;
        let spans: Vec<_> = deliveries.borrow().iter().map(|(key, it)| (*key, it.span())).collect();
        for (key, mut span) in spans {
            while let Some(open) = { deliveries.borrow()[&key].first_open(span.clone()) } {
                span.start = open;
                if self.drain_once(key.partition, &mut span).await.is_none() {
                    stage.oracle.tell(|| format!("the share group has not delivered {open} of {key:?} yet"));
                    self.client.pause(400).await;
                }
            }
        }
    }

    async fn drain_once(&mut self, partition: i32, span: &mut Range<i64>) -> Option<()> {
        self.heartbeat(self.epoch).await?;
        if let Some(acquired) = self.fetch(partition).await {
            return self.acknowledge(&acquired, ACCEPT).await;
        }
        // Deleted records are not delivered.
        let leader = self.client.find(Target::Leader(LASTING, partition)).await?;
        span.start = span.start.max(log_start(&mut self.client, leader, LASTING, partition).await?);
        None
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Option<()> {
        let coordinator = match self.coordinator.take() {
            Some(known) => known,
            None => self.client.find(Target::Group(GROUP)).await?,
        };
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: &self.id,
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some([LASTING][..].into()),
        };
        let response = self.client.call(coordinator, 1, &request).await?;
        if ENDS_MEMBERSHIP.map(ErrorCode::code).contains(&response.error_code) {
            self.epoch = JOIN;
            return None;
        }
        self.check("ShareGroupHeartbeat", response.error_code)?;
        (self.coordinator, self.epoch) = (Some(coordinator), response.member_epoch);
        if let Some(assignment) = response.assignment {
            self.assigned =
                assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
        }
        Some(())
    }

    /// Acquire records of a partition; `None` if there are none.
    async fn fetch(&mut self, partition: i32) -> Option<Acquired> {
        let (mut acquired, asked, data) = self.request_records(partition).await?;
        acquired.ranges = self.note_deliveries(acquired.key, asked, &data);
        (!acquired.ranges.is_empty()).then_some(acquired)
    }

    /// Send one `ShareFetch`. Returns an `Acquired` without ranges, what was known at the request and its time, and the response.
    pub(crate) async fn request_records(
        &mut self,
        partition: i32,
    ) -> Option<(Acquired, (Asked, u64), PartitionData)> {
        let topic = self.client.topic(LASTING).await?;
        let Some(leader) = topic.leaders.get(&partition).copied() else {
            self.client.forget_topic(LASTING);
            return None;
        };
        let (key, id) = (topic.key(partition), self.id.clone());
        let (epoch, former) = self.sessions.remove(&leader).unwrap_or((0, partition));
        let (partitions, former) =
            ([FetchPartition { partition_index: partition, ..Default::default() }], [former]);
        let topics = [FetchTopic { topic_id: topic.id, partitions: partitions[..].into() }];
        let forgotten = [ForgottenTopic { topic_id: topic.id, partitions: former[..].into() }];
        let request = ShareFetchRequest {
            group_id: Some(GROUP),
            member_id: Some(&id),
            share_session_epoch: epoch,
            max_wait_ms: WAIT_MS.into(),
            max_bytes: 1 << 20,
            max_records: 500,
            topics: topics[..].into(),
            forgotten_topics_data: forgotten[..usize::from(former != [partition])].into(),
            ..Default::default()
        };
        let asked = self.client.stage.oracle.asking(key);
        let sent = if self.client.stage.may_lag(leader, key) { 0 } else { self.client.now() };
        self.client.send(leader, 1, &request, true).await?;
        let wait = Duration::from_millis(WAIT_MS.into());
        let response: ShareFetchResponse = self.client.receive(leader, 1, wait).await?;
        self.check("ShareFetch", response.error_code)?;
        self.sessions.insert(leader, (epoch + 1, partition));
        let mut answers = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let data = answers.find(|it| it.partition_index == partition)?;
        self.check("ShareFetch", data.error_code)?;
        Some((Acquired { leader, key, ranges: Vec::new() }, (asked, sent), data))
    }

    fn note_deliveries(
        &self,
        key: PartitionKey,
        (asked, sent): (Asked, u64),
        data: &PartitionData,
    ) -> Vec<(Range<i64>, i16)> {
        let (oracle, bytes) = (&self.client.stage.oracle, bytes_of(Some(&data.records)));
        let whole: Vec<_> = batches(&bytes).map_while(Result::ok).collect();
        // Batches without acquired records may be left out.
        let runs = whole
            .chunk_by(|a, b| a.next_offset() == b.base_offset())
            .map(|run| (run[0].base_offset().0, run));
        let runs: Vec<_> =
            runs.map(|(start, run)| start..oracle.read(key, asked, start, None, run)).collect();
        let ranges =
            data.acquired_records.iter().map(|it| (it.first_offset..it.last_offset + 1, it.delivery_count));
        let ranges: Vec<_> = ranges.collect();
        for (offsets, count) in &ranges {
            oracle.tell(|| {
                format!("{} acquires {offsets:?} of {}, delivery {count}", self.client.name, key.partition)
            });
            if !runs.iter().any(|run| run.start <= offsets.start && offsets.end <= run.end) {
                oracle.broke("deliveries", format!("{key:?}: {offsets:?} are acquired, {runs:?} are sent"));
            }
            let noted = oracle.deliveries.borrow_mut().entry(key).or_default().delivered(
                offsets.clone(),
                *count,
                sent,
            );
            noted.unwrap_or_else(|what| oracle.broke("deliveries", format!("{key:?}: {what}")));
        }
        ranges
    }

    pub(crate) async fn acknowledge(
        &mut self,
        Acquired { leader, key, ranges }: &Acquired,
        kind: i8,
    ) -> Option<()> {
        let (stage, id, kinds) = (std::rc::Rc::clone(&self.client.stage), self.id.clone(), [kind]);
        let accepted = || ranges.iter().filter(|_| kind == ACCEPT).map(|(offsets, _)| offsets.clone());
        let batch = |(offsets, _): &(Range<i64>, i16)| AcknowledgementBatch {
            first_offset: offsets.start,
            last_offset: offsets.end - 1,
            acknowledge_types: kinds[..].into(),
        };
        let batches: Vec<_> = ranges.iter().map(batch).collect();
        let partitions = [AcknowledgePartition {
            partition_index: key.partition,
            acknowledgement_batches: batches[..].into(),
        }];
        let topics = [AcknowledgeTopic { topic_id: key.topic_id, partitions: partitions[..].into() }];
        let (epoch, partition) = self.sessions.remove(leader)?;
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP),
            member_id: Some(&id),
            share_session_epoch: epoch,
            is_renew_ack: false,
            topics: topics[..].into(),
        };
        accepted().for_each(|offsets| {
            stage.oracle.deliveries.borrow_mut().entry(*key).or_default().accepting(offsets)
        });
        let response = self.client.call(*leader, 1, &request).await?;
        self.check("ShareAcknowledge", response.error_code)?;
        self.sessions.insert(*leader, (epoch + 1, partition));
        self.check("ShareAcknowledge", response.responses.first()?.partitions.first()?.error_code)?;
        stage
            .oracle
            .tell(|| format!("{} acknowledges {ranges:?} of {partition} with type {kind}", self.client.name));
        let (mut deliveries, now) = (stage.oracle.deliveries.borrow_mut(), self.client.now());
        accepted().for_each(|offsets| deliveries.entry(*key).or_default().accepted(offsets, now));
        Some(())
    }

    /// `None` for an error. One that a member cannot recover from breaks the run.
    fn check(&mut self, api: &str, code: i16) -> Option<()> {
        if code == 0 {
            return Some(());
        }
        let what = format!("{}: {api} is refused with {}", self.client.name, name_of(code));
        self.client.stage.oracle.tell(|| what.clone());
        if !is_retriable(code) && code != ErrorCode::InvalidRecordState.code() {
            self.client.stage.oracle.broke("replies", what);
        }
        self.client.forget_topic(LASTING);
        None
    }
}

pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
const WAIT_MS: u16 = 100;
