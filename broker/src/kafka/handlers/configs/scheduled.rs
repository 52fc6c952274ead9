//! The records that a partition has yet to deliver, as a resource of the config APIs, in the way that Kafka exposes log levels.
//!
//! The resource is named `TOPIC:PARTITION`. DescribeConfigs takes the key `FROM:LIMIT`, and returns three counts and the waiting offsets.
//! IncrementalAlterConfigs deletes offsets, or `*`, and returns their number as the message of its success.

use std::rc::Rc;

use model::PartitionId;
use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use queue_types::{FeedCommand, FeedStatus, TopicOutcome};
use replication::lane::PartitionKey;
use runtime::Effects;
use security::acl::{Operation, ResourceType};
use serde_json::json;

use crate::config::{AlterOp, Alteration};
use crate::kafka::access::{Access, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::queues::feeds;
use crate::shard::services::ShardServices;

/// Kafka's resource types are powers of two.
pub(crate) const TYPE_SCHEDULED: i8 = 101;
/// The most offsets that one resource lists or cancels.
pub(crate) const OFFSETS_MAX: u16 = 1000;

fn invalid(message: impl Into<String>) -> ControllerError {
    ControllerError::new(ErrorCode::InvalidRequest, message)
}

fn authorized<E: Effects>(
    shard: &ShardServices<E>,
    context: &RequestContext,
    resource: &str,
    operation: Operation,
) -> Result<PartitionKey, ControllerError> {
    let named =
        resource.split_once(':').and_then(|(topic, index)| Some((topic, PartitionId(index.parse().ok()?))));
    let (name, partition) = named.ok_or_else(|| invalid("The resource must be named TOPIC:PARTITION."))?;
    Access::of(shard, context).require(operation, (ResourceType::Topic, name)).map_err(denied)?;
    let topic = shard.image().topic(name).filter(|it| it.has_partition(partition)).map(|it| it.id);
    let unknown =
        || ControllerError::new(ErrorCode::UnknownTopicOrPartition, "The partition does not exist.");
    Ok(PartitionKey { topic: topic.ok_or_else(unknown)?, partition })
}

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    resource: &str,
    page: Option<&str>,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let key = authorized(shard, context, resource, Operation::Read)?;
    let list = page.unwrap_or("0:0").split_once(':').and_then(|(from, limit)| {
        Some(FeedCommand::List {
            from: from.parse().ok()?,
            limit: u32::from(OFFSETS_MAX).min(limit.parse().ok()?),
        })
    });
    let (outcome, unread) =
        feeds::request(shard, key, list.ok_or_else(|| invalid("The key must be FROM:LIMIT."))?).await?;
    let status = if let TopicOutcome::Feed(status) = outcome { status } else { FeedStatus::default() };
    let offsets = Vec::from_iter(status.listed.into_iter().flatten());
    let values = [
        ("waiting", json!(status.waiting)),
        ("sending", json!(status.sending)),
        ("unread", json!(unread)),
        ("offsets", json!(offsets)),
    ];
    let entries = values.map(|(name, value)| DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: Some(value.to_string()),
        ..DescribeConfigsResourceResult::default()
    });
    Ok(entries.into())
}

/// Returns the number of cancelled records.
pub(super) async fn cancel<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    resource: &str,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<u64, ControllerError> {
    let key = authorized(shard, context, resource, Operation::Delete)?;
    let command = match changes {
        _ if changes.len() > OFFSETS_MAX.into() || changes.iter().any(|it| it.op != AlterOp::Delete) => None,
        [only] if only.name == "*" => Some(FeedCommand::CancelAll),
        _ => changes.iter().map(|it| it.name.parse().ok()).collect::<Option<_>>().map(FeedCommand::Cancel),
    };
    let command = command.ok_or_else(|| invalid(format!("Delete up to {OFFSETS_MAX} offsets, or *.")))?;
    if validate_only {
        return Ok(0);
    }
    let outcome = feeds::request(shard, key, command).await;
    let code = outcome.as_ref().map_or_else(|error| error.code.code(), |_| 0);
    Access::of(shard, context).audit_attempt(
        "scheduled_records_cancelled",
        code,
        || json!({"partition": resource, "offsets": Vec::from_iter(changes.iter().map(|it| &it.name))}),
    );
    Ok(if let (TopicOutcome::Count(count), _) = outcome? { count } else { 0 })
}
