//! Messages to the other members of the quorum: one connection to each, dialled when there is something to say. What does not
//! get through is dropped, since the quorum says it again.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::NodeId;
use replication::link::{Identity, Purpose};
use replication::quorum::VoterId;
use runtime::sync::Notify;
use runtime::{Clock, Effects};

use crate::metadata::QuorumMember;
use crate::peers::{Dialer, PeerError};

/// Messages that wait for a member; raft has fewer under way.
const WAITING_MAX: usize = 256;

/// The pause after a member could not be reached; it doubles up to the second one.
const REDIAL_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];

/// How long a member that was never reached may take to start before that is worth a warning. A node opens its listeners only after it
/// has been admitted and has loaded its logs.
const STARTUP_GRACE: Duration = Duration::from_secs(10);

/// One for each member that has an endpoint. Lives on shard 0.
pub(super) struct Outboxes<E: Effects> {
    effects: E,
    me: Arc<Identity>,
    dialer: Rc<Dialer>,
    open: RefCell<BTreeMap<VoterId, Rc<Outbox>>>,
    /// Brokers whose machines have refused a connection where they listen.
    refused: Rc<RefCell<BTreeSet<NodeId>>>,
}

struct Outbox {
    member: QuorumMember,
    endpoint: (String, u16),
    waiting: RefCell<VecDeque<Bytes>>,
    changed: Notify,
    is_closed: Cell<bool>,
}

impl<E: Effects> Outboxes<E> {
    /// None yet.
    pub(super) fn new(effects: E, me: Arc<Identity>, dialer: Rc<Dialer>) -> Self {
        Self { effects, me, dialer, open: RefCell::default(), refused: Rc::default() }
    }

    /// Have one for each of `members`, and no others.
    pub(super) fn set_members(&self, members: impl IntoIterator<Item = QuorumMember>) {
        let mut before = self.open.take();
        let mut open = BTreeMap::new();
        for member in members {
            let id = VoterId::of(member.directory).filter(|_| member.directory != self.me.directory);
            let (Some(id), Some(endpoint)) = (id, member.endpoint.clone()) else { continue };
            let outbox = before.remove(&id).filter(|outbox| outbox.member == member);
            let outbox = outbox.unwrap_or_else(|| self.open(member, endpoint));
            open.insert(id, outbox);
        }
        self.open.replace(open);
        before.into_values().for_each(|outbox| outbox.close());
    }

    fn open(&self, member: QuorumMember, endpoint: (String, u16)) -> Rc<Outbox> {
        let (waiting, changed) = (RefCell::default(), Notify::new());
        let outbox = Rc::new(Outbox { member, endpoint, waiting, changed, is_closed: Cell::new(false) });
        let (effects, me, refused) = (self.effects.clone(), Arc::clone(&self.me), Rc::clone(&self.refused));
        self.effects.spawn(deliver(effects, me, Rc::clone(&self.dialer), Rc::clone(&outbox), refused));
        outbox
    }

    /// Have a message sent.
    pub(super) fn send(&self, to: VoterId, message: Bytes) {
        if let Some(outbox) = self.open.borrow().get(&to) {
            let mut waiting = outbox.waiting.borrow_mut();
            if waiting.len() < WAITING_MAX {
                waiting.push_back(message);
                outbox.changed.notify_one();
            }
        }
    }

    /// Send a large message on a connection of its own, since the others must not wait behind it.
    ///
    /// # Errors
    /// It has not got through.
    pub(super) async fn send_apart(&self, to: VoterId, parts: Vec<Bytes>) -> Result<(), PeerError> {
        let outbox = self.open.borrow().get(&to).cloned();
        let Some(outbox) = outbox else {
            return Err(io::Error::from(ErrorKind::NotFound).into());
        };
        let (host, port) = &outbox.endpoint;
        let dialled = self.dialer.dial(
            &self.effects,
            &self.me,
            Purpose::Quorum,
            (host, *port),
            Some(outbox.member.node_id),
        );
        Ok(dialled.await?.send(parts).await?)
    }

    /// The brokers that nobody listens for any more, as found since this was last asked: their processes are gone.
    pub(super) fn take_refused(&self) -> BTreeSet<NodeId> {
        self.refused.take()
    }

    /// Note that a broker is there again.
    pub(super) fn note_alive(&self, node: NodeId) {
        self.refused.borrow_mut().remove(&node);
    }

    /// Close all.
    pub(super) fn close(&self) {
        self.set_members([]);
    }
}

impl Outbox {
    fn close(&self) {
        self.is_closed.set(true);
        self.changed.notify_one();
    }

    /// The next message, or `None` when there will be no more.
    async fn next(&self) -> Option<Bytes> {
        loop {
            if self.is_closed.get() {
                return None;
            }
            let next = self.waiting.borrow_mut().pop_front();
            if next.is_some() {
                return next;
            }
            self.changed.notified().await;
        }
    }
}

async fn deliver<E: Effects>(
    effects: E,
    me: Arc<Identity>,
    dialer: Rc<Dialer>,
    outbox: Rc<Outbox>,
    refused: Rc<RefCell<BTreeSet<NodeId>>>,
) {
    let node = outbox.member.node_id;
    let (host, port) = &outbox.endpoint;
    let [pause_min, pause_max] = REDIAL_PAUSES;
    let mut pause = pause_min;
    let (mut quiet_until, mut has_warned) = (Some(effects.clock().now() + STARTUP_GRACE), false);
    while let Some(first) = outbox.next().await {
        match dialer.dial(&effects, &me, Purpose::Quorum, (host, *port), Some(node)).await {
            Ok(connection) => {
                if has_warned {
                    tracing::info!(%node, host, port, "quorum member is reachable again");
                }
                (pause, quiet_until, has_warned) = (pause_min, None, false);
                let mut next = Some(first);
                while let Some(message) = next {
                    if connection.send(vec![message]).await.is_err() {
                        break;
                    }
                    next = outbox.next().await;
                }
                connection.end();
            }
            Err(error) => {
                if matches!(&error, PeerError::Io(error) if error.kind() == ErrorKind::ConnectionRefused) {
                    refused.borrow_mut().insert(node);
                }
                if !has_warned && quiet_until.is_none_or(|until| effects.clock().now() >= until) {
                    has_warned = true;
                    tracing::warn!(%node, host, port, %error, "quorum member is unreachable");
                }
                pause = (pause * 2).min(pause_max);
                effects.clock().sleep(pause).await;
                // What was said meanwhile is old.
                outbox.waiting.borrow_mut().clear();
            }
        }
    }
}
