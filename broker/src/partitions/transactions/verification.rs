//! Before a transaction first writes to a partition, its leader asks the coordinator: so there is none that nobody ends (KIP-890).

use std::rc::Rc;

use model::{ErrorCode, LeaderEpoch, Producer, Ticket, TopicPartition};
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use super::add;
use crate::metadata::TRANSACTION_TOPIC;
use crate::mutant::{Mutant, planted};
use crate::partitions::brokers::ask_broker;
use crate::partitions::internal_topics::coordinator_of;
use crate::partitions::owners::{PartitionQuestion, ask_owners};
use crate::replicas::{Partition, Verified};
use crate::shard::services::ShardServices;

/// Who writes in a transaction, and by which protocol.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub(crate) transactional_id: &'a str,
    pub(crate) producer: Producer,
    /// It adds partitions by writing to them.
    pub(crate) adds: bool,
    /// It knows TRANSACTION_ABORTABLE.
    pub(crate) knows_abortable: bool,
}

/// Get the coordinator's word for each of these partitions, which this broker has to lead. Where the transaction has begun, that is the one
/// that it began with. [`ErrorCode::CoordinatorNotAvailable`] stands for every transient failure.
pub(crate) async fn verify<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    writer: Writer<'_>,
    partitions: &[PartitionKey],
) -> Vec<Result<Verified, ErrorCode>> {
    let (asked_at, Writer { producer, adds, .. }) = (shard.effects.clock().recently(), writer);
    let questions = partitions.iter().map(|key| PartitionQuestion {
        of: Ok((key.topic, key.partition)),
        leader_epoch: LeaderEpoch::NONE,
        question: (),
    });
    let look = move |partition: Rc<Partition<E>>, ()| async move {
        Ok((partition.leader_epoch(), partition.open_ticket(producer)))
    };
    let found = ask_owners(shard, questions, look).await;
    let unknown = partitions.iter().zip(&found).filter(|(_, found)| matches!(found, Ok((_, None))));
    let partitions: Vec<_> = unknown.map(|(key, _)| *key).collect();
    let coordinator =
        coordinator_of(shard, TRANSACTION_TOPIC, writer.transactional_id).filter(|_| !partitions.is_empty());
    let mut tickets = Vec::new().into_iter();
    if let Some(node) = coordinator
        && let request = (LeaderRequest::Verify {
            transactional_id: writer.transactional_id.to_owned(),
            producer,
            partitions,
            adds,
        })
        && let Some(LeaderReply::Verified { tickets: told }) = ask_broker(shard, node, request).await
    {
        tickets = told.into_iter();
    }
    let mut next_ticket = || match tickets.next().map(|told| told.map_err(ErrorCode::try_from)) {
        Some(Ok(ticket)) => Ok(ticket),
        _ if planted(Mutant::SkipsVerification) => Ok(Ticket::MIN),
        Some(Err(Ok(ErrorCode::ProducerFenced))) => Err(ErrorCode::InvalidProducerEpoch),
        Some(Err(Ok(ErrorCode::TransactionAbortable))) if !writer.knows_abortable => {
            Err(ErrorCode::InvalidTxnState)
        }
        Some(Err(Ok(code))) if !code.is_retriable() && code != ErrorCode::ConcurrentTransactions => Err(code),
        _ => Err(ErrorCode::CoordinatorNotAvailable),
    };
    let mut verified = |(leader_epoch, open): (_, Option<Ticket>)| {
        Ok(Verified { ticket: open.map_or_else(&mut next_ticket, Ok)?, leader_epoch, asked_at })
    };
    found.into_iter().map(|found| found.and_then(&mut verified)).collect()
}

/// Answer a leader. `None` while this broker does not know the partitions: it would take them for deleted, and write no markers.
pub(crate) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    id: &str,
    producer: Producer,
    partitions: &[PartitionKey],
    adds: bool,
) -> Option<Vec<Result<Ticket, i16>>> {
    let image = shard.image();
    let name = |key: &PartitionKey| {
        let topic = image.topic_by_id(key.topic).filter(|topic| topic.has_partition(key.partition))?;
        Some(TopicPartition::new(topic.name.clone(), key.partition))
    };
    let tickets = add(shard, id, producer, partitions.iter().map(name).collect::<Option<_>>()?, !adds).await;
    Some(tickets.into_iter().map(|ticket| ticket.map_err(ErrorCode::code)).collect())
}
