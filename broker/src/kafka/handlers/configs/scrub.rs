//! A broker's scrubber as a resource of the config APIs, named by the broker's id. DescribeConfigs returns its progress, and
//! IncrementalAlterConfigs starts a pass by setting `start` to `now`.

use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::Operation;
use serde_json::json;

use super::config_resources::authorize;
use crate::config::{AlterOp, Alteration};
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::partitions::scrub;
use crate::shard::services::ShardServices;

/// Kafka's resource types are powers of two.
pub(crate) const TYPE_SCRUB: i8 = 113;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    resource: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    authorize(&Access::of(shard, context), TYPE_SCRUB, resource)?;
    check_name(shard, resource)?;
    let status = scrub::status(shard).await;
    let values = [
        ("running", json!(status.is_running)),
        ("finished", json!(status.is_finished)),
        ("verified_bytes", json!(status.stats.pass_done_bytes)),
        ("total_bytes", json!(status.stats.pass_bytes)),
        ("damaged", json!(status.damaged)),
        ("skipped", json!(status.skipped)),
        ("repairing", json!(status.repairing)),
        ("unrepairable", json!(status.without_copy)),
    ];
    let entries = values.map(|(name, value)| DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: Some(value.to_string()),
        ..DescribeConfigsResourceResult::default()
    });
    Ok(entries.into())
}

/// Needs the same permission as a reassignment.
pub(super) async fn start<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    resource: &str,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<(), ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
    check_name(shard, resource)?;
    if !matches!(changes, [Alteration { name, op: AlterOp::Set, value: Some(value) }] if name == "start" && value == "now")
    {
        return Err(ControllerError::new(ErrorCode::InvalidRequest, "Set `start` to `now`."));
    }
    if !validate_only {
        scrub::request(shard).await;
        access.audit("scrub_started", || json!({"broker": shard.identity.node_id.0}));
    }
    Ok(())
}

fn check_name<E: Effects>(shard: &ShardServices<E>, resource: &str) -> Result<(), ControllerError> {
    let node = shard.identity.node_id;
    if resource.parse() == Ok(node.0) {
        return Ok(());
    }
    let message =
        format!("Each broker scrubs only its own disks. Name the resource {node}, the id of this broker.");
    Err(ControllerError::new(ErrorCode::InvalidRequest, message))
}
