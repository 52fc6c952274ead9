//! A sender's link to a store, which follows the store from leader to leader.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use model::{LeaderEpoch, NodeId};
use queue_types::{FromStore, Sender, StoreId, ToStore};
use runtime::sync::Notify;
use runtime::{Clock, Effects};

use super::hub::{Hub, Path, Traffic};
use super::is_gone;
use super::packet::{Addressee, LinkName, Request, Response};
use super::peers::path_to;
use super::routing::{hub, send};
use crate::queues::store;
use crate::shard::services::ShardServices;

/// The pause between attempts doubles within these limits. A metadata change ends it early.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// What a link reports to its sender.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    /// The store's leader has accepted the link. The sender resumes its pipe now.
    Connected,
    /// The last frames and events may be lost. `Connected` or `Gone` follows.
    Broken,
    Events(Vec<FromStore>),
    /// The store was local to a broker that has restarted or is fenced. Nothing follows.
    Gone,
}

/// Carries frames to a store and events back, in order, until it is dropped.
pub(crate) struct Link(Rc<Shared>);

struct Shared {
    hub: Rc<Hub>,
    from: Sender,
    epoch: i32,
    store: StoreId,
    attempt: Cell<Option<Attempt>>,
    is_dropped: Cell<bool>,
    changed: Notify,
    on_event: Box<dyn Fn(LinkEvent)>,
}

#[derive(Clone, Copy)]
struct Attempt {
    link: LinkName,
    path: Path,
    /// The store's shard, once it has accepted.
    shard: Option<usize>,
    is_broken: bool,
}

impl Link {
    /// Start connecting. A sending store gives its leader `epoch`, so that a deposed leader cannot displace its successor.
    pub(crate) fn open<E: Effects>(
        shard: &Rc<ShardServices<E>>,
        from: Sender,
        epoch: i32,
        to: StoreId,
        on_event: impl Fn(LinkEvent) + 'static,
    ) -> Self {
        let shared = Rc::new(Shared {
            hub: hub(shard),
            from,
            epoch,
            store: to,
            attempt: Cell::new(None),
            is_dropped: Cell::new(false),
            changed: Notify::new(),
            on_event: Box::new(on_event),
        });
        shard.effects.spawn(Rc::clone(&shared).follow(Rc::clone(shard)));
        Self(shared)
    }

    /// Send frames, or drop them if the link is not connected.
    pub(crate) fn send(&self, frames: Vec<ToStore>) {
        if let Some(Attempt { link, path, shard: Some(shard), is_broken: false }) = self.0.attempt.get()
            && !frames.is_empty()
        {
            self.0.hub.request(path, shard, Request::Frames { link, frames });
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.0.is_dropped.set(true);
        self.0.changed.notify_one();
    }
}

impl Shared {
    async fn follow<E: Effects>(self: Rc<Self>, shard: Rc<ShardServices<E>>) {
        let (clock, mut pause) = (shard.effects.clock(), PAUSE_MIN);
        while !self.is_dropped.get() {
            if is_gone(&shard.image(), self.store) {
                return self.report(LinkEvent::Gone);
            }
            let leader = self.leader(&shard);
            if let Some(leader) = leader
                && self.connect(&shard, leader).await
            {
                self.report(LinkEvent::Broken);
                pause = PAUSE_MIN;
            }
            let moved = clock.finish_by(clock.now() + pause, pin!(self.moved_from(&shard, leader))).await;
            pause = moved.map_or((pause * 2).min(PAUSE_MAX), |()| PAUSE_MIN);
        }
    }

    fn leader<E: Effects>(&self, shard: &ShardServices<E>) -> Option<(NodeId, LeaderEpoch)> {
        let image = shard.image();
        store::leader(&image, self.store).filter(|_| !is_gone(&image, self.store))
    }

    async fn moved_from<E: Effects>(&self, shard: &ShardServices<E>, leader: Option<(NodeId, LeaderEpoch)>) {
        while self.leader(shard) == leader {
            shard.current.image_changed().await;
        }
    }

    /// Stay linked to `leader` for as long as possible. Returns whether it had accepted.
    async fn connect<E: Effects>(
        self: &Rc<Self>,
        shard: &Rc<ShardServices<E>>,
        leader: (NodeId, LeaderEpoch),
    ) -> bool {
        let (path, to) = (path_to(shard, leader.0, Traffic::Messages), Addressee::Store(self.store));
        let this = Rc::clone(self);
        let listening = self.hub.listen(path, Rc::new(move |response| this.receive(response)));
        let link = LinkName { store: self.store, from: self.from, id: listening.id };
        self.attempt.set(Some(Attempt { link, path, shard: None, is_broken: false }));
        send(shard, path, to, Request::Connect { link, epoch: self.epoch });
        let ended = pin!(async {
            while !self.is_dropped.get() && self.attempt.get().is_some_and(|it| !it.is_broken) {
                self.changed.notified().await;
            }
        });
        select(ended, pin!(self.moved_from(shard, Some(leader)))).await;
        let accepted_by = self.attempt.take().and_then(|attempt| attempt.shard);
        send(shard, path, accepted_by.map_or(to, Addressee::Shard), Request::Disconnect { link });
        accepted_by.is_some()
    }

    fn receive(&self, response: Response) {
        let Some(attempt) = self.attempt.get().filter(|attempt| !attempt.is_broken) else { return };
        match response {
            Response::Connected { shard } => {
                self.attempt.set(Some(Attempt { shard: Some(shard), ..attempt }));
                self.report(LinkEvent::Connected);
            }
            Response::Events(events) => self.report(LinkEvent::Events(events)),
            Response::Broken | Response::Returned(_) => {
                self.attempt.set(Some(Attempt { is_broken: true, ..attempt }));
                self.changed.notify_one();
            }
        }
    }

    fn report(&self, event: LinkEvent) {
        if !self.is_dropped.get() {
            (self.on_event)(event);
        }
    }
}
