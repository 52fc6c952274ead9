//! Requests to the active controller on another broker. They travel in Kafka's encoding, whatever protocol has caused them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use net::protocol::create_acls::{AclCreation, CreateAclsRequest};
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use net::protocol::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use net::protocol::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use net::protocol::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use net::protocol::{
    ApiKey, Decode, Encode, ErrorCode, Request, RequestHeader, Response, Segment, decode_response_frame,
    encode_request,
};
use replication::lane::PartitionKey;
use replication::link::{Alteration, LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};
use security::acl::Acl;

use crate::controller::{Asked, Controller};
use crate::metadata::{ControllerError, MetadataImage, NewTopic, TopicAssignment};
use crate::shard::services::ShardServices;

/// The version of CreateTopics.
const VERSION: i16 = 7;

/// DescribeQuorum is how operators learn that there is no active controller, so it waits no longer than an election takes.
const DESCRIBE_QUORUM_TIMEOUT_MS: i32 = 4_000;

const PROBE_TIMEOUT_MS: i32 = 1_000;

/// Shorter than one attempt's wait for an active controller, so an attempt that found none is not repeated.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Repeat an idempotent change if the controller steps down before committing it. Only Kafka's clients do that themselves.
pub(crate) async fn across_elections<'a, E: Effects>(
    shard: &ShardServices<E>,
    attempt: impl Fn() -> LocalBoxFuture<'a, Result<(), ControllerError>>,
) -> Result<(), ControllerError> {
    let clock = shard.effects.clock();
    let deadline = clock.now() + RETRY_PERIOD;
    loop {
        let outcome = attempt().await;
        let was_interrupted = outcome.as_ref().is_err_and(|error| error.code == ErrorCode::NotController);
        if !was_interrupted || clock.now() >= deadline || shard.stopping() {
            return outcome;
        }
        clock.sleep(RETRY_PAUSE).await;
    }
}

/// Have the active controller answer; complete when all shards know what it knew then.
pub(crate) async fn response_to<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: LeaderRequest,
    body: Bytes,
) -> Option<Bytes> {
    let describes_quorum =
        matches!(request, LeaderRequest::Client { api_key, .. } if api_key == ApiKey::DescribeQuorum.code());
    let ask = |controller: Rc<Controller<E>>| async move { controller.ask(request, body).await };
    let asked = match describes_quorum {
        true => {
            shard
                .call_controller_within(DESCRIBE_QUORUM_TIMEOUT_MS, |_, controller, _| ask(controller))
                .await?
        }
        false => shard.call_controller(|_, controller| ask(controller)).await,
    };
    let Asked::Answered(LeaderReply::Response { .. }, response) = asked else { return None };
    // Behind the image, which is on its way.
    shard.call_all(|_| async {}).await;
    Some(response)
}

/// Ask the controller to alter a replica of this broker. The caller sees the outcome in the metadata, and asks again if need be.
pub(crate) async fn ask_to_alter<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: PartitionKey,
    alteration: Alteration,
) {
    let Some(request) = alter_request(shard, vec![(key, alteration)]) else { return };
    let _asked_again = shard
        .call_controller(|shard, controller| async move { controller.have_done(&shard, request).await })
        .await;
}

/// `None` if this broker is not registered.
fn alter_request<E: Effects>(
    shard: &ShardServices<E>,
    alterations: Vec<(PartitionKey, Alteration)>,
) -> Option<LeaderRequest> {
    let (leader, epoch) = shard.image().broker(shard.identity.node_id).map(|own| (own.id, own.epoch))?;
    Some(LeaderRequest::Alter { leader, epoch, alterations })
}

/// Whether an active controller takes this broker's alterations at this moment.
pub(crate) async fn controller_answers<E: Effects>(shard: &Rc<ShardServices<E>>) -> bool {
    let Some(nothing) = alter_request(shard, Vec::new()) else { return false };
    let answers = shard.call_controller_within(PROBE_TIMEOUT_MS, move |shard, controller, _| async move {
        controller.leads_with_quorum().await
            || matches!(controller.have_done(&shard, nothing).await, Some(LeaderReply::Decided))
    });
    answers.await == Some(true)
}

/// The metadata by which a request for the active controller is answered here.
///
/// # Errors
/// This broker is not the active controller, and could not forward the request.
pub(crate) async fn authoritative_image<E: Effects>(
    shard: &Rc<ShardServices<E>>,
) -> Result<Arc<MetadataImage>, ControllerError> {
    shard
        .call_controller(
            |_, controller| async move { controller.check_active().map(|()| controller.image()) },
        )
        .await
}

/// Ask the active controller something that no client has asked for; `None` if this broker is it, or it cannot be reached.
async fn ask<'a, E: Effects, R>(
    shard: &Rc<ShardServices<E>>,
    version: i16,
    request: &R,
) -> Option<R::Response>
where
    R: Request<'a> + Encode,
    R::Response: Response + for<'b> Decode<'b>,
{
    let frame = encode_request(version, 0, None, request).ok()?;
    let frame: Vec<u8> = frame.iter().flat_map(bytes_of).copied().collect();
    let frame = Bytes::from(frame).slice(FRAME_SIZE_BYTES..);
    let (_, body) = RequestHeader::decode(&frame).ok()?;
    let body = frame.slice_ref(body);
    let forwarded = LeaderRequest::Client {
        api_key: R::API_KEY.code(),
        api_version: version,
        correlation_id: 0,
        client_id: None,
        is_of_broker: true,
    };
    let response = response_to(shard, forwarded, body).await?;
    let (_, response) = decode_response_frame(version, response.get(FRAME_SIZE_BYTES..)?).ok()?;
    Some(response)
}

