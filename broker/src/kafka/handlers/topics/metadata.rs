//! Metadata: the brokers and where partitions live; creates missing topics if that is switched on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use model::PartitionId;
use net::protocol::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use net::protocol::{Array, ErrorCode, encode_response};
use runtime::Effects;
use runtime::sync::Permit;
use security::acl::{Operation, ResourceType};
use serde_json::json;

use super::metadata_answers::{AnswerSource, AnswerVariant};
use super::partition_state::PartitionState;
use crate::kafka::access::{Access, THE_CLUSTER};
use crate::kafka::cluster::{
    Entrance, OPERATIONS_NOT_ASKED, ReachableBroker, TOPIC_OPERATIONS, cluster_operations,
};
use crate::kafka::pace::Pace;
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::metadata::{
    MetadataImage, NewTopic, PartitionImage, TopicAssignment, TopicImage, is_internal, is_reserved,
    validate_topic_name,
};
use crate::partitions::errors::is_beyond_repair;
use crate::partitions::topic_creation;
use crate::shard::services::ShardServices;
use crate::transport::request_memory::FREE_BYTES;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=13;

/// From this version on an empty list of topics means none, and a null one all.
const VERSION_NULLABLE: i16 = 1;

/// Below this version the broker always may create topics.
const VERSION_AUTO_CREATE: i16 = 4;

/// From this version on topics may be named by id. The two before have the field, but cannot answer a null name.
const VERSION_TOPIC_IDS: i16 = 12;

/// One request creates so many topics. A client that wants more asks again, as it does until they are there.
const CREATED_MAX: usize = 1_000;

/// About what a partition takes, as built and as encoded.
const PARTITION_BYTES: usize = 200;

/// Answer one request. `granted` is for as many topics as it names; it is kept until the client has taken the answer.
///
/// # Errors
/// The answer cannot be expressed in the request's version.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: MetadataRequest<'_>,
    granted: Option<Permit>,
) -> Result<Reply<E>, CloseReason> {
    shard.replicas.await_lease().await;
    let access = &Access::of(shard, context);
    let asked = match request.topics {
        Some(topics) if context.api_version >= VERSION_NULLABLE || !topics.is_empty() => topics,
        _ if access.is_restricted() => return visible_topics(shard, context, &request, granted).await,
        _ => return all_topics(shard, context, &request).await,
    };
    if context.api_version < VERSION_TOPIC_IDS
        && asked.iter().any(|topic| topic.name.is_none() || !topic.topic_id.is_zero())
    {
        return Reply::encode(context, &refused(&asked, ErrorCode::InvalidRequest));
    }
    let may_create = context.api_version < VERSION_AUTO_CREATE || request.allow_auto_topic_creation;
    let missing: Vec<String> = {
        let image = shard.image();
        let names = asked.iter().filter(|topic| topic.topic_id.is_zero()).filter_map(|topic| topic.name);
        names
            .filter(|name| image.topic(name).is_none() && access.has_topic(name))
            .map(str::to_owned)
            .collect()
    };
    let mut refused_names = BTreeMap::new();
    let has_lease = shard.replicas.has_lease();
    if !missing.is_empty() && has_lease && may_create && shard.config().auto_create_topics() {
        refused_names = create_missing(shard, access, missing).await;
    }
    let image = shard.image();
    let variant = variant(shard, context, &request);
    let topics_of = Describer { shard, image: &image, access, variant: &variant, has_lease };
    let known = asked.iter().filter_map(|topic| {
        topic.name.map_or_else(|| image.topic_by_id(topic.topic_id), |name| image.topic(name))
    });
    let memory = for_partitions(shard, known, granted).await;
    let (mut named, mut topics, mut pace) = (BTreeSet::new(), Vec::new(), Pace::default());
    for topic in asked.iter().filter(|topic| named.insert((topic.topic_id, topic.name))) {
        let mut topic = topics_of.asked(topic, &refused_names);
        if !may_create {
            report_damage(shard, &mut topic);
        }
        pace.worked(1 + topic.partitions.len()).await;
        topics.push(topic);
    }
    let reply = Reply::encode(context, &topics_of.response(topics))?;
    Ok(reply.keeping(memory.into_iter().collect()))
}

/// Replace the error of partitions whose only replica is damaged by one that admin clients do not retry.
///
/// Those clients never allow the creation of topics. Producers do, and some of them avoid a partition only for the usual error.
fn report_damage<E: Effects>(shard: &ShardServices<E>, topic: &mut MetadataResponseTopic) {
    for partition in topic.partitions.iter_mut().filter(|it| it.error_code != 0) {
        if is_beyond_repair(shard, topic.topic_id, PartitionId(partition.partition_index)) {
            partition.error_code = ErrorCode::CorruptMessage.code();
        }
    }
}

/// Wait for memory for the partitions of the topics, which may have very many, in addition to what was `granted`.
async fn for_partitions<E: Effects>(
    shard: &ShardServices<E>,
    topics: impl Iterator<Item = &Arc<TopicImage>>,
    granted: Option<Permit>,
) -> Option<Permit> {
    let bytes = topics.map(|topic| topic.partitions.len() * PARTITION_BYTES).sum();
    if bytes > FREE_BYTES { Some(shard.request_memory.building_more(granted, bytes).await) } else { granted }
}

