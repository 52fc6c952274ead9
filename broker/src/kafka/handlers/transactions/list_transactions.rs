//! ListTransactions: the transactional ids that this broker coordinates (KIP-664).

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::ProducerId;
use net::protocol::ErrorCode;
use net::protocol::list_transactions::{ListTransactionsRequest, ListTransactionsResponse, TransactionState};
use runtime::{Clock, Effects};
use security::acl::ResourceType;

use crate::config::{Matcher, PatternError};
use crate::coordination::transactions::{self, ListFilter, Request, Response, TransactionError};
use crate::kafka::access::Access;
use crate::kafka::answer_room::charge_unmeasured;
use crate::kafka::request::RequestContext;
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=2;
/// States that Kafka knows by name, and that no id is ever found in.
const PASSING_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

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
    let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
    if let Some(pattern) = pattern
        && shard.coordinators.patterns.check(pattern).await.is_err()
    {
        return refused(ErrorCode::InvalidRegularExpression);
    }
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
    if crate::partitions::groups::may_have_moved(shard, crate::metadata::TRANSACTION_TOPIC) {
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
    let access = Access::of(shard, context);
    transaction_states
        .retain(|it: &TransactionState| access.has((ResourceType::TransactionalId, &it.transactional_id)));
    if let Some(pattern) = pattern {
        let (clock, matching) = (shard.effects.clock(), pin!(matching(shard, pattern, transaction_states)));
        let Some(Some(matching)) = clock.finish_by(clock.now() + MATCHING_TIME_MAX, matching).await else {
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

/// Those whose ids match (KIP-1152), found off the shard. `None` if the pattern is too large for ids beyond ASCII.
async fn matching<E: Effects>(
    shard: &ShardServices<E>,
    pattern: &str,
    listed: Vec<TransactionState>,
) -> Option<Vec<TransactionState>> {
    let mut filter =
        Box::new(IdFilter { matcher: Matcher::new(pattern), left: listed.into(), found: Vec::new() });
    while !filter.left.is_empty() {
        filter = shard.effects.compute(move || filter.advance().map(|()| filter)).await.ok()?.ok()?;
    }
    Some(filter.found)
}

struct IdFilter {
    matcher: Matcher,
    left: VecDeque<TransactionState>,
    found: Vec<TransactionState>,
}

impl IdFilter {
    /// Do one slice of work.
    fn advance(&mut self) -> Result<(), PatternError> {
        let mut budget = Matcher::SLICE;
        while let Some(next) = self.left.front()
            && let Some(is_match) = self.matcher.advance(&next.transactional_id, &mut budget)?
        {
            self.found.extend(self.left.pop_front().filter(|_| is_match));
        }
        Ok(())
    }
}
