//! Closes connections whose virtual host is deleted or whose login is revoked. One task does this for a whole
//! shard, so that a change of the topology wakes no connection.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use runtime::{Clock, Effects, yield_now};

use crate::queues::registry::{self, Client, Registration};
use crate::queues::topology;
use crate::shard::services::ShardServices;

const LOGIN_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// With many connections the period grows, so that an idle broker stays idle.
const PERIOD_PER_LOGIN: Duration = Duration::from_micros(100);
const LOGINS_PER_TURN: u32 = 512;

#[derive(Default)]
struct Watch {
    /// The virtual hosts that have had connections.
    vhosts: RefCell<BTreeSet<String>>,
    is_running: Cell<bool>,
}

/// Keeps an open connection watched, and listed for operators.
pub(crate) struct Watched {
    _registration: Registration,
}

impl Watched {
    pub(crate) fn new<E: Effects>(
        shard: &Rc<ShardServices<E>>,
        client: Weak<dyn Client>,
        vhost: &str,
    ) -> Self {
        let watch = shard.extension(Watch::default);
        watch.vhosts.borrow_mut().insert(vhost.into());
        if !watch.is_running.replace(true) {
            shard.effects.spawn(watch.run(Rc::clone(shard)));
        }
        Self { _registration: registry::register(shard, client) }
    }
}

impl Watch {
    async fn run<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>) {
        let (clock, view) = (shard.effects.clock(), topology::view(&shard));
        let mut check_at = clock.now() + LOGIN_CHECK_PERIOD;
        while registry::clients(&shard).next().is_some() {
            let table = view.routable(&shard);
            let is_deleted =
                move |name: &String| table.as_ref().is_some_and(|table| table.vhost(name).is_none());
            let deleted: BTreeSet<_> = self.vhosts.borrow_mut().extract_if(.., is_deleted).collect();
            if deleted.is_empty() && clock.now() < check_at {
                clock.finish_by(check_at, pin!(view.changed())).await;
            } else {
                let count = check_clients(&shard, &deleted).await;
                check_at = clock.now() + LOGIN_CHECK_PERIOD.max(PERIOD_PER_LOGIN * count);
            }
        }
        self.is_running.set(false);
    }
}

/// Returns how many there are.
async fn check_clients<E: Effects>(shard: &ShardServices<E>, deleted_vhosts: &BTreeSet<String>) -> u32 {
    let mut count = 0_u32;
    for client in registry::clients(shard) {
        let Some((user, vhost)) = client.login() else { continue };
        if deleted_vhosts.contains(vhost) {
            client.close(&format!("vhost '{vhost}' is deleted"));
        } else if let Some(reason) = user.revoked(shard, vhost) {
            client.close(reason);
        }
        count += 1;
        if count.is_multiple_of(LOGINS_PER_TURN) {
            yield_now().await;
        }
    }
    count
}
