//! Keeps the routing table on every shard, and changes it through the leader of `__topology`.
//!
//! The decisions are in the `topology` crate. `docs/internals/topology.md` describes the protocol.

mod calls;
mod changes;
mod election;
mod following;
mod leadership;
mod secrets;
mod view;

use std::rc::Rc;

use ::topology::cluster::{Reply, Request};
use ::topology::{Author, decode, encode};
use bytes::Bytes;
use model::NodeId;
use runtime::Effects;

pub(crate) use self::changes::{
    change_at_leader, change_for, current, end_sessions, ensure_topics, release, remove_closed,
};
use self::election::leadership;
pub(crate) use self::view::{View, view};
use crate::mutant::probe::probe;
use crate::shard::services::ShardServices;

/// Start this shard's tasks. Until `__topology` exists, they only wait for metadata changes.
pub(crate) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    shard.effects.spawn(view::keep_current(Rc::clone(shard)));
    shard.effects.spawn(election::lead_when_elected(Rc::clone(shard)));
}

/// Respond to a call from a shard of any broker.
pub(crate) async fn serve<E: Effects>(shard: Rc<ShardServices<E>>, _from: NodeId, request: Bytes) -> Bytes {
    let reply = match decode(&request).or_else(|_| decode(&request).map(|request| (request, None))) {
        Ok((request, author)) => respond(&shard, request, author).await,
        Err(error) => Some(Reply::Retry(error.to_string())),
    };
    encode(
        &reply
            .unwrap_or_else(|| calls::retry("the leader of __topology is loading, or waiting for a broker")),
    )
}

/// `None` if the request is for a leader that does not serve here.
async fn respond<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    request: Request,
    author: Option<Author>,
) -> Option<Reply> {
    Some(match request {
        Request::Change { epoch, gateway, number, change } => {
            leadership(shard, epoch)?.change(gateway, number, &change, author.as_ref()).await
        }
        Request::CatchUp { epoch, metadata_end } => leadership(shard, epoch)?.catch_up(metadata_end).await,
        Request::Collect { term, after } => following::report(shard, term, after.as_ref()),
        Request::Push { .. } if probe().is_some_and(|it| it.loses_topology(shard.identity.node_id)) => {
            return None;
        }
        Request::Push { term, push } => following::receive(shard, term, push).await,
    })
}
