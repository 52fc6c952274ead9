//! One append or read at the leader of a partition, which may be this shard, another shard or another broker.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use model::{ErrorCode, LeaderEpoch, NodeId};
use replication::Acks;
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, RecordsOperation, RecordsReply, RecordsRequest, decode, encode};
use runtime::sync::oneshot;
use runtime::{Clock, Effects};
use storage::AppendLine;

use crate::mesh::fan_out::Placed;
use crate::partitions::append::{self, Appends, Outcome, append_on, name_offenders};
use crate::partitions::brokers::{PATIENCE, ask_on};
use crate::partitions::read::Part;
use crate::partitions::read::fetched::{Fetched, Limits, enough};
use crate::partitions::read::item::Item;
use crate::partitions::read::partitions::read_all;
use crate::partitions::read::visit::wait_for_more_than;
use crate::peers::Traffic;
use crate::shard::growth::Growth;
use crate::shard::memory::Patience;
use crate::shard::services::ShardServices;

/// A reply, and the record batches that belong to it.
pub(crate) type Answer = (RecordsReply, Vec<Bytes>);

/// How long a leader waits for acknowledgements, records or memory in one call.
pub(crate) const LEADER_WAIT_MAX: Duration = PATIENCE.checked_div(2).expect("the divisor is not 0");

/// Send a request to the leader that the metadata names. A lost connection and a leader that does not respond are
/// REQUEST_TIMED_OUT. The call runs in a task of its own, so the future may be dropped at any time.
pub(crate) async fn call_leader<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: RecordsRequest,
    batch: Bytes,
) -> Answer {
    let Some(leader) = shard.image().partition(request.key).map(|partition| partition.leader) else {
        return failed(ErrorCode::UnknownTopicOrPartition);
    };
    if shard.image().broker(leader).is_none() && leader != shard.identity.node_id {
        return failed(ErrorCode::LeaderNotAvailable);
    }
    let ((sender, answer), here) = (oneshot::channel(), Rc::clone(shard));
    shard.effects.spawn(async move {
        let answer = match leader == here.identity.node_id {
            true => Box::pin(serve(&here, request, batch)).await,
            false => Box::pin(call_broker(&here, leader, request, batch)).await,
        };
        let _abandoned = sender.send(answer);
    });
    answer.await.unwrap_or_else(|_| failed(ErrorCode::RequestTimedOut))
}

async fn call_broker<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    leader: NodeId,
    request: RecordsRequest,
    batch: Bytes,
) -> Answer {
    let traffic = match request.operation {
        RecordsOperation::Append => Traffic::Appends,
        RecordsOperation::Read { .. } => Traffic::Reads,
    };
    match ask_on(shard, traffic, leader, RecordsRequest::envelope(), vec![encode(&request), batch]).await {
        Some((LeaderReply::Response { .. }, body)) => match decode(body) {
            Ok((reply, batches)) => (reply, vec![batches]),
            Err(_) => failed(ErrorCode::RequestTimedOut),
        },
        Some(_) => failed(ErrorCode::UnsupportedVersion),
        None => failed(ErrorCode::RequestTimedOut),
    }
}

/// Respond to the request of another broker; returns the body of the response.
pub(crate) async fn answer_broker<E: Effects>(shard: &Rc<ShardServices<E>>, body: Bytes) -> Vec<Bytes> {
    let (reply, batches) = match decode(body) {
        Ok((request, batch)) => serve(shard, request, batch).await,
        Err(_) => failed(ErrorCode::InvalidRequest),
    };
    std::iter::once(encode(&reply)).chain(batches).collect()
}

async fn serve<E: Effects>(shard: &Rc<ShardServices<E>>, request: RecordsRequest, batch: Bytes) -> Answer {
    let RecordsRequest { key, operation } = request;
    let RecordsOperation::Read { leader_epoch, from, max_bytes, committed_only, wait_ms } = operation else {
        return append_here(shard, key, batch).await;
    };
    let max_bytes = max_bytes as usize;
    let item = Item {
        slot: 0,
        topic_id: key.topic,
        partition: key.partition,
        fetch_offset: from,
        max_bytes,
        current_leader_epoch: leader_epoch,
        last_fetched_epoch: LeaderEpoch::NONE,
        told: None,
        near: None,
    };
    let limits = Limits {
        max_bytes,
        min_bytes: 1,
        committed_only,
        reads_disk: true,
        knows_zstd: true,
        from_followers: false,
        takes_file_ranges: false,
    };
    let wait = Duration::from_millis(wait_ms.into()).min(LEADER_WAIT_MAX);
    let read = move |owner| async move { Box::pin(read_here(&owner, [item], limits, wait)).await };
    shard.call(shard.owner(key.topic, key.partition), read).await
}

