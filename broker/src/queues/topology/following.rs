//! The broker's follower. It runs on shard 0 and publishes each table to all shards.

use std::cell::RefCell;
use std::future::ready;
use std::rc::Rc;

use ::topology::RoutingTable;
use ::topology::cluster::{Cursor, Follower, Push, Reply, Term};
use runtime::Effects;

use super::calls::retry;
use super::view::view;
use crate::shard::services::ShardServices;

fn follower<E: Effects>(shard: &ShardServices<E>) -> Rc<RefCell<Follower>> {
    shard.extension(RefCell::default)
}

/// Report this broker's exclusive queues to a new leader.
pub(super) fn report<E: Effects>(shard: &ShardServices<E>, term: Term, after: Option<&Cursor>) -> Reply {
    let report = follower(shard).borrow_mut().report(term, shard.identity.node_id.0, after);
    report.map_or_else(|| retry("there is a newer leader"), Reply::Collected)
}

/// Apply records from a leader on another broker.
pub(super) async fn receive<E: Effects>(shard: &Rc<ShardServices<E>>, term: Term, push: Push) -> Reply {
    let is_accepted = follower(shard).borrow_mut().receive(term, push);
    publish(shard, is_accepted).await
}

/// Take the table of a leader on this broker.
pub(super) async fn adopt<E: Effects>(shard: Rc<ShardServices<E>>, term: Term, table: RoutingTable) -> Reply {
    let is_accepted = follower(&shard).borrow_mut().adopt(term, table);
    publish(&shard, is_accepted).await
}

async fn publish<E: Effects>(shard: &Rc<ShardServices<E>>, is_accepted: bool) -> Reply {
    if !is_accepted {
        return retry("there is a newer leader, or earlier records are missing");
    }
    let table = follower(shard).borrow().table().clone();
    let install = move |shard: Rc<ShardServices<E>>| {
        view(&shard).install(table);
        ready(())
    };
    shard.call_all(install).await;
    Reply::Accepted
}
