//! ListConfigResources: what has settings of its own (KIP-1142).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use runtime::Effects;

use super::config_resources::{TYPE_BROKER, TYPE_BROKER_LOGGER, TYPE_CLIENT_METRICS, TYPE_GROUP, TYPE_TOPIC};
use crate::config::Scope;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Before this version only client metrics were listed.
const VERSION_TYPES: i16 = 1;

/// Answer one request.
#[expect(clippy::unused_async, reason = "handlers are called alike")]
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ListConfigResourcesRequest<'_>,
) -> ListConfigResourcesResponse {
    let all = [TYPE_TOPIC, TYPE_BROKER, TYPE_BROKER_LOGGER, TYPE_CLIENT_METRICS, TYPE_GROUP];
    if request.resource_types.iter().any(|asked| !all.contains(&asked)) {
        let error_code = ErrorCode::UnsupportedVersion.code();
        return ListConfigResourcesResponse { error_code, ..ListConfigResourcesResponse::default() };
    }
    let is_asked = |kind: i8| match request.resource_types.is_empty() {
        true => context.api_version >= VERSION_TYPES || kind == TYPE_CLIENT_METRICS,
        false => request.resource_types.iter().any(|asked| asked == kind),
    };
    let resource = |resource_type, resource_name| ConfigResource { resource_name, resource_type };
    let (image, mut config_resources) = (shard.image(), Vec::new());
    for kind in [TYPE_BROKER, TYPE_BROKER_LOGGER].into_iter().filter(|kind| is_asked(*kind)) {
        config_resources.extend(image.brokers().map(|broker| resource(kind, broker.id.to_string())));
    }
    for scope in Scope::NAMED.into_iter().filter(|scope| is_asked(*scope as i8)) {
        config_resources
            .extend(image.all_named_configs(scope).map(|(name, _)| resource(scope as i8, name.clone())));
    }
    if is_asked(TYPE_TOPIC) {
        config_resources.extend(image.topics().map(|topic| resource(TYPE_TOPIC, topic.name.to_string())));
    }
    ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() }
}
