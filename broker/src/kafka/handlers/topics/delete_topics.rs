//! DeleteTopics: removes topics and their logs, by name or id.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use model::TopicId;
use net::protocol::ErrorCode;
use net::protocol::delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use runtime::Effects;
use security::acl::{Operation, ResourceType};
use serde_json::json;

use crate::kafka::access::{Access, THE_CLUSTER};
use crate::kafka::named_twice::times_named;
use crate::kafka::request::RequestContext;
use crate::kafka::throttle::mutate;
use crate::metadata::decide::DeleteTopics;
use crate::metadata::{ControllerError, TopicImage};
use crate::queues::{dependencies, topology};
use crate::shard::controller_requests::authoritative_image;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 1..=6;

/// From this version on topics may be named by id.
const VERSION_TOPIC_IDS: i16 = 6;

/// From this version on a topic beyond the client's quota is not deleted (KIP-599).
const VERSION_STRICT_QUOTA: i16 = 5;

/// A request logs at most this many of the objects that depend on its topics.
const LOGGED_DEPENDENTS_MAX: usize = 100;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DeleteTopicsRequest<'_>,
) -> DeleteTopicsResponse {
    let image = authoritative_image(shard).await;
    let access = Access::of(shard, context);
    let enabled = shard.config().delete_topic_enable();
    let asked: Vec<(Option<&str>, TopicId)> = if context.api_version >= VERSION_TOPIC_IDS {
        request.topics.iter().map(|topic| (topic.name, topic.topic_id)).collect()
    } else {
        request.topic_names.iter().map(|name| (Some(name), TopicId::ZERO)).collect()
    };
    let asked = times_named(asked);
    let mut responses: Vec<DeletableTopicResult> = asked
        .into_iter()
        .map(|((name, id), times)| {
            let refused = |code: ErrorCode, message: &str| DeletableTopicResult {
                name: name.map(str::to_owned),
                topic_id: id,
                error_code: code.code(),
                error_message: Some(message.to_owned()),
            };
            let image = match &image {
                Ok(image) => image,
                Err(error) => return refused(error.code, &error.message),
            };
            let topic = match (name, id.is_zero()) {
                (Some(name), true) => image.topic(name),
                (None, false) => image.topic_by_id(id),
                _ => return refused(ErrorCode::InvalidRequest, "Give either the name of a topic or its id."),
            };
            match topic {
                _ if times > 1 && name.is_some() => {
                    refused(ErrorCode::InvalidRequest, "Duplicate topic name.")
                }
                _ if times > 1 => refused(ErrorCode::InvalidRequest, "Duplicate topic id."),
                _ if !enabled => refused(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled."),
                _ if !may_delete(&access, name, topic.map(|topic| &*topic.name)) => {
                    let known = topic
                        .map(|topic| &*topic.name)
                        .filter(|name| access.may(Operation::Describe, (ResourceType::Topic, name)));
                    DeletableTopicResult {
                        name: name.or(known).map(str::to_owned),
                        ..refused(ErrorCode::TopicAuthorizationFailed, "Topic authorization failed.")
                    }
                }
                None if id.is_zero() => refused(
                    ErrorCode::UnknownTopicOrPartition,
                    "This server does not host this topic-partition.",
                ),
                None => refused(ErrorCode::UnknownTopicId, "This server does not host this topic ID."),
                Some(topic) => {
                    let error = admit(shard, context, topic).err();
                    DeletableTopicResult {
                        name: Some(topic.name.to_string()),
                        topic_id: topic.id,
                        error_code: error.as_ref().map_or(0, |error| error.code.code()),
                        error_message: error.map(|error| error.message),
                    }
                }
            }
        })
        .collect();
    refuse_named_both_ways(&mut responses);
    delete(
        shard,
        &access,
        request.timeout_ms,
        responses.iter_mut().filter(|result| result.error_code == 0).collect(),
    )
    .await;
    DeleteTopicsResponse { throttle_time_ms: 0, responses }
}

/// Check that a topic can be deleted, and charge the client's quota.
fn admit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    topic: &TopicImage,
) -> Result<(), ControllerError> {
    if topic.is_for_queues() {
        let message = "This internal topic holds the queues and cannot be deleted.";
        return Err(ControllerError::new(ErrorCode::InvalidRequest, message));
    }
    mutate(shard, context, VERSION_STRICT_QUOTA, topic.partitions.len())
}

/// Delete the topics that have passed all checks, and set their results.
async fn delete<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    access: &Access<'_, E>,
    timeout_ms: i32,
    results: Vec<&mut DeletableTopicResult>,
) {
    let ids: Vec<TopicId> = results.iter().map(|result| result.topic_id).collect();
    if ids.is_empty() {
        return;
    }
    let names = BTreeSet::from_iter(results.iter().filter_map(|result| result.name.as_deref()));
    let dependents = dependencies::dependents(
        &shard.image(),
        &topology::view(shard).newest(),
        &|topic| names.contains(topic),
        LOGGED_DEPENDENTS_MAX,
    );
    let outcome = shard
        .call_controller_within(timeout_ms, move |shard, controller, deadline| async move {
            controller.change(&shard, DeleteTopics { ids }, false, Some(deadline)).await
        })
        .await;
    let outcome = outcome.unwrap_or_else(|| Err(ControllerError::timed_out()));
    // A deletion that has timed out continues.
    if outcome.as_ref().err().is_none_or(|error| error.code == ErrorCode::RequestTimedOut) {
        for it in dependents {
            tracing::warn!(
                topic = it.topic,
                dependent = it.object,
                effect = it.effect,
                "deleting a topic that is in use"
            );
        }
    }
    for result in results {
        if let Err(error) = &outcome {
            (result.error_code, result.error_message) = (error.code.code(), error.clone().into_message());
        }
        access.audit_attempt("topic_deleted", result.error_code, || json!({"topic": result.name}));
    }
}

/// Whether the client may delete the `existing` topic, or learn that there is none. `named` is set unless it gave an id.
fn may_delete<E: Effects>(access: &Access<'_, E>, named: Option<&str>, existing: Option<&str>) -> bool {
    let may_see = |name| access.require(Operation::Describe, (ResourceType::Topic, name)).is_ok();
    access.has(THE_CLUSTER)
        || (existing.is_none_or(|name| access.topic(name).is_ok()) && named.is_none_or(may_see))
}

/// A topic whose name stands in the request as well as its id is not deleted.
fn refuse_named_both_ways(responses: &mut [DeletableTopicResult]) {
    let good = |result: &&mut DeletableTopicResult| result.error_code == 0;
    let times = times_named(responses.iter_mut().filter(good).map(|result| result.topic_id));
    for result in responses.iter_mut().filter(good).filter(|result| times[&result.topic_id] > 1) {
        result.error_code = ErrorCode::InvalidRequest.code();
        result.error_message =
            Some("The provided topic name maps to an ID that was already supplied.".to_owned());
    }
}