/// Answer with all topics, as they were described before if nothing has changed.
async fn all_topics<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &MetadataRequest<'_>,
) -> Result<Reply<E>, CloseReason> {
    let source = || AnswerSource {
        image: shard.image(),
        // The lowest bit tells apart the answers with and without a lease.
        offline_changes: shard.replicas.offline().changes() << 1 | u64::from(shard.replicas.has_lease()),
        is_read_only: shard.logs.dirs().are_failed(),
    };
    let variant = variant(shard, context, request);
    let make = async |image: &MetadataImage| {
        let (mut topics, mut pace) = (Vec::new(), Pace::default());
        let access = &Access::of(shard, context);
        let topics_of =
            Describer { shard, image, access, variant: &variant, has_lease: shard.replicas.has_lease() };
        for topic in image.topics() {
            pace.worked(1 + topic.partitions.len()).await;
            topics.push(topics_of.describe(topic));
        }
        let response = topics_of.response(topics);
        Ok::<_, CloseReason>(encode_response(context.api_version, context.correlation_id, &response)?)
    };
    let answer = shard.metadata_answers.answer(&variant, source, make).await?;
    Ok(Reply::repeated(context, &answer))
}

fn variant<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    request: &MetadataRequest<'_>,
) -> AnswerVariant {
    AnswerVariant {
        version: context.api_version,
        entrance: Entrance::of(shard, context),
        topic_operations: request.include_topic_authorized_operations,
        cluster_operations: request.include_cluster_authorized_operations && context.api_version <= 10,
    }
}

/// Describes what an image has to clients of one kind.
struct Describer<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    image: &'a MetadataImage,
    access: &'a Access<'a, E>,
    variant: &'a AnswerVariant,
    /// Without a lease the image may be out of date, and clients are sent to other brokers.
    has_lease: bool,
}

impl<E: Effects> Describer<'_, E> {
    /// The answer with these topics.
    fn response(&self, topics: Vec<MetadataResponseTopic>) -> MetadataResponse {
        let Self { shard, image, access, variant, has_lease } = self;
        let brokers = variant.entrance.listed(shard, image);
        let are_all_fenced = brokers.iter().all(|broker| broker.is_fenced);
        let told = |broker: ReachableBroker| MetadataResponseBroker {
            node_id: broker.id.0,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
        };
        let mut response = MetadataResponse {
            brokers: brokers.into_iter().map(told).collect(),
            cluster_id: Some(shard.identity.cluster_id.clone()),
            controller_id: shard.identity.node_id.0,
            topics,
            cluster_authorized_operations: if variant.cluster_operations {
                cluster_operations(access)
            } else {
                OPERATIONS_NOT_ASKED
            },
            ..MetadataResponse::default()
        };
        if !has_lease && !are_all_fenced {
            leave_out(&mut response, shard.identity.node_id.0);
        }
        response
    }

    fn asked(
        &self,
        asked: MetadataRequestTopic<'_>,
        refused: &BTreeMap<String, ErrorCode>,
    ) -> MetadataResponseTopic {
        match (asked.topic_id.is_zero(), asked.name) {
            (false, _) => match self.image.topic_by_id(asked.topic_id) {
                Some(topic) => match self.access.topic(&topic.name) {
                    Ok(()) => self.describe(topic),
                    Err(code) => MetadataResponseTopic { topic_id: asked.topic_id, ..unknown(None, code) },
                },
                None => MetadataResponseTopic {
                    topic_id: asked.topic_id,
                    ..unknown(None, ErrorCode::UnknownTopicId)
                },
            },
            (true, Some(name)) => self.by_name(name, refused),
            (true, None) => unknown(None, ErrorCode::InvalidRequest),
        }
    }

    fn by_name(&self, name: &str, refused: &BTreeMap<String, ErrorCode>) -> MetadataResponseTopic {
        if let Err(code) = self.access.topic(name) {
            return MetadataResponseTopic { is_internal: false, ..unknown(Some(name.to_owned()), code) };
        }
        if let Some(topic) = self.image.topic(name) {
            return self.describe(topic);
        }
        let code = match refused.get(name) {
            Some(code) => *code,
            None if validate_topic_name(name).is_err() => ErrorCode::InvalidTopicException,
            // It may have been created since.
            None if !self.has_lease => ErrorCode::LeaderNotAvailable,
            None => ErrorCode::UnknownTopicOrPartition,
        };
        MetadataResponseTopic {
            topic_authorized_operations: self.operations(name),
            ..unknown(Some(name.to_owned()), code)
        }
    }

    fn operations(&self, topic: &str) -> i32 {
        if self.variant.topic_operations {
            self.access.operations((ResourceType::Topic, topic), TOPIC_OPERATIONS)
        } else {
            OPERATIONS_NOT_ASKED
        }
    }

    fn describe(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let describe = |(id, partition): (PartitionId, &PartitionImage)| {
            let entrance = &self.variant.entrance;
            let state = PartitionState::of(self.shard, self.image, entrance, topic.id, id, partition);
            let state = state.with_lease(self.has_lease, self.shard.identity.node_id, partition);
            MetadataResponsePartition {
                error_code: state.error_code().code(),
                partition_index: id.0,
                leader_id: state.leader_id,
                leader_epoch: partition.leader_epoch.0,
                replica_nodes: partition.replicas.iter().map(|node| node.0).collect(),
                isr_nodes: state.in_sync,
                offline_replicas: state.offline,
            }
        };

        MetadataResponseTopic {
            name: Some(topic.name.to_string()),
            topic_id: topic.id,
            is_internal: topic.internal,
            partitions: topic.partition_ids().zip(&topic.partitions).map(describe).collect(),
            topic_authorized_operations: self.operations(&topic.name),
            ..MetadataResponseTopic::default()
        }
    }
}

