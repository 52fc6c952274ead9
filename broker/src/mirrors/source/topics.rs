//! The source's brokers and topics, their settings, and the ends of their logs.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use model::{ErrorCode, Offset, TopicId};
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use net::protocol::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use runtime::Effects;
use security::acl::Operation;

use super::{Address, Refusal, Source};
use crate::config::Settings;
use crate::config::mirrors::COPIED_SETTINGS;
use crate::metadata::validate_topic_name;

const BROKERS_MAX: usize = 4_096;
const TOPIC_RESOURCE: i8 = 2;

/// The source's metadata.
pub(crate) struct Layout {
    pub(crate) cluster_id: String,
    pub(crate) brokers: BTreeMap<i32, Address>,
    pub(crate) topics: BTreeMap<String, Topic>,
}

pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) is_internal: bool,
    /// True if that is unknown.
    pub(crate) is_readable: bool,
    error_code: i16,
    /// The leader of each partition, and its epoch.
    pub(crate) leaders: Vec<(i32, i32)>,
}

/// Which offset of a log is wanted.
#[derive(Clone, Copy)]
pub(crate) enum Bound {
    Start,
    HighWatermark,
    /// It includes records that are not acknowledged yet.
    End,
}

/// By topic and partition.
pub(crate) type Offsets = BTreeMap<(String, i32), Offset>;

impl Layout {
    fn of(response: MetadataResponse) -> Self {
        let brokers = response
            .brokers
            .into_iter()
            .filter_map(|it| Some((it.node_id, Address { host: it.host, port: it.port.try_into().ok()? })));
        let topics = response.topics.into_iter().filter_map(|mut it| {
            it.partitions.sort_by_key(|partition| partition.partition_index);
            let operations = it.topic_authorized_operations;
            let topic = Topic {
                id: it.topic_id,
                is_internal: it.is_internal,
                is_readable: operations <= 0 || operations & (1 << Operation::Read as i32) != 0,
                error_code: it.error_code,
                leaders: it
                    .partitions
                    .iter()
                    .map(|partition| (partition.leader_id, partition.leader_epoch))
                    .collect(),
            };
            Some((it.name.filter(|name| validate_topic_name(name).is_ok())?, topic))
        });
        Self {
            cluster_id: response.cluster_id.unwrap_or_default(),
            brokers: brokers.collect(),
            topics: topics.collect(),
        }
    }

    pub(crate) fn topic(&self, name: &str) -> anyhow::Result<&Topic> {
        match self.topics.get(name).filter(|it| it.error_code != ErrorCode::UnknownTopicOrPartition.code()) {
            Some(topic) if topic.leaders.is_empty() => bail!(Refusal(topic.error_code)),
            Some(topic) => Ok(topic),
            None => bail!("topic {name} does not exist at the source"),
        }
    }

    /// A partition's leader, and its epoch.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> anyhow::Result<(&Address, i32)> {
        let leader = self.topic(topic)?.leaders.get(usize::try_from(partition)?);
        let found = leader.and_then(|(id, epoch)| Some((self.brokers.get(id)?, *epoch)));
        found.with_context(|| format!("{topic}-{partition} has no leader at the source"))
    }
}

impl<E: Effects> Source<E> {
    /// The metadata of these topics, or of all.
    pub(crate) async fn layout(
        &self,
        names: Option<&[&str]>,
        with_permissions: bool,
    ) -> anyhow::Result<Layout> {
        let named = names
            .into_iter()
            .flatten()
            .map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let named: Vec<_> = named.collect();
        let request = |version| MetadataRequest {
            topics: names.map(|_| named[..].into()),
            allow_auto_topic_creation: false,
            include_topic_authorized_operations: with_permissions && version >= 8,
            ..Default::default()
        };
        let response = self.call(None, 4..=12, request).await?;
        ensure!(
            (1..=BROKERS_MAX).contains(&response.brokers.len()),
            "the source lists {} brokers",
            response.brokers.len()
        );
        let layout = self.effects.compute(|| Layout::of(response)).await?;
        self.advertised.replace(layout.brokers.values().cloned().collect());
        Ok(layout)
    }

    /// The effective values of the settings that mirrors copy.
    pub(crate) async fn settings(
        &self,
        topics: &[&str],
    ) -> anyhow::Result<BTreeMap<String, Result<Settings, Refusal>>> {
        let configuration_keys = Some(COPIED_SETTINGS[..].into());
        let resources: Vec<_> = topics
            .iter()
            .map(|resource_name| DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name,
                configuration_keys,
            })
            .collect();
        let response = self
            .call(None, 1..=4, |_| DescribeConfigsRequest {
                resources: resources[..].into(),
                ..Default::default()
            })
            .await?;
        let results = response.results.into_iter().map(|result| {
            let copied = result.configs.into_iter().filter(|it| COPIED_SETTINGS.contains(&it.name.as_str()));
            (
                result.resource_name,
                Refusal::check(result.error_code)
                    .map(|()| copied.filter_map(|it| Some((it.name, it.value?))).collect()),
            )
        });
        Ok(results.collect())
    }

    /// One bound of every partition of some topics.
    pub(crate) async fn bounds(
        &self,
        layout: &Layout,
        topics: &[&str],
        bound: Bound,
    ) -> anyhow::Result<Offsets> {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for topic in topics {
            for partition in (0..).take(layout.topic(topic)?.leaders.len()) {
                let (leader, epoch) = layout.leader(topic, partition)?;
                by_leader.entry(leader).or_default().push((*topic, partition, epoch));
            }
        }
        let found = try_join_all(
            by_leader.iter().map(|(leader, partitions)| self.bounds_at(leader, partitions, bound)),
        )
        .await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// The same for partitions of one broker, each with its leader epoch. Those of a topic must be adjacent.
    pub(crate) async fn bounds_at(
        &self,
        leader: &Address,
        partitions: &[(&str, i32, i32)],
        bound: Bound,
    ) -> anyhow::Result<Offsets> {
        let (replica_id, timestamp) = match bound {
            Bound::Start => (-1, client::brokers::EARLIEST),
            Bound::HighWatermark => (-1, client::brokers::LATEST),
            // Kafka's replica id for debugging.
            Bound::End => (-2, client::brokers::LATEST),
        };
        let convert = |&(_, partition_index, current_leader_epoch): &(&str, _, _)| ListOffsetsPartition {
            partition_index,
            current_leader_epoch,
            timestamp,
        };
        let lists: Vec<(&str, Vec<_>)> = partitions
            .chunk_by(|a, b| a.0 == b.0)
            .map(|it| (it[0].0, it.iter().map(convert).collect()))
            .collect();
        let topics: Vec<_> =
            lists.iter().map(|(name, list)| ListOffsetsTopic { name, partitions: list[..].into() }).collect();
        let response = self
            .call(Some(leader), 1..=7, |_| ListOffsetsRequest {
                replica_id,
                topics: topics[..].into(),
                ..Default::default()
            })
            .await?;
        let found: BTreeMap<_, _> = response
            .topics
            .iter()
            .flat_map(|topic| {
                topic.partitions.iter().map(|it| ((topic.name.as_str(), it.partition_index), it))
            })
            .collect();
        let offsets = partitions.iter().map(|&(topic, partition, _)| {
            let found =
                found.get(&(topic, partition)).context("the source's ListOffsets response is incomplete")?;
            Refusal::check(found.error_code).with_context(|| format!("{topic}-{partition}"))?;
            Ok(((topic.to_owned(), partition), Offset(found.offset.max(0))))
        });
        offsets.collect()
    }
}
