//! UpdateFeatures: has the cluster go by other levels of features (KIP-584).

use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::update_features::{UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse};
use runtime::Effects;

use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::{FeatureUpdate, UpdateFeatures};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;
/// Up to this version the response names each feature.
const VERSION_RESULTS: i16 = 1;
/// Kafka's types of updates that may go down: safe and unsafe.
const DOWNGRADES: [i8; 2] = [2, 3];

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: UpdateFeaturesRequest<'_>,
) -> UpdateFeaturesResponse {
    let updates = request.feature_updates.iter().map(|update| FeatureUpdate {
        name: update.feature.to_owned(),
        level: update.max_version_level,
        allows_downgrade: update.allow_downgrade || DOWNGRADES.contains(&update.upgrade_type),
    });
    let (command, validate_only) = (UpdateFeatures(updates.collect()), request.validate_only);
    let changed =
        shard.call_controller_within(request.timeout_ms, move |shard, controller, deadline| async move {
            controller.change(&shard, command, validate_only, Some(deadline)).await
        });
    let error = changed.await.unwrap_or_else(|| Err(ControllerError::timed_out())).err();
    let named =
        request.feature_updates.iter().filter(|_| error.is_none() && context.api_version <= VERSION_RESULTS);
    let results = named.map(|update| UpdatableFeatureResult {
        feature: update.feature.to_owned(),
        error_code: 0,
        error_message: None,
    });
    UpdateFeaturesResponse {
        throttle_time_ms: 0,
        results: results.collect(),
        error_code: error.as_ref().map_or(0, |error| error.code.code()),
        error_message: error.and_then(ControllerError::into_message),
    }
}
