//! DescribeTransactions: where transactional ids stand (KIP-664).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use runtime::Effects;

use crate::coordination::transactions::{Request, Response, TransactionError};
use crate::kafka::access::Access;
use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::request::RequestContext;
use crate::partitions::transactions::{ask, code_of};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=0;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: DescribeTransactionsRequest<'_>,
) -> DescribeTransactionsResponse {
    if request.transactional_ids.len() > 1 {
        charge_unmeasured(shard, context).await;
    }
    let (access, mut is_loading) = (Access::of(shard, context), false);
    // Each once, so that the answer is no larger than what coordinators have.
    let (mut seen, mut transaction_states) = (BTreeSet::new(), Vec::new());
    for id in request.transactional_ids.iter().filter(|id| seen.insert(*id)) {
        let named = TransactionState { transactional_id: id.to_owned(), ..Default::default() };
        if let Err(code) = access.transactional_id(id) {
            transaction_states.push(TransactionState { error_code: code.code(), ..named });
            continue;
        }
        // Other answers wait for this one, so a coordinator that loads is waited for once.
        let told = if is_loading {
            Err(TransactionError::Loading)
        } else {
            ask(shard, id, Request::Describe(id.into())).await
        };
        is_loading = told == Err(TransactionError::Loading);
        transaction_states.push(match told {
            Ok(Response::Described(known)) => TransactionState {
                transaction_state: known.state.name(),
                transaction_timeout_ms: known.timeout_ms,
                transaction_start_time_ms: known.started_ms,
                producer_id: known.producer.id.0,
                producer_epoch: known.producer.epoch.0,
                topics: known
                    .topics()
                    .into_iter()
                    .filter(|(topic, _)| access.has_topic(topic))
                    .map(|(topic, partitions)| TopicData { topic, partitions })
                    .collect(),
                ..named
            },
            Err(error) if !id.is_empty() => TransactionState { error_code: code_of(error).code(), ..named },
            _ => TransactionState { error_code: ErrorCode::InvalidRequest.code(), ..named },
        });
    }
    DescribeTransactionsResponse { throttle_time_ms: 0, transaction_states }
}
