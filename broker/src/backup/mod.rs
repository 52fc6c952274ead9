//! Takes recovery points of the whole cluster, and restores one. docs/internals/backup.md describes the design.

pub(crate) mod api;
mod attempt;
mod calls;
mod leaders;
pub(crate) mod operator;
mod restore;
mod schedule;
pub(crate) mod verification;

use std::rc::Rc;

use client::cluster::Diagnosis;
use runtime::Effects;

pub(crate) use self::calls::answer_node;
pub(crate) use self::restore::{start_loader, until_restored};
use crate::config::remote::RESTORE_FROM;
use crate::controller::Controller;
use crate::health::Kind;
use crate::replicas::tier::NO_BUCKET;
use crate::shard::services::ShardServices;

/// Start the tasks of shard 0. A restore waits for at least `brokers_min` brokers. Without a bucket there is no task.
pub(crate) fn start<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    brokers_min: usize,
) {
    if let Some(remote) = shard.replicas.tiers().remote.get() {
        shard.effects.spawn(schedule::run(Rc::clone(shard), Rc::clone(controller), Rc::clone(remote)));
    }
    restore::start(shard, controller, brokers_min);
}

/// The problems of a node whose settings lack a bucket that the cluster needs.
pub(crate) fn missing_bucket<E: Effects>(shard: &ShardServices<E>) -> impl Iterator<Item = Diagnosis> {
    let (config, image, node) = (shard.config(), shard.image(), shard.identity.node_id.0);
    let own = (config.remote().is_none() && !config.backup_interval().is_zero())
        .then(|| Diagnosis::new(Kind::BackupFailing, node).with_cause("", None, NO_BUCKET));
    let source =
        image.restore().filter(|it| it.needs_source() && config.restore_source().is_none()).map(|it| {
            let cause =
                format!("the restore is not complete; restart this node with {RESTORE_FROM}={}", it.url);
            Diagnosis::new(Kind::RestoreFailing, node).with_cause("", None, &cause)
        });
    own.into_iter().chain(source)
}
