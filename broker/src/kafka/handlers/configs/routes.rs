//! Routes with their owners, as a resource of DescribeConfigs. The resource's name is a filter, and the response is one document.

use std::rc::Rc;
use std::sync::Arc;

use ::topology::RoutingTable;
use client::routes::Filter;
use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::{Action, Operation, ResourceType};

use super::health::pieces;
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::queues::routes::{self, Judge};
use crate::queues::topology;
use crate::shard::services::ShardServices;

pub(super) const TYPE_ROUTES: i8 = client::routes::RESOURCE_TYPE;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    Access::of(shard, context).require(Operation::Describe, THE_CLUSTER).map_err(denied)?;
    let filter: Filter = serde_json::from_str(name).map_err(|error| {
        ControllerError::new(ErrorCode::InvalidRequest, format!("The filter is invalid: {error}."))
    })?;
    let (security, image) = (Arc::clone(&shard.current.guard.security), shard.image());
    let table = RoutingTable::clone(&topology::view(shard).newest());
    let (principal, address) = context.session.as_client(|it| (it.principal.clone(), it.address.ip()));
    let listing = shard.effects.compute(move || {
        let is_visible = |name: &str| {
            let (operation, resource_type) = (Operation::Describe, ResourceType::Topic);
            let action = Action { principal: &principal, address, operation, resource_type, name };
            security.authorizer.as_ref().is_none_or(|it| it.decide(&image.access().acls, action).is_allowed())
        };
        let listed = routes::list(Judge { security: &security, image: &image }, &table, &filter, &is_visible);
        pieces(&serde_json::to_string(&listed).expect("routes are plain data"))
    });
    listing
        .await
        .map_err(|_| ControllerError::new(ErrorCode::BrokerNotAvailable, "No worker thread is available."))
}
