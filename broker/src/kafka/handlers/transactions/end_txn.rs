//! EndTxn: commits or aborts a transaction; answered when that is on record, before its markers are written.

use std::ops::RangeInclusive;
use std::rc::Rc;

use model::Producer;
use net::protocol::end_txn::{EndTxnRequest, EndTxnResponse};
use runtime::Effects;

use crate::coordination::transactions::Operation;
use crate::kafka::request::RequestContext;
use crate::partitions::transactions::{advance, client_error_code};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;
/// From this version on clients know PRODUCER_FENCED.
const VERSION_FENCED: i16 = 2;
/// From this version on each transaction has an epoch of its own (KIP-890).
const VERSION_BUMPS: i16 = 5;

/// Answer one request.
pub async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    request: EndTxnRequest<'_>,
) -> EndTxnResponse {
    let (producer, bumps) =
        (Producer::new(request.producer_id, request.producer_epoch), context.api_version >= VERSION_BUMPS);
    let outcome = advance(
        shard,
        request.transactional_id,
        Operation::End { producer, commits: request.committed, bumps },
    )
    .await;
    let (producer_id, producer_epoch) =
        outcome.ok().filter(|_| bumps).map_or((-1, -1), |it| (it.id.0, it.epoch.0));
    EndTxnResponse {
        throttle_time_ms: 0,
        error_code: client_error_code(outcome, context.api_version >= VERSION_FENCED),
        producer_id,
        producer_epoch,
    }
}
