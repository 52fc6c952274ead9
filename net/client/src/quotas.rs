//! Client quotas.

use std::collections::BTreeMap;

use net::protocol::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use net::protocol::describe_client_quotas::DescribeClientQuotasRequest;

use crate::brokers::only;
use crate::{Client, Result, check};

/// The types of entities.
pub const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];

/// The clients that a quota applies to: a name for each of its types, or `None` for that type's default.
pub type Entity = BTreeMap<String, Option<String>>;

/// All quotas, by entity and key.
///
/// # Errors
/// The request fails.
pub fn list(client: &mut Client) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>> {
    let response = client.call(1, &DescribeClientQuotasRequest::default())?;
    check(response.error_code, response.error_message.as_deref())?;
    let entries = response.entries.into_iter().flatten().map(|entry| {
        let entity = entry.entity.into_iter().map(|it| (it.entity_type, it.entity_name));
        (entity.collect(), entry.values.into_iter().map(|it| (it.key, it.value)).collect())
    });
    Ok(entries.collect())
}

/// Set quotas of an entity, and remove those whose value is `None`.
///
/// # Errors
/// The request fails.
pub fn alter(client: &mut Client, entity: &Entity, changes: &BTreeMap<String, Option<f64>>) -> Result<()> {
    let entity = Vec::from_iter(
        entity.iter().map(|(entity_type, name)| EntityData { entity_type, entity_name: name.as_deref() }),
    );
    let ops = Vec::from_iter(changes.iter().map(|(key, value)| OpData {
        key,
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
    }));
    let entries = [EntryData { entity: entity[..].into(), ops: ops[..].into() }];
    let request = AlterClientQuotasRequest { entries: entries[..].into(), validate_only: false };
    let result = only(client.change(1, &request)?.entries)?;
    check(result.error_code, result.error_message.as_deref())
}
