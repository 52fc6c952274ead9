//! Health as a resource of DescribeConfigs. The response is one document, in pieces.
//!
//! | Name | Document | Permission on the cluster |
//! |---|---|---|
//! | `problems/IDS` | The cluster's problems as JSON, without asking the nodes with these ids | Describe |
//! | `settings/ID`, `metrics/ID`, `log/ID` | A node's part of a support bundle | Alter, because a log names any topic, user or client |

use std::rc::Rc;

use client::cluster::{Diagnosis, Kind};
use model::NodeId;
use net::protocol::ErrorCode;
use net::protocol::describe_configs::DescribeConfigsResourceResult;
use runtime::Effects;
use security::acl::{Operation, ResourceType};

use crate::diagnosis::{self, Question};
use crate::kafka::access::{Access, THE_CLUSTER, denied};
use crate::kafka::request::RequestContext;
use crate::metadata::ControllerError;
use crate::shard::services::ShardServices;

pub(super) const TYPE_HEALTH: i8 = client::cluster::HEALTH_RESOURCE_TYPE;

/// A string in Kafka's protocol has less than 32 KiB.
const PIECE_BYTES: usize = 16 << 10;
/// Further ids in a name are ignored.
const IDS_MAX: usize = 1_000;

pub(super) async fn describe<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ControllerError> {
    let access = Access::of(shard, context);
    access.require(Operation::Describe, THE_CLUSTER).map_err(denied)?;
    let (question, ids) = name.split_once('/').unwrap_or((name, ""));
    let ids = Vec::from_iter(ids.split(',').take(IDS_MAX).filter_map(|id| id.parse::<i32>().ok()));
    let document = match (Question::named(question.as_bytes()), ids.first().copied()) {
        (Some(Question::Problems), _) => {
            let asking = move |shard| async move { diagnosis::of_cluster(&shard, &ids).await };
            let mut health = shard.call(0, asking).await;
            let is_visible = |topic: &str| access.may(Operation::Describe, (ResourceType::Topic, topic));
            for problem in &mut health.problems {
                problem.causes.retain(|cause| cause.topic.as_deref().is_none_or(is_visible));
                remove_example(problem);
            }
            serde_json::to_string(&health).expect("problems are plain data")
        }
        (Some(question), Some(id)) => {
            access.require(Operation::Alter, THE_CLUSTER).map_err(denied)?;
            let asking = move |shard| async move { diagnosis::ask(&shard, NodeId(id), question).await };
            let failed =
                |error| ControllerError::new(ErrorCode::BrokerNotAvailable, format!("Node {id} {error}."));
            String::from_utf8_lossy(&shard.call(0, asking).await.map_err(failed)?).into_owned()
        }
        _ => {
            let message = "The name must be problems, settings/ID, metrics/ID or log/ID.";
            return Err(ControllerError::new(ErrorCode::InvalidRequest, message));
        }
    };
    Ok(pieces(&document))
}

/// The advice for these kinds names one of the topics, which the user may not be allowed to describe. A client finds an example in its own
/// Metadata response.
fn remove_example(problem: &mut Diagnosis) {
    match problem.known_kind() {
        Some(Kind::NoLeader) => Kind::NoLeader.cure().clone_into(&mut problem.cure),
        Some(Kind::SingleCopy) => problem.command.clear(),
        _ => {}
    }
}

pub(super) fn pieces(mut rest: &str) -> Vec<DescribeConfigsResourceResult> {
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let end = (0..=PIECE_BYTES.min(rest.len())).rfind(|at| rest.is_char_boundary(*at)).unwrap_or(0);
        let (name, value) = (format!("{:06}", pieces.len()), Some(rest[..end].to_owned()));
        pieces.push(DescribeConfigsResourceResult { name, value, ..Default::default() });
        rest = &rest[end..];
    }
    pieces
}

#[cfg(test)]
mod tests {
    use client::cluster::{Outline, PartitionOutline};

    use super::*;

    #[test]
    fn the_problems_of_the_metadata_name_no_topic() {
        let mut outline = Outline::new(3, vec![3], vec![2]);
        outline.add("hidden", 0, PartitionOutline::Leaderless, [3].into_iter());
        outline.add("hidden", 1, PartitionOutline::InSync, [1].into_iter());
        outline.add("hidden", 2, PartitionOutline::LacksReplica, [1, 3].into_iter());
        let mut problems = outline.diagnoses();
        assert!(format!("{problems:?}").contains("hidden"));
        problems.iter_mut().for_each(remove_example);
        assert!(!format!("{problems:?}").contains("hidden"), "{problems:?}");
    }
}
