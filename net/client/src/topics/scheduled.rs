//! The records that a schedule topic has yet to deliver. Millrace exposes them as a resource of the config APIs.

use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use crate::brokers::{Brokers, Target, only};
use crate::{Error, Result, check};

/// The most offsets that one request lists or cancels.
pub const OFFSETS_MAX: usize = 1000;
const RESOURCE_SCHEDULED: i8 = 101;
const DELETE: i8 = 1;

/// The state of a partition, and some of its waiting offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// Records that can still be cancelled.
    pub waiting: u64,
    /// Records on their way to the target.
    pub sending: u64,
    /// Committed offsets that the broker has not scheduled yet.
    pub unread: u64,
    /// Waiting offsets, in order.
    pub offsets: Vec<i64>,
}

/// List up to `limit` waiting offsets, starting at `from`.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn page(brokers: &mut Brokers<'_>, topic: &str, partition: i32, from: i64, limit: usize) -> Result<Page> {
    let (name, key) = (format!("{topic}:{partition}"), format!("{from}:{limit}"));
    let keys = [key.as_str()];
    let resources = [DescribeConfigsResource {
        resource_type: RESOURCE_SCHEDULED,
        resource_name: &name,
        configuration_keys: Some(keys[..].into()),
    }];
    let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
    let entries = brokers.ask(Target::Leader(topic, partition), |client| {
        let result = only(client.call(4, &request)?.results)?;
        check(result.error_code, result.error_message.as_deref()).map(|()| result.configs)
    })?;
    let field = |name: &str| {
        entries.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()).unwrap_or_default()
    };
    Ok(Page {
        waiting: number(field("waiting"))?,
        sending: number(field("sending"))?,
        unread: number(field("unread"))?,
        offsets: field("offsets")
            .trim_matches(['[', ']'])
            .split_terminator(',')
            .map(number)
            .collect::<Result<_>>()?,
    })
}

/// Cancel these offsets of a partition, or all its waiting records. Returns how many were still waiting.
///
/// # Errors
/// As [`Brokers::ask`].
pub fn cancel(
    brokers: &mut Brokers<'_>,
    topic: &str,
    partition: i32,
    offsets: Option<&[i64]>,
) -> Result<usize> {
    let names = offsets.map_or_else(|| vec!["*".to_owned()], |it| it.iter().map(i64::to_string).collect());
    let (resource_name, mut total) = (&format!("{topic}:{partition}"), 0);
    for names in names.chunks(OFFSETS_MAX) {
        let configs = Vec::from_iter(names.iter().map(|name| AlterableConfig {
            name,
            config_operation: DELETE,
            value: None,
        }));
        let resources = [AlterConfigsResource {
            resource_type: RESOURCE_SCHEDULED,
            resource_name,
            configs: configs[..].into(),
        }];
        let request =
            IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
        total += brokers.ask(Target::Leader(topic, partition), |client| {
            let response = only(client.call(1, &request)?.responses)?;
            check(response.error_code, response.error_message.as_deref())?;
            number::<usize>(&response.error_message.unwrap_or_default())
        })?;
    }
    Ok(total)
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| Error::Protocol("the broker's response is malformed".to_owned()))
}
