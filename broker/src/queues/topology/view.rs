//! One shard's routing table, and whether the shard may route by it.
//!
//! The leader waits only for unfenced brokers. A broker is fenced only after its lease has ended, and unfenced only after it has seen
//! its own fencing. So a shard has every answered change if it holds the lease and has caught up since it was last fenced.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;

use ::topology::RoutingTable;
use ::topology::cluster::{Reply, Request};
use futures_util::future::select;
use model::BrokerEpoch;
use queue_types::TableVersion;
use runtime::sync::Notify;
use runtime::{Clock, Effects};

use super::calls::{RETRY_PAUSE, call_leader, log_key, unless_metadata};
use crate::mutant::backup;
use crate::mutant::{Mutant, planted};
use crate::shard::services::ShardServices;

/// The topology as one shard knows it.
#[derive(Default)]
pub(crate) struct View {
    table: RefCell<Rc<RoutingTable>>,
    /// The registration in which the shard has caught up, unless the broker has been fenced since.
    caught_up: Cell<Option<BrokerEpoch>>,
    changed: Notify,
    /// A caller could not route, and expects `changed` when it can.
    stalled: Notify,
}

/// This shard's view.
pub(crate) fn view<E: Effects>(shard: &ShardServices<E>) -> Rc<View> {
    shard.extension(View::default)
}

/// The epoch of this broker's registration, unless it is fenced.
fn registration<E: Effects>(shard: &ShardServices<E>) -> Option<BrokerEpoch> {
    shard.image().broker(shard.identity.node_id).filter(|own| !own.is_fenced).map(|own| own.epoch)
}

impl View {
    /// The table, if it has every change that any client has been told of.
    pub(crate) fn routable<E: Effects>(&self, shard: &ShardServices<E>) -> Option<Rc<RoutingTable>> {
        if self.is_current(shard) {
            return Some(self.newest());
        }
        self.stalled.notify_one();
        None
    }

    /// Whether [`Self::routable`] would return the table.
    pub(crate) fn is_current<E: Effects>(&self, shard: &ShardServices<E>) -> bool {
        self.caught_up.get().is_some_and(|epoch| registration(shard) == Some(epoch))
            && !shard.replicas.may_lag()
            && (shard.replicas.has_lease() || planted(Mutant::RoutesWithoutLease))
    }

    /// The newest table, which may be out of date. Its version never falls.
    pub(crate) fn newest(&self) -> Rc<RoutingTable> {
        Rc::clone(&self.table.borrow())
    }

    /// Wait for the next table, or until the shard may route again.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Wait until the table has at least this version.
    pub(crate) async fn reached(&self, version: TableVersion) {
        while self.newest().version() < version {
            self.changed().await;
        }
    }

    pub(super) fn install(&self, table: RoutingTable) {
        if table.version() > self.newest().version() {
            self.table.replace(Rc::new(table));
            self.changed.notify_all();
        }
    }
}

/// Catch up after every registration and unfencing.
pub(super) async fn keep_current<E: Effects>(shard: Rc<ShardServices<E>>) {
    let view = view(&shard);
    while !shard.stopping() {
        let Some(epoch) = registration(&shard) else {
            shard.current.image_changed().await;
            continue;
        };
        let serving = pin!(async {
            Box::pin(catch_up(&shard, &view)).await;
            view.caught_up.set(Some(epoch));
            view.changed.notify_all();
            announce_renewals(&shard, &view).await;
        });
        if unless_metadata(&shard, || registration(&shard) != Some(epoch), serving).await.is_none() {
            view.caught_up.set(None);
        }
    }
}

/// Return once the leader waits for this broker, and the shard has all that was answered before.
async fn catch_up<E: Effects>(shard: &Rc<ShardServices<E>>, view: &View) {
    // A restore brings a table that no change announces, so its topic must be there first.
    while shard.replicas.is_restoring()
        && shard.image().restore().is_none_or(|it| it.imported.is_some())
        && !backup::planted(backup::Mutant::RoutesBeforeImport)
    {
        shard.effects.clock().sleep(RETRY_PAUSE).await;
    }
    // Without the topic, every future leader starts from metadata that has this registration.
    if log_key(&shard.image()).is_none() {
        return;
    }
    let metadata_end =
        shard.call_controller(|_, controller| async move { controller.committed_offset().0 }).await;
    loop {
        if let Reply::Committed(version) =
            call_leader(shard, |epoch| Request::CatchUp { epoch, metadata_end }).await
        {
            return view.reached(version).await;
        }
        let pause = pin!(shard.effects.clock().sleep(RETRY_PAUSE));
        select(pause, pin!(view.changed())).await;
    }
}

/// Wake the callers that found the lease expired, once it is renewed.
async fn announce_renewals<E: Effects>(shard: &ShardServices<E>, view: &View) {
    while !shard.stopping() {
        view.stalled.notified().await;
        while !view.is_current(shard) && !shard.stopping() {
            shard.effects.clock().sleep(RETRY_PAUSE).await;
        }
        view.changed.notify_all();
    }
}
