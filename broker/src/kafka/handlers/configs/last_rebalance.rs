//! When and why a group last rebalanced, as a resource of DescribeConfigs. The resource's name is the group id.

use std::rc::Rc;

use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::{Operation, ResourceType};

use crate::coordination::groups::GroupCoordinator;
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::partitions::groups::{explain, group_error_code, inspect};
use crate::shard::services::ShardServices;

pub(super) const TYPE_LAST_REBALANCE: i8 = 110;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    group: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Describe, (ResourceType::Group, group)).map_err(denied)?;
    let found = inspect(shard, group, GroupCoordinator::last_rebalance).await;
    let found =
        found.map_err(|error| ControllerError::new(group_error_code(error), explain(error, group)))?;
    let Some(rebalance) = found else { return Ok(Vec::new()) };
    let (cause, reason) = rebalance.cause.code_and_reason();
    let values = [
        ("time.ms", Some(rebalance.time_ms.to_string())),
        ("cause", Some(cause.to_owned())),
        ("reason", Some(reason.to_owned())),
        ("member", rebalance.member),
        // Clients put topic names into their text.
        ("detail", rebalance.detail.filter(|_| access.may(Operation::Describe, THE_CLUSTER))),
    ];
    let entries = values.map(|(name, value)| DescribeConfigsResourceResult {
        name: name.to_owned(),
        value,
        read_only: true,
        ..DescribeConfigsResourceResult::default()
    });
    Ok(entries.into())
}
