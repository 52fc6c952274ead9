//! The markers that end transactions: sent by coordinators until they are committed, and written by leaders.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use model::{EndMarker, ErrorCode, LeaderEpoch, NodeId, PartitionId, Ticket, TopicId, TopicPartition};
use replication::Acks;
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use crate::coordination::groups::GroupNotice;
use crate::coordination::transactions::{Ending, Request, Response, TransactionError};
use crate::mesh::fan_out::{FanOut, Placed};
use crate::mutant::{Mutant, planted};
use crate::partitions::brokers::{PATIENCE, ask_broker};
use crate::partitions::errors::{append_error_code, partition_error_code};
use crate::replicas::{AckWait, Partition};
use crate::shard::services::ShardServices;

/// The pause before markers are sent again; it doubles up to the second one.
const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(250)];

/// Have the markers written that the coordinator of a partition of `__transaction_state` wants, until it resigns.
pub(crate) async fn send_all<E: Effects>(shard: Rc<ShardServices<E>>, log: Rc<Partition<E>>) {
    let epoch = log.leader_epoch();
    while log.check_leads(epoch).is_ok() {
        match shard
            .coordinators
            .transactions
            .ask((log.topic_id, log.name.partition), Request::NextMarkers)
            .await
        {
            Ok(Response::Markers(endings)) => endings.into_iter().for_each(|ending| {
                shard.effects.spawn(send(Rc::clone(&shard), (log.topic_id, log.name.partition), ending))
            }),
            Err(TransactionError::Loading) => {}
            _ => return,
        }
    }
}

/// The ticket says for how long: who has waited for a coordinator to load may have got the endings of a later one, on another copy of the log.
async fn send<E: Effects>(shard: Rc<ShardServices<E>>, coordinator: (TopicId, PartitionId), ending: Ending) {
    let (Ending { id, marker, ticket, partitions: mut left }, mut pause) = (ending, PAUSES[0]);
    if planted(Mutant::SkipsLastMarker) {
        left.pop();
    }
    while shard.replicas.led(coordinator.0, coordinator.1, LeaderEpoch(ticket.coordinator_epoch)).is_ok()
        && !shard.stopping()
    {
        left = send_once(&shard, marker, ticket, left).await;
        if left.is_empty() || planted(Mutant::MarksOnce) {
            let _resigned =
                shard.coordinators.transactions.ask(coordinator, Request::Marked(id, ticket)).await;
            return;
        }
        shard.effects.clock().sleep(pause).await;
        pause = (pause * 2).min(PAUSES[1]);
    }
}

/// Ask each leader once; yield the partitions that still need their marker. Those that were deleted need none.
async fn send_once<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    marker: EndMarker,
    ticket: Ticket,
    partitions: Vec<TopicPartition>,
) -> Vec<TopicPartition> {
    let (image, mut by_leader) = (shard.image(), BTreeMap::<NodeId, (Vec<_>, Vec<_>)>::new());
    for name in partitions {
        if let Some(topic) = image.topic(&name.topic)
            && let Some(record) = topic.partition(name.partition)
        {
            let (keys, names) = by_leader.entry(record.leader).or_default();
            keys.push((PartitionKey { topic: topic.id, partition: name.partition }, record.leader_epoch));
            names.push(name);
        }
    }
    let asked = by_leader.into_iter().map(|(leader, (partitions, mut names))| async move {
        if let Some(LeaderReply::Marked { codes }) =
            ask_broker(shard, leader, LeaderRequest::Mark { marker, ticket, partitions }).await
        {
            // A log takes no later epoch while a transaction is open.
            let mut are_done =
                codes.into_iter().map(|code| code == 0 || code == ErrorCode::InvalidProducerEpoch.code());
            names.retain(|_| are_done.next() != Some(true));
        }
        names
    });
    join_all(asked).await.concat()
}

/// Write a marker to partitions that this broker leads in these epochs; yield Kafka's code for each when it is committed, or takes too long.
pub(crate) async fn write<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    marker: EndMarker,
    ticket: Option<Ticket>,
    partitions: impl Iterator<Item = (Result<(TopicId, PartitionId), ErrorCode>, LeaderEpoch)>,
) -> Vec<i16> {
    let mut fan_out = FanOut::default();
    for (partition, epoch) in partitions {
        match partition {
            Ok(partition) => fan_out.ask(shard.owner(partition.0, partition.1), (partition, epoch)),
            Err(code) => fan_out.answer(code.code()),
        }
    }
    let write_all = move |shard: Rc<ShardServices<E>>, asked: Vec<_>| async move {
        let shard = &shard;
        join_all(asked.into_iter().map(|Placed { place, what: (partition, epoch) }| async move {
            Placed {
                place,
                what: write_one(shard, marker, ticket, partition, epoch)
                    .await
                    .map_or_else(ErrorCode::code, |()| 0),
            }
        }))
        .await
    };
    fan_out.call(shard, write_all).await
}

async fn write_one<E: Effects>(
    shard: &ShardServices<E>,
    marker: EndMarker,
    ticket: Option<Ticket>,
    key: (TopicId, PartitionId),
    epoch: LeaderEpoch,
) -> Result<(), ErrorCode> {
    shard.replicas.opened([key]).await;
    let partition = shard.replicas.led(key.0, key.1, epoch).map_err(|error| partition_error_code(&error))?;
    if !partition.takes_clients() {
        // A local transaction has no records in a mirror, and a marker would take one of the source's offsets.
        return ticket.map(drop).ok_or(ErrorCode::PolicyViolation);
    }
    if partition.is_under_min_isr() || !shard.takes_appends() {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    let end = partition.append_marker(marker, ticket).map_err(|error| append_error_code(&error))?;
    // How the transaction ends is on record already, and what is appended from now on stands behind the marker.
    shard.coordinators.groups.notify(key, GroupNotice::Marked(marker, ticket));
    let wait = AckWait::new();
    wait.give_up_at(shard.effects.clock().now() + PATIENCE / 2);
    if !planted(Mutant::AnswersMarkerEarly) {
        shard.replicas.wait_for_acks(&partition, Acks::All, end, 0, &wait);
    }
    wait.wait().await.pop().map_or(Ok(()), |(_, error)| Err(partition_error_code(&error)))
}
