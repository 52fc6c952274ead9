//! IncrementalAlterConfigs: changes single settings of topics and brokers (KIP-339).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use runtime::Effects;

use super::backup::{self, TYPE_BACKUP};
use super::balancer::{TYPE_BALANCER, apply};
use super::config_changes::alter;
use super::connections::{self, TYPE_CONNECTIONS};
use super::links::{self, TYPE_LINKS};
use super::scheduled::{TYPE_SCHEDULED, cancel};
use super::scrub::{self, TYPE_SCRUB};
use crate::config::{AlterOp, Alteration};
use crate::kafka::named_twice::times_named;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::ConfigChange;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: IncrementalAlterConfigsRequest<'_>,
) -> IncrementalAlterConfigsResponse {
    let times = times_named(request.resources.iter().map(|asked| (asked.resource_type, asked.resource_name)));
    let mut responses = Vec::with_capacity(request.resources.len());
    for asked in request.resources.iter() {
        let named = (asked.resource_type, asked.resource_name);
        let outcome = match alterations(&asked) {
            Ok(changes) if asked.resource_type == TYPE_SCHEDULED => {
                let cancelled = cancel(shard, context, asked.resource_name, &changes, request.validate_only);
                Box::pin(cancelled).await.map(|count| Some(count.to_string()))
            }
            Ok(changes) if asked.resource_type == TYPE_CONNECTIONS => {
                let closed =
                    connections::close(shard, context, asked.resource_name, &changes, request.validate_only);
                Box::pin(closed).await.map(|count| Some(count.to_string()))
            }
            Ok(changes) if asked.resource_type == TYPE_BALANCER => {
                Box::pin(apply(shard, context, &changes, request.validate_only)).await.map(|()| None)
            }
            Ok(changes) if asked.resource_type == TYPE_BACKUP => {
                Box::pin(backup::request(shard, context, &changes, request.validate_only)).await.map(Some)
            }
            Ok(changes) if asked.resource_type == TYPE_LINKS => {
                Box::pin(links::run(shard, context, asked.resource_name, &changes, request.validate_only))
                    .await
                    .map(Some)
            }
            Ok(changes) if asked.resource_type == TYPE_SCRUB => {
                let started =
                    scrub::start(shard, context, asked.resource_name, &changes, request.validate_only);
                Box::pin(started).await.map(|()| None)
            }
            Ok(changes) => alter(
                shard,
                context,
                named,
                times[&named],
                ConfigChange::Incremental(changes),
                request.validate_only,
            )
            .await
            .map(|()| None),
            Err(error) => Err(error),
        };
        responses.push(AlterConfigsResourceResponse {
            error_code: outcome.as_ref().err().map_or(0, |error| error.code.code()),
            error_message: outcome.unwrap_or_else(|error| Some(error.message)),
            resource_type: asked.resource_type,
            resource_name: asked.resource_name.to_owned(),
        });
    }
    IncrementalAlterConfigsResponse { throttle_time_ms: 0, responses }
}

fn alterations(asked: &AlterConfigsResource<'_>) -> Result<Vec<Alteration>, ControllerError> {
    let convert = |config: AlterableConfig<'_>| {
        let op = AlterOp::from_wire(config.config_operation).ok_or_else(|| {
            let message = format!("Unknown operation {} on config {}", config.config_operation, config.name);
            ControllerError::new(ErrorCode::InvalidRequest, message)
        })?;
        Ok(Alteration { name: config.name.to_owned(), op, value: config.value.map(str::to_owned) })
    };
    asked.configs.iter().map(convert).collect()
}