/// Leave a broker without a lease out of its own response, as the rest of the cluster does once it is fenced: clients keep asking
/// a broker that lists itself. It stays if there is no other, or if the client uses a single-replica partition here and has no
/// leader to find elsewhere.
fn leave_out(response: &mut MetadataResponse, here: i32) {
    let Some(other) = response.brokers.iter().map(|broker| broker.node_id).find(|id| *id != here) else {
        return;
    };
    let partitions = || response.topics.iter().flat_map(|topic| &topic.partitions);
    let lacks_leader = partitions().any(|it| it.leader_id < 0 && it.replica_nodes.len() > 1);
    if !lacks_leader && partitions().any(|it| it.leader_id == here) {
        return;
    }
    response.brokers.retain(|broker| broker.node_id != here);
    response.controller_id = other;
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|it| it.leader_id == here) {
        partition.leader_id = PartitionImage::NO_LEADER.0;
        partition.error_code = ErrorCode::LeaderNotAvailable.code();
    }
}

/// A response with this error for each topic, and nothing about the cluster.
pub(in crate::kafka) fn refused(
    topics: &Array<'_, MetadataRequestTopic<'_>>,
    code: ErrorCode,
) -> MetadataResponse {
    let refused = |topic: MetadataRequestTopic<'_>| MetadataResponseTopic {
        topic_id: topic.topic_id,
        ..unknown(Some(topic.name.unwrap_or_default().to_owned()), code)
    };
    MetadataResponse { topics: topics.iter().map(refused).collect(), ..MetadataResponse::default() }
}

/// Create the topics that clients asked for; yield the names that were refused, with the reason.
async fn create_missing<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    access: &Access<'_, E>,
    mut names: Vec<String>,
) -> BTreeMap<String, ErrorCode> {
    let mut refused = BTreeMap::new();
    if !access.may(Operation::Create, THE_CLUSTER) {
        names.retain(|name| {
            access
                .require(Operation::Create, (ResourceType::Topic, name))
                .map_err(|code| refused.insert(name.clone(), code))
                .is_ok()
        });
    }
    let may_be = |name: &String| validate_topic_name(name).is_ok() && !is_reserved(name);
    let valid: Vec<String> = names.into_iter().filter(may_be).take(CREATED_MAX).collect();
    if valid.is_empty() {
        return refused;
    }
    let topics = valid.iter().map(|name| NewTopic {
        name: name.clone(),
        assignment: TopicAssignment::Count { partitions: -1, replication_factor: -1 },
        configs: Vec::new(),
    });
    let outcomes = topic_creation::create(shard, topics.collect()).await;
    for (name, outcome) in valid.into_iter().zip(outcomes) {
        match outcome {
            Ok(()) => access.audit("topic_created", || json!({"topic": name})),
            // A name too much like another's stays unknown, as in Kafka.
            Err(error)
                if matches!(error.code, ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException) => {
            }
            Err(error) => drop(refused.insert(name, error.code)),
        }
    }
    refused
}

fn unknown(name: Option<String>, code: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: code.code(),
        is_internal: name.as_deref().is_some_and(is_internal),
        // A null name exists from version 12 on only.
        name,
        topic_authorized_operations: OPERATIONS_NOT_ASKED,
        ..MetadataResponseTopic::default()
    }
}

/// All topics that the client may describe. Unlike [`all_topics`], this response is not shared with other clients.
async fn visible_topics<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: &MetadataRequest<'_>,
    granted: Option<Permit>,
) -> Result<Reply<E>, CloseReason> {
    let (image, access, variant) =
        (shard.image(), &Access::of(shard, context), &variant(shard, context, request));
    let (mut visible, mut pace) = (Vec::new(), Pace::default());
    for topic in image.topics() {
        pace.worked(1).await;
        visible.extend(access.has_topic(&topic.name).then_some(topic));
    }
    let memory = for_partitions(shard, visible.iter().copied(), granted).await;
    let (topics_of, mut topics) = (
        Describer { shard, image: &image, access, variant, has_lease: shard.replicas.has_lease() },
        Vec::new(),
    );
    for topic in visible {
        pace.worked(topic.partitions.len()).await;
        topics.push(topics_of.describe(topic));
    }
    Ok(Reply::encode(context, &topics_of.response(topics))?.keeping(memory.into_iter().collect()))
}