/// Check, recompress and append a batch as for a producer with `acks=all`.
async fn append_here<E: Effects>(shard: &Rc<ShardServices<E>>, key: PartitionKey, batch: Bytes) -> Answer {
    let Some(config) = shard.image().topic_by_id(key.topic).map(|topic| shard.replicas.topic_config(topic))
    else {
        return failed(ErrorCode::UnknownTopicOrPartition);
    };
    let (mut batch, mut growth) = (shard.records.check(batch).await, Growth::default());
    if let Some(packing) = config.packing {
        batch =
            growth.repack(&shard.growth, &shard.records, batch, (packing, config.max_message_bytes)).await;
    }
    let _grown = growth.finish();
    let what = append::Item {
        topic_id: key.topic,
        partition: key.partition,
        batch,
        transaction: None,
        may_reorder: false,
    };
    let pass = shard.current.append_gate.pass();
    let owner = shard.owner_for_append(&pass, key.topic, key.partition).await;
    let appends = Appends {
        items: vec![Placed { place: 0, what }],
        line: AppendLine::Short,
        acks: Some(Acks::All),
        timeout: LEADER_WAIT_MAX,
        pass,
    };
    let mut outcomes = append_on(shard, owner, appends).await.await;
    let outcome = match outcomes.remove(0).what {
        Outcome::RecordsRefused(refused) => name_offenders(shard, *refused).await,
        outcome => outcome,
    };
    let reply = match outcome {
        Outcome::Appended { base_offset, .. } => RecordsReply::Appended { base_offset },
        Outcome::Failed { code, message, .. } => RecordsReply::Failed { code: code.code(), message },
        Outcome::RecordsRefused(_) => unreachable!("its records have been named"),
    };
    (reply, Vec::new())
}

/// Read on the shard that owns the partition, and wait there for at most `wait` if there is nothing yet.
async fn read_here<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    item: [Item; 1],
    limits: Limits,
    wait: Duration,
) -> Answer {
    let clock = shard.effects.clock();
    let (deadline, patience) = (clock.now() + wait, Patience::Until(clock.now() + LEADER_WAIT_MAX));
    loop {
        let mut fetched = read_all(shard, &item, limits, patience).await;
        if enough(&fetched, limits) || fetched[0].starved || clock.now() >= deadline || shard.stopping() {
            return answer_of(fetched.remove(0));
        }
        let more = wait_for_more_than(shard, &item, &fetched, limits);
        drop(fetched);
        select(pin!(more.woken()), pin!(clock.sleep_until(deadline))).await;
    }
}

fn answer_of<E: Effects>(fetched: Fetched<E>) -> Answer {
    if fetched.error != ErrorCode::None {
        return failed(fetched.error);
    }
    if fetched.starved {
        return failed(ErrorCode::RequestTimedOut);
    }
    let reply = RecordsReply::Read {
        log_start: model::Offset(fetched.log_start),
        high_watermark: (fetched.high_watermark >= 0).then_some(model::Offset(fetched.high_watermark)),
        aborted: fetched.aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset)).collect(),
    };
    let batches = fetched.parts.into_iter().map(|part| match part {
        Part::Memory(bytes) => bytes,
        Part::File { .. } => unreachable!("no file ranges were asked for"),
    });
    (reply, batches.collect())
}

fn failed(code: ErrorCode) -> Answer {
    (RecordsReply::Failed { code: code.code(), message: None }, Vec::new())
}

/// The code of a reply that is not the expected one, and its message.
pub(crate) fn error_of(reply: RecordsReply) -> (ErrorCode, Option<String>) {
    match reply {
        RecordsReply::Failed { code, message } => {
            (ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError), message)
        }
        RecordsReply::Appended { .. } | RecordsReply::Read { .. } => (ErrorCode::UnknownServerError, None),
    }
}

/// The pauses between attempts: 5 ms, doubling up to 250 ms.
pub(crate) fn retry_pauses() -> impl FnMut() -> Duration {
    let mut next = Duration::from_millis(5);
    move || {
        let pause = next;
        next = (next * 2).min(Duration::from_millis(250));
        pause
    }
}
