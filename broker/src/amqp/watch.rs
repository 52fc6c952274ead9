//! Closes connections whose virtual host is deleted or whose login is revoked. One task does this for a whole
//! shard, so that a change of the topology wakes no connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects, yield_now};

use super::handle::Handle;
use crate::queues::registry::{self, Client, Registration};
use crate::queues::topology;
use crate::shard::services::ShardServices;

const LOGIN_CHECK_PERIOD: Duration = Duration::from_secs(2);
const LOGINS_PER_TURN: usize = 512;

#[derive(Default)]
struct Watch {
    /// By virtual host and connection id.
    open: RefCell<BTreeMap<String, BTreeMap<u64, Rc<Handle>>>>,
    is_running: Cell<bool>,
}

/// Keeps an open connection watched, and listed for operators.
pub(super) struct Watched {
    watch: Rc<Watch>,
    vhost: String,
    id: u64,
    _registration: Registration,
}

impl Watched {
    pub(super) fn new<E: Effects>(shard: &Rc<ShardServices<E>>, handle: &Rc<Handle>, vhost: &str) -> Self {
        let (watch, id) = (shard.extension(Watch::default), handle.session.connection_id);
        watch.open.borrow_mut().entry(vhost.into()).or_default().insert(id, Rc::clone(handle));
        if !watch.is_running.replace(true) {
            shard.effects.spawn(Rc::clone(&watch).run(Rc::clone(shard)));
        }
        let registration = registry::register(shard, Rc::<Handle>::downgrade(handle));
        Self { watch, vhost: vhost.into(), id, _registration: registration }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        let mut open = self.watch.open.borrow_mut();
        let Some(handles) = open.get_mut(&self.vhost) else { return };
        handles.remove(&self.id);
        if handles.is_empty() {
            open.remove(&self.vhost);
        }
    }
}

impl Watch {
    async fn run<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>) {
        let (clock, view) = (shard.effects.clock(), topology::view(&shard));
        let mut check_at = clock.now() + LOGIN_CHECK_PERIOD;
        while !self.open.borrow().is_empty() {
            if let Some(table) = view.routable(&shard) {
                for (vhost, handles) in
                    self.open.borrow().iter().filter(|(name, _)| table.vhost(name).is_none())
                {
                    handles.values().for_each(|handle| handle.close(&format!("vhost '{vhost}' is deleted")));
                }
            }
            clock.finish_by(check_at, pin!(view.changed())).await;
            if clock.now() >= check_at {
                self.check_logins(&shard).await;
                check_at = clock.now() + LOGIN_CHECK_PERIOD;
            }
        }
        self.is_running.set(false);
    }

    async fn check_logins<E: Effects>(&self, shard: &ShardServices<E>) {
        let handles: Vec<_> = self.open.borrow().values().flat_map(BTreeMap::values).cloned().collect();
        for batch in handles.chunks(LOGINS_PER_TURN) {
            for handle in batch {
                if let Some(reason) =
                    handle.user.get().and_then(|user| user.revoked(shard, handle.vhost.get()?))
                {
                    handle.close(reason);
                }
            }
            yield_now().await;
        }
    }
}
