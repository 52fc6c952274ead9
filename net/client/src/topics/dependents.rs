//! What the deletion of a topic would affect. Millrace serves this as a config resource.

use net::protocol::ErrorCode;
use net::protocol::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};

use crate::brokers::only;
use crate::{Client, Result, check};

/// The resource type in DescribeConfigs. The resource's name is the topic.
pub const RESOURCE_TYPE: i8 = 115;

/// A sentence for each stream, binding, bridge, schedule topic or share group that depends on a topic.
/// There are none if the broker does not know the request, or if the user may not describe the topic.
///
/// # Errors
/// The broker does not respond, or refuses for another reason.
pub fn list(client: &mut Client, topic: &str) -> Result<Vec<String>> {
    let resources = [DescribeConfigsResource {
        resource_type: RESOURCE_TYPE,
        resource_name: topic,
        configuration_keys: None,
    }];
    let request = DescribeConfigsRequest { resources: resources[..].into(), ..Default::default() };
    let result = only(client.call(4, &request)?.results)?;
    match check(result.error_code, result.error_message.as_deref()) {
        Err(error)
            if error.is(ErrorCode::InvalidRequest) || error.is(ErrorCode::TopicAuthorizationFailed) =>
        {
            Ok(Vec::new())
        }
        checked => checked.map(|()| result.configs.into_iter().filter_map(|it| it.value).collect()),
    }
}
