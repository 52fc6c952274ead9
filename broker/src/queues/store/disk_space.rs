//! When the disks of a store are too full for publishes.
//!
//! Draining a queue takes writes on `min.insync.replicas` replicas: acknowledgements, checkpoints and the sweep. So publishers are blocked
//! when fewer in-sync replicas than that have space to spare. While enough others have, a replica whose disk is full leaves the ISR.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use runtime::{Clock, Effects};

use super::calls::{self, Question};
use super::handle::Handle;
use super::shared_log::SharedLog;
use crate::mutant::{Mutant, planted};
use crate::shard::services::ShardServices;

/// How often followers are asked while the log grows slowly.
const INTERVAL: Duration = Duration::from_secs(1);

/// Whether publishers must wait, with `backlog_bytes` still to append. A leader whose disk is full also hands the store over, if it can.
pub(super) fn blocks_publishers<E: Effects>(
    log: &SharedLog<E>,
    handle: &Handle,
    backlog_bytes: usize,
) -> bool {
    let is_short = log.manager.is_short_after(backlog_bytes as u64);
    let short_followers = handle.short_followers.borrow();
    let Some(short) = short_followers.as_ref().filter(|short| is_short || !short.is_empty()) else {
        return is_short;
    };
    if planted(Mutant::BlocksForOneFullDisk) {
        return true;
    }
    let has_enough = log.partition.look_at_replica(|replica| {
        let with_space = replica.isr().difference(short).filter(|node| **node != replica.node() || !is_short);
        with_space.count() >= replica.config().min_insync_replicas()
    });
    let is_full = log.manager.spare_space().available <= backlog_bytes as u64;
    if has_enough && is_full {
        log.partition.step_down();
    }
    is_full || !has_enough
}

/// Keep [`Handle::short_followers`] current until the store ends.
pub(super) async fn watch_followers<E: Effects>(
    shard: Rc<ShardServices<E>>,
    handle: Rc<Handle>,
    log: Rc<SharedLog<E>>,
) {
    let (clock, mut short) = (shard.effects.clock(), BTreeSet::new());
    while !handle.has_ended.get() {
        let is_short = log.manager.is_short_after(0);
        if log.unchecked_bytes.take() > 0 || is_short || !short.is_empty() {
            let mut followers = log.partition.look_at_replica(|replica| replica.record().isr.clone());
            followers.remove(&shard.identity.node_id);
            let asked = followers.into_iter().map(async |node| {
                let answer = calls::ask(&shard, node, Question::Space, log.partition.name.partition).await;
                answer.map_or(short.contains(&node), |answer| answer.first() == Some(&1)).then_some(node)
            });
            short = join_all(asked).await.into_iter().flatten().collect();
            let before = handle.short_followers.replace(Some(short.clone()));
            if is_short || before.unwrap_or_default() != short {
                handle.wake.notify_one();
            }
        }
        clock.finish_by(clock.now() + INTERVAL, log.grown.notified()).await;
    }
}
