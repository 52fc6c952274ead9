//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::ProducerId;
use net::protocol::ErrorCode;
use net::protocol::list_transactions::{ListTransactionsRequest, ListTransactionsResponse, TransactionState};
use regex_lite::Regex;
use runtime::{Clock, Effects};

use super::answer_room::charge_unmeasured;
use super::request::RequestContext;
use super::services::ShardServices;
use crate::config::whole_pattern;
use crate::coordination::transactions::{self, ListFilter, Request, Response, TransactionError};

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;
/// States that Kafka knows by name, and that no id is ever found in.
const PASSING_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Bytes of ids that are matched before others have their turn: each may be looked at once for each state of the pattern.
const MATCHED_AT_ONCE: usize = 16 << 10;
/// Other lists wait meanwhile: a pattern that takes longer is refused.
const MATCHING_TIME_MAX: Duration = Duration::from_secs(5);

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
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
    }));
    charge_unmeasured(shard, context).await;
    if super::groups::may_have_moved(shard, crate::metadata::TRANSACTION_TOPIC) {
        return refused(ErrorCode::CoordinatorNotAvailable);
    }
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
    if let Some(pattern) = pattern {
        let (clock, matching) = (shard.effects.clock(), pin!(matching(shard, pattern, transaction_states)));
        let Some(Ok(matching)) = clock.finish_by(clock.now() + MATCHING_TIME_MAX, matching).await else {
            return refused(ErrorCode::InvalidRegularExpression);
        };
        transaction_states = matching;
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

/// Those whose ids match (KIP-1152), found off the shard.
async fn matching<E: Effects>(
    shard: &ShardServices<E>,
    pattern: Regex,
    listed: Vec<TransactionState>,
) -> std::io::Result<Vec<TransactionState>> {
    let (pattern, mut left, mut found) = (Arc::new(pattern), listed.into_iter(), Vec::new());
    while left.len() > 0 {
        let (pattern, mut some, mut bytes) = (Arc::clone(&pattern), Vec::new(), 0);
        while bytes < MATCHED_AT_ONCE
            && let Some(one) = left.next()
        {
            bytes += one.transactional_id.len();
            some.push(one);
        }
        let matched = shard.effects.compute(move || {
            some.retain(|one| pattern.is_match(&one.transactional_id));
            some
        });
        found.extend(matched.await?);
    }
    Ok(found)
}