pub(crate) const FRAME_SIZE_BYTES: usize = 4;

fn bytes_of(segment: &Segment) -> &[u8] {
    match segment {
        Segment::Bytes(bytes) => bytes,
        Segment::External { .. } => &[],
    }
}

/// `None` if this broker is the active controller, or nobody can be asked.
pub(crate) async fn create_elsewhere<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topics: &[NewTopic],
) -> Option<Vec<Result<(), ControllerError>>> {
    let mut configs: Vec<Vec<CreatableTopicConfig<'_>>> = Vec::with_capacity(topics.len());
    for topic in topics {
        let own = topic.configs.iter();
        configs
            .push(own.map(|(name, value)| CreatableTopicConfig { name, value: value.as_deref() }).collect());
    }
    let topics: Vec<CreatableTopic<'_>> = topics
        .iter()
        .zip(&configs)
        .map(|(topic, configs)| {
            let (num_partitions, replication_factor) = match topic.assignment {
                TopicAssignment::Count { partitions, replication_factor } => (partitions, replication_factor),
                TopicAssignment::Manual(_) => (-1, -1),
            };
            let configs = (&configs[..]).into();
            CreatableTopic {
                name: &topic.name,
                num_partitions,
                replication_factor,
                configs,
                ..Default::default()
            }
        })
        .collect();
    let request = CreateTopicsRequest { topics: (&topics[..]).into(), ..CreateTopicsRequest::default() };
    let response = ask(shard, VERSION, &request).await?;
    let outcome = |topic: &CreatableTopic<'_>| {
        let told = response.topics.iter().find(|told| told.name == topic.name);
        match told.map(|told| (ErrorCode::try_from(told.error_code), told)) {
            Some((Ok(ErrorCode::None), _)) => Ok(()),
            Some((Ok(code), told)) => {
                Err(ControllerError::new(code, told.error_message.clone().unwrap_or_default()))
            }
            _ => Err(ControllerError::new(ErrorCode::UnknownServerError, "")),
        }
    };
    Some(topics.iter().map(outcome).collect())
}

/// As [`create_elsewhere`], to delete a topic.
pub(crate) async fn delete_elsewhere<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic_id: model::TopicId,
    timeout_ms: i32,
) -> Option<Result<(), ControllerError>> {
    const VERSION_WITH_IDS: i16 = 6;
    let topics = [DeleteTopicState { name: None, topic_id }];
    let request =
        DeleteTopicsRequest { topics: (&topics[..]).into(), timeout_ms, ..DeleteTopicsRequest::default() };
    let result = ask(shard, VERSION_WITH_IDS, &request).await?.responses.pop()?;
    Some(outcome(result.error_code, result.error_message))
}

/// As [`create_elsewhere`], to set some settings of a topic.
pub(crate) async fn configure_elsewhere<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    settings: &[(&str, String)],
) -> Option<Result<(), ControllerError>> {
    const TOPIC: i8 = 2;
    const SET: i8 = 0;
    let configs: Vec<_> = settings
        .iter()
        .map(|(name, value)| AlterableConfig { name, config_operation: SET, value: Some(value) })
        .collect();
    let resources =
        [AlterConfigsResource { resource_type: TOPIC, resource_name: topic, configs: configs[..].into() }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    let result = ask(shard, 1, &request).await?.responses.pop()?;
    Some(outcome(result.error_code, result.error_message))
}

/// As [`create_elsewhere`], to add some ACLs and then remove others.
pub(crate) async fn change_acls_elsewhere<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    added: &[Acl],
    removed: &[Acl],
) -> Option<Result<(), ControllerError>> {
    const ACLS_VERSION: i16 = 3;
    let creations = Vec::from_iter(added.iter().map(|acl| AclCreation {
        resource_type: acl.resource_type as i8,
        resource_name: &acl.name,
        resource_pattern_type: acl.pattern_type as i8,
        principal: &acl.principal,
        host: &acl.host,
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }));
    let created = ask(shard, ACLS_VERSION, &CreateAclsRequest { creations: creations[..].into() }).await?;
    let created = created.results.into_iter().try_for_each(|it| outcome(it.error_code, it.error_message));
    if created.is_err() || removed.is_empty() {
        return Some(created);
    }
    let filters = Vec::from_iter(removed.iter().map(|acl| DeleteAclsFilter {
        resource_type_filter: acl.resource_type as i8,
        resource_name_filter: Some(&acl.name),
        pattern_type_filter: acl.pattern_type as i8,
        principal_filter: Some(&acl.principal),
        host_filter: Some(&acl.host),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }));
    let deleted = ask(shard, ACLS_VERSION, &DeleteAclsRequest { filters: filters[..].into() }).await?;
    Some(deleted.filter_results.into_iter().try_for_each(|it| outcome(it.error_code, it.error_message)))
}

/// As [`create_elsewhere`], to raise the level of a feature.
pub(crate) async fn upgrade_elsewhere<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    feature: &str,
    level: i16,
) -> Option<Result<(), ControllerError>> {
    let updates = [FeatureUpdateKey { feature, max_version_level: level, ..FeatureUpdateKey::default() }];
    let request = UpdateFeaturesRequest { feature_updates: updates[..].into(), ..Default::default() };
    let response = ask(shard, 2, &request).await?;
    Some(outcome(response.error_code, response.error_message))
}

fn outcome(code: i16, message: Option<String>) -> Result<(), ControllerError> {
    match ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(ControllerError::new(code, message.unwrap_or_default())),
    }
}
