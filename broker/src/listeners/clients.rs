//! Lists and closes the client connections of a shard for an operator, whatever their protocol.

use std::rc::Rc;

use client::connections::{Filter, Listed};
use runtime::{Clock, Effects, yield_now};

use super::connections::Connections;
use crate::shard::services::ShardServices;

const CONNECTIONS_PER_TURN: usize = 512;

/// Count the connections that a filter selects, except the one with the id `skipped`. With a `reason` they are closed, and otherwise up to
/// `places` of them are listed.
pub(crate) async fn visit<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    filter: &Filter,
    skipped: Option<u64>,
    reason: Option<&str>,
    places: usize,
) -> Listed {
    let mut listed = Listed::default();
    let Some(all) = shard.current.connections().and_then(|it| it.downcast::<Connections>().ok()) else {
        return listed;
    };
    for some in all.others(skipped).chunks(CONNECTIONS_PER_TURN) {
        for open in some {
            let Some(connection) = open.describe_client().filter(|it| filter.matches(it)) else { continue };
            listed.total += 1;
            if let Some(reason) = reason {
                if let Some(left_out) = all.closing_lines.next(shard.effects.clock().now()) {
                    let (peer, client) = open.client();
                    tracing::info!(%peer, %client, reason, left_out, "an operator closes a connection");
                }
                open.close_for(reason);
            } else if listed.connections.len() < places {
                listed.connections.push(connection);
            }
        }
        yield_now().await;
    }
    listed
}
