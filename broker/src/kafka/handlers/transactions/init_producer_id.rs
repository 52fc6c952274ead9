//! InitProducerId: an identity for an idempotent producer, or the next epoch of a transactional id.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Producer;
use net::protocol::ErrorCode;
use net::protocol::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use runtime::Effects;
use serde_json::json;

use crate::coordination::transactions::{Operation, Request, Response};
use crate::kafka::access::Access;
use crate::kafka::request::RequestContext;
use crate::partitions::transactions::{advance, ask, client_error_code, new_producer_id};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;
/// From this version on clients know PRODUCER_FENCED.
const VERSION_FENCED: i16 = 4;

async fn has_open_transaction<E: Effects>(shard: &Rc<ShardServices<E>>, id: &str) -> bool {
    let described = ask(shard, id, Request::Describe(id.into())).await;
    matches!(described, Ok(Response::Described(it)) if it.state.name() == "Ongoing")
}

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: InitProducerIdRequest<'_>,
) -> InitProducerIdResponse {
    let expected =
        (request.producer_id != -1).then_some(Producer::new(request.producer_id, request.producer_epoch));
    let timeout_ms = request.transaction_timeout_ms;
    let outcome = match request.transactional_id {
        _ if expected.is_some() != (request.producer_epoch != -1) => Err(ErrorCode::InvalidRequest),
        None => new_producer_id(shard).await.map(|id| Producer::new(id.0, 0)),
        Some(id)
            if !id.is_empty() && !(1..=shard.config().transaction_timeout_ms_max()).contains(&timeout_ms) =>
        {
            Err(ErrorCode::InvalidTransactionTimeout)
        }
        Some(id) => {
            let is_audited = expected.is_none() && shard.current.guard.security.audit.is_some();
            let aborts = is_audited && has_open_transaction(shard, id).await;
            let outcome = advance(shard, id, Operation::Init { timeout_ms, expected }).await;
            if aborts && matches!(outcome, Ok(_) | Err(ErrorCode::ConcurrentTransactions)) {
                Access::of(shard, context).audit("transaction_aborted", || json!({"transactional_id": id}));
            }
            outcome
        }
    };
    let (producer_id, producer_epoch) = outcome.map_or((-1, -1), |it| (it.id.0, it.epoch.0));
    InitProducerIdResponse {
        error_code: client_error_code(outcome, context.api_version >= VERSION_FENCED),
        producer_id,
        producer_epoch,
        ..Default::default()
    }
}
