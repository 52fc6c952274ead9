//! What a shard asks of any broker, its own included: coordinators and leaders of each other.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use model::NodeId;
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use super::groups::{self, group_error_code};
use crate::coordination::groups::Request;
use crate::partitions::transactions::{markers, verification};
use crate::peers::Dialer;
use crate::peers::{RequestLine, Traffic};
use crate::shard::services::ShardServices;

/// How long another broker may take. It answers within the half of that, whatever it waits for.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

/// Ask a broker, which may be this one. `None` if it is not known what has become of that.
pub(crate) async fn ask_broker<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    request: LeaderRequest,
) -> Option<LeaderReply> {
    if node == shard.identity.node_id {
        return serve(shard, request).await;
    }
    ask_on(shard, Traffic::Control, node, request, Vec::new()).await.map(|(reply, _)| reply)
}

/// Send another broker a request with a body, over its connection for this traffic. `None` if the outcome is unknown.
pub(crate) async fn ask_on<E: Effects>(
    shard: &ShardServices<E>,
    traffic: Traffic,
    node: NodeId,
    request: LeaderRequest,
    body: Vec<Bytes>,
) -> Option<(LeaderReply, Bytes)> {
    let first = shard.image().broker(node)?.endpoints.first().cloned();
    let new = || {
        Rc::new(RequestLine::with_dialer(
            shard.effects.clone(),
            shard.identity.clone(),
            Rc::new(Dialer::new(&shard.config())),
        ))
    };
    let line = shard.lines.borrow_mut().entry(node).or_insert_with(new).for_traffic(traffic);
    let endpoint =
        first.inspect(|it| line.dialer.learn(&it.listener, &it.host, it.port)).map(|it| (it.host, it.port));
    let clock = shard.effects.clock();
    let (began, sent_bytes) = (clock.now(), body.iter().map(Bytes::len).sum::<usize>());
    let deadline = || began + PATIENCE + transfer_time(sent_bytes + line.arriving_bytes());
    let mut asked = pin!(line.ask_in_parts((node, endpoint), request, body));
    while clock.now() < deadline() {
        if let Some(answer) = clock.finish_by(deadline(), asked.as_mut()).await {
            return answer.ok();
        }
    }
    line.end();
    None
}

/// The additional time for a large request or answer: a second for each whole MiB.
const fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes >> 20) as u64)
}

/// Do that for a broker; `None` if it takes too long, or something else is asked.
pub(crate) async fn serve<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: LeaderRequest,
) -> Option<LeaderReply> {
    match request {
        LeaderRequest::Verify { transactional_id, producer, partitions, adds } => {
            let (clock, asked) = (
                shard.effects.clock(),
                Box::pin(verification::answer(shard, &transactional_id, producer, &partitions, adds)),
            );
            Some(LeaderReply::Verified {
                tickets: clock.finish_by(clock.now() + PATIENCE / 2, asked).await??,
            })
        }
        LeaderRequest::Mark { marker, ticket, partitions } => {
            let partitions =
                partitions.into_iter().map(|(key, epoch)| (Ok((key.topic, key.partition)), epoch));
            Some(LeaderReply::Marked { codes: markers::write(shard, marker, Some(ticket), partitions).await })
        }
        LeaderRequest::Backlogs { positions } => Some(super::lag::backlogs(shard, positions).await),
        LeaderRequest::Share { write } => {
            let (clock, group_id) = (shard.effects.clock(), write.group_id.clone());
            let asked = Box::pin(groups::ask(shard, &group_id, Request::ShareState(*write)));
            let state = clock.finish_by(clock.now() + PATIENCE / 2, asked).await?.into_share_state();
            Some(LeaderReply::Shared { state: state.map_err(|error| group_error_code(error).code()) })
        }
        _ => None,
    }
}
