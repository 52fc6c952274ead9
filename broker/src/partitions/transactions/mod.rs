//! What the APIs of transactions share: asking a coordinator, wherever it is, and its errors.

pub(crate) mod hanging;
pub(crate) mod markers;
pub(crate) mod verification;

use std::rc::Rc;

use model::{ErrorCode, Producer, ProducerId, Ticket, TopicPartition};
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use super::internal_topics::locate;
use crate::coordination::transactions::{Operation, Request, Response, TransactionError};
use crate::metadata::{ControllerError, TRANSACTION_TOPIC};
use crate::shard::services::ShardServices;

/// Ask the coordinator of a transactional id, if that is on this broker.
pub(crate) async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    request: Request,
) -> Result<Response, TransactionError> {
    let partition = locate(shard, TRANSACTION_TOPIC, id).ok_or(TransactionError::NotCoordinator)?;
    shard
        .call(shard.owner(partition.0, partition.1), move |shard| async move {
            if shard.replicas.lacks_lease_for(partition.0, partition.1) {
                return Err(TransactionError::NotCoordinator);
            }
            shard.coordinators.transactions.ask(partition, request).await
        })
        .await
}

async fn operate<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    operation: Operation,
) -> Result<Response, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let request = |spare| Request::Operate { id: id.into(), operation: operation.clone(), spare };
    let answer = match ask(shard, id, request(None)).await {
        Err(TransactionError::NeedsProducerId) => {
            ask(shard, id, request(Some(new_producer_id(shard).await?))).await
        }
        answer => answer,
    };
    answer.map_err(code_of)
}

/// Begin a life of a producer, or end its transaction; yield who it is then.
pub(crate) async fn advance<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    operation: Operation,
) -> Result<Producer, ErrorCode> {
    let Response::Producer(producer) = operate(shard, id, operation).await? else {
        unreachable!("partitions are added by `add`")
    };
    Ok(producer)
}

/// Add partitions to a transaction, or only look for them; yield for each when it was in it.
pub(crate) async fn add<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    producer: Producer,
    partitions: Vec<TopicPartition>,
    verify_only: bool,
) -> Vec<Result<Ticket, ErrorCode>> {
    let count = partitions.len();
    match operate(shard, id, Operation::Add { producer, partitions, verify_only }).await {
        Ok(Response::Added(are_in, ticket)) => are_in
            .into_iter()
            .map(|is_in| is_in.then_some(ticket).ok_or(ErrorCode::TransactionAbortable))
            .collect(),
        Ok(other) => unreachable!("{other:?} answers something else"),
        Err(code) => vec![Err(code); count],
    }
}

/// A producer id that nobody in the cluster has had.
pub(crate) async fn new_producer_id<E: Effects>(
    shard: &Rc<ShardServices<E>>,
) -> Result<ProducerId, ErrorCode> {
    let next_block = async || {
        match shard
            .call_controller(|shard, controller| async move {
                controller.have_done(&shard, LeaderRequest::ProducerIds).await
            })
            .await
        {
            Some(LeaderReply::ProducerIds { first }) => Ok(first),
            // Clients try again for this one.
            other => Err(ControllerError::new(
                ErrorCode::CoordinatorLoadInProgress,
                format!("the controller returned no block of producer ids: {other:?}"),
            )),
        }
    };
    shard.producer_ids.allocate(next_block).await.map_err(|error| {
        if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
            tracing::warn!(%error, left_out, "cannot allocate a producer id");
        }
        error.code
    })
}

/// The code for a coordinator's error.
pub(crate) const fn code_of(error: TransactionError) -> ErrorCode {
    match error {
        TransactionError::NotCoordinator => ErrorCode::NotCoordinator,
        TransactionError::NotAvailable | TransactionError::NeedsProducerId => {
            ErrorCode::CoordinatorNotAvailable
        }
        TransactionError::Loading => ErrorCode::CoordinatorLoadInProgress,
        TransactionError::Concurrent => ErrorCode::ConcurrentTransactions,
        TransactionError::InvalidMapping => ErrorCode::InvalidProducerIdMapping,
        TransactionError::Fenced => ErrorCode::ProducerFenced,
        TransactionError::InvalidState => ErrorCode::InvalidTxnState,
        TransactionError::NotFound => ErrorCode::TransactionalIdNotFound,
        TransactionError::NoRoom => ErrorCode::PolicyViolation,
    }
}

/// The code for a client that may be too old for PRODUCER_FENCED (KIP-588).
pub(crate) fn client_error_code<T>(outcome: Result<T, ErrorCode>, knows_fenced: bool) -> i16 {
    match outcome {
        Ok(_) => 0,
        Err(ErrorCode::ProducerFenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch.code(),
        Err(code) => code.code(),
    }
}
