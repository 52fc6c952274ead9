//! Links as a resource of the config APIs. DescribeConfigs returns their status, and IncrementalAlterConfigs runs a command.

use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::{Operation, ResourceType};
use serde_json::json;

use super::health::pieces;
use crate::config::Alteration;
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::metadata::decide::mirrors::refused;
use crate::mirrors::{self, api::Command};
use crate::shard::services::ShardServices;

pub(super) const TYPE_LINKS: i8 = client::links::RESOURCE_TYPE;

/// Enough for a profile with all public CA certificates.
const COMMAND_BYTES_MAX: usize = 512 << 10;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    query: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Describe, THE_CLUSTER).map_err(denied)?;
    let mut links = mirrors::status(shard, serde_json::from_str(query).map_err(|_| malformed())?).await?;
    for link in &mut links {
        let count = link.topics.len();
        link.topics.retain(|it| access.may(Operation::Describe, (ResourceType::Topic, &it.topic)));
        if link.topics.len() < count {
            // A note may name a hidden topic.
            link.groups.iter_mut().for_each(|it| it.note = None);
        }
        link.groups.retain(|it| access.may(Operation::Describe, (ResourceType::Group, &it.group)));
    }
    Ok(pieces(&serde_json::to_string(&links).expect("a status is plain data")))
}

/// Returns the outcome as JSON. The request has been forwarded to the active controller.
pub(super) async fn run<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    link: &str,
    changes: &[Alteration],
    validate_only: bool,
) -> Result<String, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
    let text: String = changes.iter().filter_map(|it| it.value.as_deref()).collect();
    if text.len() > COMMAND_BYTES_MAX {
        return Err(refused("the source's profile and certificates take more than 512 KiB"));
    }
    let command: Command =
        serde_json::from_str(&text).ok().filter(|_| !validate_only).ok_or_else(malformed)?;
    let (name, audited) = (link.to_owned(), command.without_secrets());
    let outcome =
        shard.call(0, |shard| async move { Box::pin(mirrors::execute(&shard, &name, command)).await }).await;
    let code = outcome.as_ref().map_or_else(|error| error.code.code(), |_| 0);
    access.audit_attempt("link_changed", code, || json!({"link": link, "command": audited}));
    Ok(json!(outcome?).to_string())
}

/// The parser's message is left out, because it may quote a secret.
fn malformed() -> ControllerError {
    ControllerError::new(ErrorCode::InvalidRequest, "This is not a request of `millrace link`.")
}
