//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

use model::ProducerId;
use net::protocol::ErrorCode;
use net::protocol::list_transactions::{ListTransactionsRequest, ListTransactionsResponse, TransactionState};
use runtime::Effects;

use super::request::RequestContext;
use super::services::ShardServices;
use crate::config::whole_pattern;
use crate::coordination::transactions::{self, ListFilter, Request, Response, TransactionError};

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;
/// States that Kafka knows by name, and that no id is ever found in.
const PASSING_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    _context: &RequestContext,
    request: ListTransactionsRequest<'_>,
) -> ListTransactionsResponse {
    let refused =
        |code: ErrorCode| ListTransactionsResponse { error_code: code.code(), ..Default::default() };
    let pattern =
        match request.transactional_id_pattern.filter(|pattern| !pattern.is_empty()).map(whole_pattern) {
            Some(None) => return refused(ErrorCode::InvalidRegularExpression),
            pattern => pattern.flatten(),
        };
    let state_of =
        |name: &str| transactions::TransactionState::ALL.into_iter().find(|state| state.name() == name);
    let list = Request::List(Arc::new(ListFilter {
        states: (!request.state_filters.is_empty())
            .then(|| request.state_filters.iter().filter_map(state_of).collect()),
        producers: (!request.producer_id_filters.is_empty())
            .then(|| request.producer_id_filters.iter().map(ProducerId).collect()),
        older_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        pattern,
    }));
    let mut transaction_states = Vec::new();
    for answer in shard
        .call_all(|shard| async move { shard.coordinators.transactions.ask_all(&list).await })
        .await
        .into_iter()
        .flatten()
    {
        match answer {
            Ok(Response::Listed(some)) => {
                transaction_states.extend(some.into_iter().map(|(id, producer, state)| TransactionState {
                    transactional_id: id.to_string(),
                    producer_id: producer.0,
                    transaction_state: state.name(),
                }))
            }
            Err(TransactionError::Loading) => return refused(ErrorCode::CoordinatorLoadInProgress),
            _ => {}
        }
    }
    let unknown = request
        .state_filters
        .iter()
        .filter(|name| state_of(name).is_none() && !PASSING_STATES.contains(name));
    ListTransactionsResponse {
        unknown_state_filters: unknown.map(str::to_owned).collect(),
        transaction_states,
        ..Default::default()
    }
}
