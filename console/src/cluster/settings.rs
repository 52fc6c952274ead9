//! The settings of brokers.

use client::brokers::only;
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use serde::Deserialize;
use serde_json::json;

use crate::{Call, Reply, Result};

const RESOURCE_BROKER: i8 = 4;
const SOURCE_BROKER: i8 = 2;
const SOURCE_CLUSTER: i8 = 3;
const SOURCE_STARTUP: i8 = 4;

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let broker = call.parse("broker")?.unwrap_or_else(|| call.node());
    let name = broker.to_string();
    let resources = [DescribeConfigsResource {
        resource_type: RESOURCE_BROKER,
        resource_name: &name,
        configuration_keys: None,
    }];
    let request = DescribeConfigsRequest {
        resources: resources[..].into(),
        include_synonyms: false,
        include_documentation: true,
    };
    let mut result = only(call.client_of(broker)?.call(4, &request)?.results)?;
    client::check(result.error_code, result.error_message.as_deref())?;
    result.configs.sort_by_cached_key(|it| (it.config_source, it.name.clone()));
    let items = result.configs.iter().map(|it| {
        let source = match it.config_source {
            SOURCE_BROKER => "broker",
            SOURCE_CLUSTER => "cluster",
            SOURCE_STARTUP => "startup",
            _ => "default",
        };
        json!({
            "name": it.name,
            "value": it.value,
            "source": source,
            "read_only": it.read_only,
            "sensitive": it.is_sensitive,
            "description": it.documentation,
        })
    });
    Reply::json(&json!({"broker": broker, "items": Vec::from_iter(items)}))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewValue {
    value: String,
}

pub(super) fn set(call: &Call<'_>) -> Result<Reply> {
    alter(call, Some(&call.json::<NewValue>()?.value))
}

pub(super) fn reset(call: &Call<'_>) -> Result<Reply> {
    alter(call, None)
}

/// Without the parameter `broker`, the change is for all brokers.
fn alter(call: &Call<'_>, value: Option<&str>) -> Result<Reply> {
    let (name, broker) = (call.text("NAME")?, call.parse::<i32>("broker")?);
    let command = value.map_or_else(
        || call.command("config unset").arg(name),
        |value| call.command("config set").arg(format!("{name}={value}")),
    );
    call.change(command.option_if("--broker", broker), || {
        let resource = broker.map(|id| id.to_string()).unwrap_or_default();
        call.client_of(broker.unwrap_or_else(|| call.node()))?.alter_configs(
            RESOURCE_BROKER,
            &resource,
            &[(name, value)],
        )?;
        Ok(json!({}))
    })
}
