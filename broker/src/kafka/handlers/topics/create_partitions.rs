//! CreatePartitions: raises the number of partitions of topics.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopicResult,
};
use runtime::{Clock, Effects};
use serde_json::json;

use crate::kafka::access::{Access, denied};
use crate::kafka::named_twice::times_named;
use crate::kafka::request::RequestContext;
use crate::kafka::throttle::mutate;
use crate::metadata::ControllerError;
use crate::metadata::decide::CreatePartitions;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=3;

/// From this version on partitions beyond the client's quota are refused (KIP-599).
const VERSION_STRICT_QUOTA: i16 = 3;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: CreatePartitionsRequest<'_>,
) -> CreatePartitionsResponse {
    let (validate_only, access) = (request.validate_only, Access::of(shard, context));
    let started = shard.effects.clock().now();
    let remaining_ms = || {
        let spent_ms = shard.effects.clock().now().since(started).as_millis();
        request.timeout_ms.saturating_sub(i32::try_from(spent_ms).unwrap_or(i32::MAX))
    };
    let mut results = Vec::with_capacity(request.topics.len());
    let names = times_named(request.topics.iter().map(|topic| topic.name));
    for (name, _) in names.iter().filter(|(_, times)| **times > 1) {
        results.push(CreatePartitionsTopicResult {
            name: (*name).to_owned(),
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some("Duplicate topic name.".to_owned()),
        });
    }
    for topic in request.topics.iter().filter(|topic| names[topic.name] == 1) {
        let (name, count) = (topic.name.to_owned(), topic.count);
        let assignments: Option<Vec<Vec<i32>>> = topic
            .assignments
            .map(|assignments| assignments.iter().map(|one| one.broker_ids.iter().collect()).collect());
        let known = shard.image().topic(topic.name).map_or(usize::MAX, |topic| topic.partitions.len());
        let more = usize::try_from(count).unwrap_or(0).saturating_sub(known);
        let outcome = match access
            .topic(topic.name)
            .map_err(denied)
            .and_then(|()| mutate(shard, context, VERSION_STRICT_QUOTA, more))
        {
            Ok(()) => shard
                .call_controller_within(remaining_ms(), move |shard, controller, deadline| async move {
                    let command = CreatePartitions { name, count, assignments };
                    controller.change(&shard, command, validate_only, Some(deadline)).await
                })
                .await
                .unwrap_or_else(|| Err(ControllerError::timed_out())),
            Err(error) => Err(error),
        };
        if !validate_only {
            let code = outcome.as_ref().map_or_else(|error| error.code.code(), |()| 0);
            access.audit_attempt(
                "partitions_added",
                code,
                || json!({"topic": topic.name, "partitions": count}),
            );
        }
        let error = outcome.err();
        results.push(CreatePartitionsTopicResult {
            name: topic.name.to_owned(),
            error_code: error.as_ref().map_or(0, |error| error.code.code()),
            error_message: error.and_then(ControllerError::into_message),
        });
    }
    CreatePartitionsResponse { throttle_time_ms: 0, results }
}
