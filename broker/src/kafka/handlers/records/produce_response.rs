//! The response to a Produce request. It is laid out while the request is read, and filled in as the outcomes arrive.

use std::collections::BTreeSet;

use model::{PartitionId, TopicId};
use net::protocol::ErrorCode;
use net::protocol::produce::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use runtime::Effects;

use crate::kafka::cluster::{ReachableBroker, reachable};
use crate::kafka::request::RequestContext;
use crate::partitions::append::Outcome;
use crate::shard::services::ShardServices;

/// From this version on the response names the records that broke a rule (KIP-467).
const VERSION_RECORD_ERRORS: i16 = 8;

/// From this version on the response may say who leads now (KIP-951).
const VERSION_HINTS: i16 = 10;

/// A response in which some partitions have no outcome yet. Those have an error, so nothing is acknowledged by omission.
pub(super) struct Draft {
    topics: Vec<TopicProduceResponse>,
    /// A place is the topic's position times this, plus the partition's position in its topic.
    stride: usize,
    version: i16,
    /// The first failure that was filled in.
    pub(super) failure: Option<ErrorCode>,
}

impl Draft {
    /// For a request of `version` with so many topics, and so many partitions in all.
    pub(super) fn new(version: i16, topics: usize, partitions: usize) -> Self {
        Self { topics: Vec::with_capacity(topics), stride: partitions, version, failure: None }
    }

    #[inline]
    pub(super) fn add_topic(&mut self, name: &str, topic_id: TopicId, partitions: usize) {
        let partition_responses = Vec::with_capacity(partitions);
        self.topics.push(TopicProduceResponse { name: name.to_owned(), topic_id, partition_responses });
    }

    /// Remove the last topic if it has no partitions.
    pub(super) fn drop_empty_topic(&mut self) {
        self.topics.pop_if(|topic| topic.partition_responses.is_empty());
    }

    /// Add a partition to the last topic, and return its place.
    pub(super) fn add_partition(&mut self, index: i32) -> usize {
        let topic = self.topics.len() - 1;
        let partitions = &mut self.topics[topic].partition_responses;
        partitions.push(PartitionProduceResponse {
            index,
            error_code: ErrorCode::UnknownServerError.code(),
            base_offset: -1,
            ..PartitionProduceResponse::default()
        });
        topic * self.stride + partitions.len() - 1
    }

    #[inline]
    pub(super) fn fill(&mut self, place: usize, outcome: Outcome) {
        let response = &mut self.topics[place / self.stride].partition_responses[place % self.stride];
        match outcome {
            Outcome::Appended { base_offset, log_append_time, log_start } => {
                response.error_code = 0;
                response.base_offset = base_offset.0;
                response.log_append_time_ms = log_append_time;
                response.log_start_offset = log_start.0;
            }
            Outcome::Failed { code, message, records } => {
                self.failure.get_or_insert(code);
                response.error_code = code.code();
                if self.version >= VERSION_RECORD_ERRORS {
                    let named = |(batch_index, message)| BatchIndexAndErrorMessage {
                        batch_index,
                        batch_index_error_message: Some(message),
                    };
                    response.record_errors = records.into_iter().map(named).collect();
                }
                response.error_message = message;
            }
            Outcome::RecordsRefused(_) => unreachable!("its records have been named"),
        }
    }

    #[inline]
    pub(super) fn finish<E: Effects>(
        mut self,
        shard: &ShardServices<E>,
        context: &RequestContext,
    ) -> ProduceResponse {
        let has_hints = self.failure.is_some() && self.version >= VERSION_HINTS && shard.replicas.has_lease();
        let node_endpoints = if has_hints { self.add_leaders(shard, context) } else { Vec::new() };
        ProduceResponse { responses: self.topics, throttle_time_ms: 0, node_endpoints }
    }

    /// Name the leaders of the partitions that this broker does not lead, and return their addresses.
    fn add_leaders<E: Effects>(
        &mut self,
        shard: &ShardServices<E>,
        context: &RequestContext,
    ) -> Vec<NodeEndpoint> {
        let (image, mut leaders) = (shard.image(), BTreeSet::new());
        for TopicProduceResponse { name, topic_id, partition_responses } in &mut self.topics {
            let topic = if topic_id.is_zero() { image.topic(name) } else { image.topic_by_id(*topic_id) };
            for response in partition_responses {
                if response.error_code == ErrorCode::NotLeaderOrFollower.code()
                    && let Some(partition) =
                        topic.and_then(|topic| topic.partition(PartitionId(response.index)))
                {
                    leaders.insert(partition.leader);
                    let (leader_id, leader_epoch) = (partition.leader.0, partition.leader_epoch.0);
                    response.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                }
            }
        }
        let endpoint =
            |ReachableBroker { id, host, port, rack, .. }| NodeEndpoint { node_id: id.0, host, port, rack };
        reachable(shard, context, leaders).into_iter().map(endpoint).collect()
    }
}

#[cfg(test)]
mod tests {
    use model::Offset;

    use super::*;

    #[test]
    fn outcomes_reach_their_partitions_in_any_order_and_a_missing_one_is_an_error() {
        let (mut draft, mut places) = (Draft::new(9, 3, 4), Vec::new());
        for (name, indexes) in [("a", &[7, 3][..]), ("superseded", &[]), ("b", &[0, 1])] {
            draft.add_topic(name, TopicId::ZERO, indexes.len());
            places.extend(indexes.iter().map(|index| draft.add_partition(*index)));
            draft.drop_empty_topic();
        }
        let appended =
            |base| Outcome::Appended { base_offset: Offset(base), log_append_time: -1, log_start: Offset(0) };
        draft.fill(places[3], appended(40));
        draft.fill(places[0], appended(10));
        assert_eq!(draft.failure, None);
        draft.fill(places[2], Outcome::failed(ErrorCode::NotEnoughReplicas));
        let listed = draft.topics.iter().flat_map(|topic| {
            topic
                .partition_responses
                .iter()
                .map(|it| (topic.name.as_str(), it.index, it.error_code, it.base_offset))
        });
        assert_eq!(
            listed.collect::<Vec<_>>(),
            [("a", 7, 0, 10), ("a", 3, -1, -1), ("b", 0, 19, -1), ("b", 1, 0, 40)]
        );
        assert_eq!(draft.failure, Some(ErrorCode::NotEnoughReplicas));
    }
}
