//! What this node knows about itself: its cores, disks, quorum and troubles.

use std::rc::Rc;

use ::console::statistics::{Merge, NodeStatus, Quorum};
use model::{NodeId, Offset};
use runtime::Effects;

use super::{Finish, encode, recent};
use crate::controller::LogProgress;
use crate::metadata::QuorumMember;
use crate::queues::store;
use crate::shard::services::ShardServices;

/// The most offline replicas that are named.
const OFFLINE_MAX: usize = 1_000;

pub(super) async fn gather<E: Effects>(shard: &Rc<ShardServices<E>>) -> Finish {
    let mut status = node_status(shard).await;
    let closed = shard.replicas.offline().some(OFFLINE_MAX).into_iter().filter(|it| !it.is_readable);
    status.offline = closed.map(|it| (it.name.topic.to_string(), it.name.partition.0)).collect();
    Box::new(move || encode(&status))
}

/// This node's status, without the names of its offline replicas.
pub(crate) async fn node_status<E: Effects>(shard: &Rc<ShardServices<E>>) -> NodeStatus {
    let parts = shard.call_all(|shard| async move { of_shard(&shard) }).await;
    let (offline, listeners) = (shard.replicas.offline(), &shard.current.guard.security.listeners);
    let mut status = NodeStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime_s: recent(shard).borrow().uptime.as_secs(),
        conditions: [("offline_replicas".to_owned(), offline.count() as u64)].into(),
        certificate_expiry: listeners
            .values()
            .filter_map(|it| Some(it.server.tls.as_ref()?.expires_unix_s()))
            .min(),
        ..NodeStatus::default()
    };
    if let Some(controller) = &shard.controller {
        status.quorum =
            quorum(&controller.current_log_progress(), shard.identity.node_id, controller.is_alone());
        status.conditions.insert("disk_stalled".to_owned(), controller.is_disk_stalled().into());
    }
    parts.into_iter().fold(status, add_shard)
}

fn of_shard<E: Effects>(shard: &Rc<ShardServices<E>>) -> NodeStatus {
    let (stores, recent) = (store::stats(shard), recent(shard));
    let recent = recent.borrow();
    let conditions = recent.conditions.into_iter().chain([("publishers_blocked", stores.blocked)]);
    NodeStatus {
        cores: vec![recent.core()],
        disks: recent.disks(),
        conditions: conditions.map(|(name, count)| (name.to_owned(), count)).collect(),
        queues: stores.queues,
        has_published: recent.has_published,
        ..NodeStatus::default()
    }
}

fn add_shard(mut node: NodeStatus, shard: NodeStatus) -> NodeStatus {
    node.cores.extend(shard.cores);
    node.queues += shard.queues;
    node.has_published |= shard.has_published;
    shard.conditions.into_iter().for_each(|(name, count)| *node.conditions.entry(name).or_default() += count);
    node.conditions.retain(|_, count| *count > 0);
    for disk in shard.disks {
        match node.disks.iter_mut().find(|known| known.path == disk.path) {
            Some(known) => {
                known.logs += disk.logs;
                known.is_full |= disk.is_full;
                known.load.merge(&disk.load);
            }
            None => node.disks.push(disk),
        }
    }
    node
}

fn quorum(progress: &LogProgress, here: NodeId, is_alone: bool) -> Quorum {
    let own = (here.0, Some(progress.log_end.0));
    let member = |(it, end): &(QuorumMember, Option<Offset>)| {
        if it.node_id == here { own } else { (it.node_id.0, end.map(|end| end.0)) }
    };
    Quorum {
        leader: progress.leader.or(is_alone.then_some(here)).map(|leader| leader.0),
        epoch: progress.leader_epoch.0,
        voters: if progress.voters.is_empty() {
            vec![own]
        } else {
            progress.voters.iter().map(member).collect()
        },
        observers: progress.learners.iter().map(member).collect(),
    }
}
