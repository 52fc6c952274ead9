//! What the deletion of a topic would affect, as a resource of DescribeConfigs. The resource's name is the topic.
//!
//! Each entry is one object. Its name is the kind of the object, and its value is a sentence for the operator.

use std::rc::Rc;

use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::{Effects, yield_now};
use security::acl::{Operation, ResourceType};

use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::queues::{dependencies, topology};
use crate::shard::services::ShardServices;

pub(super) const TYPE_DEPENDENTS: i8 = client::topics::dependents::RESOURCE_TYPE;

/// One more entry says that there are others.
const LISTED_MAX: usize = 100;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    topic: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    // A request may name many topics, and each takes a pass over all topics.
    yield_now().await;
    let access = Access::of(shard, context);
    access.require(Operation::Describe, (ResourceType::Topic, topic)).map_err(denied)?;
    let may_see_names = access.may(Operation::Describe, THE_CLUSTER);
    let (image, table) = (shard.image(), topology::view(shard).newest());
    let found = dependencies::dependents(&image, &table, &|name| name == topic, LISTED_MAX + 1);
    let entries = found.into_iter().enumerate().map(|(index, it)| {
        let (kind, text) = match index {
            LISTED_MAX => ("more", format!("only the first {LISTED_MAX} objects are listed")),
            _ if may_see_names => (it.kind, format!("{} {}", it.object, it.effect)),
            _ => (it.kind, format!("one {} {}", it.kind, it.effect)),
        };
        DescribeConfigsResourceResult {
            name: kind.to_owned(),
            value: Some(text),
            read_only: true,
            ..DescribeConfigsResourceResult::default()
        }
    });
    Ok(entries.collect())
}
