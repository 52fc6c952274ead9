//! The settings of a topic.

use std::collections::BTreeMap;

use ::security::acl::{Operation, ResourceType};
use client::brokers::only;
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use serde::Deserialize;
use serde_json::json;

use crate::{Call, Command, Error, Reply, Result};

const RESOURCE_TOPIC: i8 = 2;
const SOURCE_TOPIC: i8 = 1;
const SOURCE_DEFAULT: i8 = 5;

/// The settings that the head of a topic's page shows, if the user may see them.
pub(super) fn main(call: &Call<'_>, topic: &str) -> Option<BTreeMap<String, String>> {
    const NAMES: [&str; 4] =
        ["cleanup.policy", "retention.ms", "millrace.deliver.to", "millrace.deliver.to.exchange"];
    // Otherwise an open page would add a denial to the audit log with every poll.
    if !call.may(Operation::DescribeConfigs, ResourceType::Topic, topic) {
        return None;
    }
    let all = call.client().ok()?.describe_configs(RESOURCE_TOPIC, topic).ok()?.into_iter();
    Some(all.filter(|it| NAMES.contains(&&*it.name)).filter_map(|it| Some((it.name, it.value?))).collect())
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply> {
    let resources = [DescribeConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: call.text("TOPIC")?,
        configuration_keys: None,
    }];
    let request = DescribeConfigsRequest {
        resources: resources[..].into(),
        include_synonyms: true,
        include_documentation: true,
    };
    let mut result = only(call.client()?.call(4, &request)?.results)?;
    client::check(result.error_code, result.error_message.as_deref())?;
    result.configs.sort_by_cached_key(|it| (it.config_source != SOURCE_TOPIC, it.name.clone()));
    let items = result.configs.iter().map(|it| {
        let source = match it.config_source {
            SOURCE_TOPIC => "topic",
            SOURCE_DEFAULT => "default",
            _ => "broker",
        };
        // A synonym such as log.retention.hours has another unit, so its name is needed too.
        let inherited = it.synonyms.iter().find(|it| it.source != SOURCE_TOPIC && it.value.is_some());
        json!({
            "name": it.name,
            "value": it.value,
            "source": source,
            "inherited": inherited.map(|it| json!({"name": it.name, "value": it.value})),
            "description": it.documentation,
        })
    });
    Reply::json(&json!({"items": Vec::from_iter(items)}))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Changes {
    set: BTreeMap<String, String>,
    unset: Vec<String>,
}

pub(super) fn alter(call: &Call<'_>) -> Result<Reply> {
    let (name, Changes { set, unset }) = (call.text("TOPIC")?, call.json()?);
    let sets = set.iter().map(|(key, value)| (&**key, Some(&**value)));
    let changes = Vec::from_iter(sets.chain(unset.iter().map(|key| (&**key, None))));
    if changes.is_empty() {
        return Err(Error::bad_request("name at least one setting in `set` or `unset`"));
    }
    let command = with_settings(call.command("topic alter").arg(name), &set);
    call.change(unset.iter().fold(command, |command, key| command.option("--unset", key)), || {
        call.client()?.alter_configs(RESOURCE_TOPIC, name, &changes)?;
        Ok(json!({}))
    })
}

pub(super) fn with_settings(command: Command, settings: &BTreeMap<String, String>) -> Command {
    settings.iter().fold(command, |command, (key, value)| command.option("--set", format!("{key}={value}")))
}
