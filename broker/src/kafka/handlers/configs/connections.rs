//! This broker's client connections as a resource of the config APIs, named by a filter. DescribeConfigs lists them, and
//! IncrementalAlterConfigs closes them. Neither includes the connection that asks.

use std::rc::Rc;

use client::connections::{CLOSE, Filter, Listed};
use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::Operation;
use serde_json::json;

use super::health::pieces;
use crate::config::{AlterOp, Alteration};
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::listeners::clients;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

pub(crate) const TYPE_CONNECTIONS: i8 = client::connections::RESOURCE_TYPE;

/// AMQP takes no longer text.
const REASON_BYTES_MAX: usize = 200;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    Access::of(shard, context).require(Operation::Describe, THE_CLUSTER).map_err(denied)?;
    let listed = visit(shard, context, filter(name)?, None).await;
    Ok(pieces(&serde_json::to_string(&listed).expect("connections are plain data")))
}

/// Returns how many were closed.
pub(super) async fn close<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    name: &str,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<usize, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
    let (filter, invalid) = (filter(name)?, |text| ControllerError::new(ErrorCode::InvalidRequest, text));
    let reason = match changes {
        [Alteration { name, op: AlterOp::Set, value: Some(reason) }] if name == CLOSE => {
            reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
        }
        _ => return Err(invalid("Set `close` to the reason.")),
    };
    if filter == Filter::default() {
        return Err(invalid("The filter must name a protocol, a user, an address or a client id."));
    }
    let closed = visit(shard, context, filter.clone(), (!validate_only).then_some(reason)).await.total;
    if !validate_only {
        access.audit("connections_closed", || json!({"filter": filter, "count": closed}));
    }
    Ok(closed)
}

fn filter(name: &str) -> Result<Filter, ControllerError> {
    serde_json::from_str(name).map_err(|error| {
        ControllerError::new(ErrorCode::InvalidRequest, format!("The filter is invalid: {error}."))
    })
}

async fn visit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    filter: Filter,
    reason: Option<String>,
) -> Listed {
    let (own, mut all) = ((shard.index, context.session.connection_id), Listed::default());
    // One shard after another, so that the lists of all shards are never in memory together.
    for index in 0..shard.placement.shards() {
        let (filter, reason, places) =
            (filter.clone(), reason.clone(), Listed::CONNECTIONS_MAX - all.connections.len());
        let skipped = (own.0 == index).then_some(own.1);
        let visiting = move |shard| async move {
            clients::visit(&shard, &filter, skipped, reason.as_deref(), places).await
        };
        let listed = shard.call(index, visiting).await;
        all.total += listed.total;
        all.connections.extend(listed.connections);
    }
    all
}
