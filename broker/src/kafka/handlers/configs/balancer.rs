//! The balancer as a resource of the config APIs. DescribeConfigs returns its status in parts, and IncrementalAlterConfigs
//! applies a plan by setting `apply` to the plan's id.

use std::rc::Rc;

use balancer::Entry;
use model::NodeId;
use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use replication::link::{decode, encode};
use runtime::Effects;
use security::acl::{Operation, ResourceType};
use serde_json::json;

use super::config_resources::authorize;
use crate::config::{AlterOp, Alteration};
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

pub(super) const TYPE_BALANCER: i8 = balancer::RESOURCE_TYPE;

const CONTROLLER_TIMEOUT_MS: i32 = 3_000;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let access = Access::of(shard, context);
    authorize(&access, TYPE_BALANCER, "")?;
    let response = shard.call_controller_within(CONTROLLER_TIMEOUT_MS, |shard, controller, _| async move {
        controller.ask_balancer(&shard, encode(&None::<NodeId>)).await
    });
    let silent = || ControllerError::new(ErrorCode::RequestTimedOut, "No active controller has responded.");
    let (mut entries, _) = decode::<Vec<Entry>>(response.await.ok_or_else(silent)??)
        .map_err(|error| ControllerError::new(ErrorCode::UnknownServerError, error.to_string()))?;
    entries.retain(|it| {
        it.topic.as_ref().is_none_or(|topic| access.may(Operation::Describe, (ResourceType::Topic, topic)))
    });
    let convert = |Entry { name, json, .. }| DescribeConfigsResourceResult {
        name,
        value: Some(json),
        ..Default::default()
    };
    Ok(entries.into_iter().map(convert).collect())
}

/// Needs the same permission as a reassignment. The request has been forwarded to the active controller.
pub(super) async fn apply<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<(), ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
    let plan = match changes {
        [Alteration { name, op: AlterOp::Set, value: Some(plan) }] if name == "apply" => plan,
        _ => return Err(ControllerError::new(ErrorCode::InvalidRequest, "Set `apply` to the id of a plan.")),
    };
    if validate_only {
        return Ok(());
    }
    let id = plan.clone();
    let outcome =
        shard.call_controller(|_, controller| async move { controller.apply_plan(&id).await }).await;
    let code = outcome.as_ref().map_or_else(|error| error.code.code(), |()| 0);
    access.audit_attempt("balancer_plan_applied", code, || json!({"plan": plan}));
    outcome
}
