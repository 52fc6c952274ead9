//! ApiVersions: what this broker offers.

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use net::protocol::{ApiKey, ErrorCode};
use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::metadata::{VERSION_HOLD, all_features};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// From this version on the client says what it runs (KIP-511).
const VERSION_SOFTWARE: i16 = 3;
/// Before this version clients fail on a feature whose lowest level is 0 (KAFKA-17011).
const VERSION_LEVEL_ZERO: i16 = 4;

/// From this version on the client may say which cluster and node it means to talk to (KIP-1242).
const VERSION_IDENTITY: i16 = 5;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: ApiVersionsRequest<'_>,
) -> ApiVersionsResponse {
    let refused = |code: ErrorCode| ApiVersionsResponse { error_code: code.code(), ..Default::default() };
    if context.api_version >= VERSION_SOFTWARE {
        let [name, version] = [request.client_software_name, request.client_software_version];
        if !(is_software_name(name) && is_software_name(version)) {
            return refused(ErrorCode::InvalidRequest);
        }
        context.session.note_software(name, version);
    }
    if context.api_version >= VERSION_IDENTITY {
        let other_cluster = request.cluster_id.is_some_and(|id| id != shard.identity.cluster_id);
        let other_node = request.node_id >= 0 && request.node_id != shard.identity.node_id.0;
        if other_cluster || other_node {
            return refused(ErrorCode::RebootstrapRequired);
        }
    }
    let lists_sasl = lists_sasl(shard, &context.session.listener);
    let api_keys = crate::kafka::handlers::offered()
        .into_iter()
        .filter(|(key, _)| lists_sasl || !matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate))
        .map(|(key, versions)| ApiVersion {
            api_key: key.code(),
            min_version: *versions.start(),
            max_version: *versions.end(),
        })
        .collect();
    let mut response = ApiVersionsResponse { api_keys, ..Default::default() };
    if context.api_version >= VERSION_SOFTWARE {
        let known = shard.call_controller(|_, controller| async move {
            (controller.image(), controller.committed_offset())
        });
        let (image, end) = known.await;
        response.finalized_features_epoch = end.0;
        for feature in all_features() {
            let (name, level) = (feature.name.to_owned(), image.level_of(feature));
            let (min_version, max_version) = feature.supported.clone().into_inner();
            if min_version > 0 || context.api_version >= VERSION_LEVEL_ZERO {
                response.supported_features.push(SupportedFeatureKey {
                    name: name.clone(),
                    min_version,
                    max_version,
                });
            }
            if level > 0 {
                response.finalized_features.push(FinalizedFeatureKey {
                    name,
                    max_version_level: level,
                    min_version_level: level,
                });
            }
        }
        if image.is_level_held(&shard.config()) {
            let name = VERSION_HOLD.to_owned();
            let held = FinalizedFeatureKey { name, max_version_level: 1, min_version_level: 1 };
            response.finalized_features.push(held);
        }
    }
    response
}

/// Brokers of 0.1.0 lack the SASL APIs. While there is one, or one may return, listeners without SASL omit them too.
///
/// librdkafka marks a ShareGroupHeartbeat as needing every feature of the coordinator that it was built for, including these APIs. If the
/// request is then sent to a broker that lists fewer, the share consumer fails fatally.
fn lists_sasl<E: Effects>(shard: &ShardServices<E>, listener: &str) -> bool {
    !shard.image().expects_first_release()
        || shard.current.guard.security.listeners.get(listener).is_some_and(|it| it.server.sasl.is_some())
}

/// Kafka's pattern for names and versions of client software: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`.
fn is_software_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    match name.as_bytes() {
        [] => false,
        [one] => one.is_ascii_alphanumeric(),
        [first, middle @ .., last] => {
            first.is_ascii_alphanumeric()
                && last.is_ascii_alphanumeric()
                && middle.iter().all(|byte| inner(*byte))
        }
    }
}
