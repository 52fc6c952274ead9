//! The backup as a resource of the config APIs. DescribeConfigs asks this broker about it, and IncrementalAlterConfigs requests a point.

use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::Operation;
use serde_json::json;

use super::health::pieces;
use crate::backup::api::{Question, Request};
use crate::backup::operator;
use crate::config::Alteration;
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

pub(super) const TYPE_BACKUP: i8 = client::backup::RESOURCE_TYPE;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    question: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let question = serde_json::from_str(question).map_err(|_| malformed())?;
    // A verification reads the whole backup, which costs money.
    let needed =
        if matches!(question, Question::Verify { .. }) { Operation::Alter } else { Operation::Describe };
    Access::of(shard, context).require(needed, THE_CLUSTER).map_err(denied)?;
    Ok(pieces(
        &shard
            .call(0, move |shard| async move { Box::pin(operator::answer(&shard, question)).await })
            .await?,
    ))
}

/// Returns the progress as JSON. The request has been forwarded to the active controller.
pub(super) async fn request<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<String, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
    let text = changes.first().and_then(|it| it.value.as_deref()).filter(|_| !validate_only);
    let request: Request = text.and_then(|it| serde_json::from_str(it).ok()).ok_or_else(malformed)?;
    let progress = shard.call_controller(move |shard, controller| async move {
        operator::request(&shard, &controller, request).await
    });
    let progress = progress.await?;
    if let Request::Begin { afresh } = request {
        access.audit("backup_requested", || json!({"full": afresh}));
    }
    Ok(json!(progress).to_string())
}

fn malformed() -> ControllerError {
    ControllerError::new(ErrorCode::InvalidRequest, "This is not a request of `millrace backup`.")
}
