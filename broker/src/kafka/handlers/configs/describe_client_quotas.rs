//! DescribeClientQuotas: the quotas of the clients that a filter names (KIP-546).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData,
    ValueData,
};
use runtime::Effects;

use crate::kafka::answer_room::charge_told;
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::client_quotas::{ENTITY_TYPES, IP, QuotaEntity};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=1;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeClientQuotasRequest<'_>,
) -> DescribeClientQuotasResponse {
    let filter = match Filter::read(&request) {
        Ok(filter) => filter,
        Err(error) => {
            return DescribeClientQuotasResponse {
                error_code: error.code.code(),
                error_message: Some(error.message),
                ..DescribeClientQuotasResponse::default()
            };
        }
    };
    let image = shard.image();
    let quotas = image.client_quotas();
    charge_told(shard, context, quotas.bytes()).await;
    let told = quotas.iter().filter(|(entity, _)| filter.fits(entity)).map(|(entity, values)| EntryData {
        entity: entity
            .iter()
            .map(|(kind, name)| EntityData { entity_type: kind.clone(), entity_name: name.clone() })
            .collect(),
        values: values.iter().map(|(key, value)| ValueData { key: key.clone(), value: value.0 }).collect(),
    });
    DescribeClientQuotasResponse { entries: Some(told.collect()), ..DescribeClientQuotasResponse::default() }
}

/// Which entities are asked for.
struct Filter<'a> {
    /// What each type of entity that has to be there is called; `None` if any name will do, and for the default `Some(None)`.
    names: BTreeMap<&'a str, Option<Option<&'a str>>>,
    /// No other type may be there.
    strict: bool,
}

impl<'a> Filter<'a> {
    fn read(request: &DescribeClientQuotasRequest<'a>) -> Result<Self, ControllerError> {
        let invalid = |message: String| Err(ControllerError::new(ErrorCode::InvalidRequest, message));
        let mut names = BTreeMap::new();
        for ComponentData { entity_type, match_type, r#match } in request.components.iter() {
            if entity_type.is_empty() {
                return invalid("Invalid empty entity type.".to_owned());
            }
            if !ENTITY_TYPES.contains(&entity_type) {
                let message = format!("Unsupported entity type {entity_type}");
                return Err(ControllerError::new(ErrorCode::UnsupportedVersion, message));
            }
            let name = match (match_type, r#match) {
                (MATCH_EXACT, Some(name)) => Some(Some(name)),
                (MATCH_DEFAULT, None) => Some(None),
                (MATCH_ANY, None) => None,
                (MATCH_EXACT..=MATCH_ANY, _) => {
                    return invalid(
                        format!("Match type {match_type} cannot be used with the match value {match:?}.", match = r#match),
                    );
                }
                _ => return invalid(format!("Unknown match type {match_type}")),
            };
            if names.insert(entity_type, name).is_some() {
                return invalid(format!(
                    "Entity type {entity_type} cannot appear more than once in the filter."
                ));
            }
        }
        if names.contains_key(IP) && names.len() > 1 {
            return invalid("An ip cannot be combined with a user or client-id.".to_owned());
        }
        Ok(Self { names, strict: request.strict })
    }

    fn fits(&self, entity: &QuotaEntity) -> bool {
        let is_named = |(kind, wanted): (&&str, &Option<Option<&str>>)| {
            entity.get(*kind).is_some_and(|name| wanted.is_none_or(|wanted| wanted == name.as_deref()))
        };
        (!self.strict || entity.len() == self.names.len()) && self.names.iter().all(is_named)
    }
}

/// The name is the one given.
const MATCH_EXACT: i8 = 0;
/// It is the default.
const MATCH_DEFAULT: i8 = 1;
/// It is any, or the default.
const MATCH_ANY: i8 = 2;
