//! AlterClientQuotas: sets and removes quotas of clients (KIP-546).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ResponseEntityData, ResponseEntryData,
};
use runtime::Effects;
use serde_json::json;

use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::metadata::client_quotas::QuotaEntity;
use crate::metadata::decide::AlterClientQuotas;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: AlterClientQuotasRequest<'_>,
) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|entry| {
        let named = entry.entity.iter();
        let entity: QuotaEntity =
            named.map(|one| (one.entity_type.to_owned(), one.entity_name.map(str::to_owned))).collect();
        let values = entry.ops.iter().map(|op| (op.key.to_owned(), (!op.remove).then_some(op.value)));
        (entity, values.collect())
    });
    let alterations: Vec<_> = entries.collect();
    let entities: Vec<QuotaEntity> = alterations.iter().map(|(entity, _)| entity.clone()).collect();
    let (validate_only, asked) = (request.validate_only, BTreeMap::from_iter(alterations.clone()));
    let altered = shard
        .call_controller(move |shard, controller| async move {
            controller.check_active()?;
            controller.change(&shard, AlterClientQuotas { alterations }, validate_only, None).await
        })
        .await;
    let altered = altered
        .unwrap_or_else(|error| entities.into_iter().map(|entity| (entity, Err(error.clone()))).collect());
    let entries = altered.into_iter().map(|(entity, outcome)| {
        if outcome.is_ok() && !validate_only {
            Access::of(shard, context)
                .audit("quotas_changed", || json!({"entity": entity, "quotas": asked.get(&entity)}));
        }
        let error = outcome.err();
        let named = entity.into_iter();
        ResponseEntryData {
            error_code: error.as_ref().map_or(0, |error| error.code.code()),
            error_message: error.map(|error| error.message),
            entity: named
                .map(|(entity_type, entity_name)| ResponseEntityData { entity_type, entity_name })
                .collect(),
        }
    });
    AlterClientQuotasResponse { throttle_time_ms: 0, entries: entries.collect() }
}
