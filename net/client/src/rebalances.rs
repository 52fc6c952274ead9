//! When and why a group last rebalanced. Kafka's protocol has no field for this, so Millrace serves it as a config resource.

use net::protocol::ErrorCode;
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

use crate::brokers::{Brokers, Target, only};
use crate::{Result, check};

/// The resource type in DescribeConfigs. The resource's name is the group id.
const RESOURCE_TYPE: i8 = 110;

/// The start of a group's last rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rebalance {
    /// Milliseconds since 1970, by the coordinator's clock.
    pub time_ms: i64,
    /// A stable code for the reason, such as `session-timeout`.
    pub cause: String,
    /// The reason in words.
    pub reason: String,
    /// The id of the member that caused it.
    pub member: Option<String>,
    /// The explanation that the member's client sent (KIP-800).
    pub detail: Option<String>,
}

/// The last rebalance of a group of any type. `None` if there was none, or if the broker does not record them.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn last_rebalance(brokers: &mut Brokers<'_>, group: &str) -> Result<Option<Rebalance>> {
    let resources = [DescribeConfigsResource {
        resource_type: RESOURCE_TYPE,
        resource_name: group,
        configuration_keys: None,
    }];
    let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
    let entries = brokers.ask(Target::Coordinator(group), |client| {
        let result = only(client.call(4, &request)?.results)?;
        match check(result.error_code, result.error_message.as_deref()) {
            // The broker does not know the resource type.
            Err(error) if error.is(ErrorCode::InvalidRequest) => Ok(Vec::new()),
            checked => checked.map(|()| result.configs),
        }
    })?;
    let field = |name: &str| entries.iter().find(|it| it.name == name)?.value.clone();
    Ok(field("time.ms").and_then(|time| time.parse().ok()).map(|time_ms| Rebalance {
        time_ms,
        cause: field("cause").unwrap_or_default(),
        reason: field("reason").unwrap_or_default(),
        member: field("member"),
        detail: field("detail"),
    }))
}
