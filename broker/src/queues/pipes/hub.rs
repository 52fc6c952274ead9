//! A shard's switchboard for packets. It only queues them, so no caller is ever called back from inside its call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use model::NodeId;
use queue_types::{Sender, StoreId};
use runtime::sync::{Notify, oneshot};

use super::packet::{Addressee, Packet, Request, Response};

/// Direct replies beyond this many bytes in one outbox are dropped.
const DROPPABLE_BYTES_MAX: usize = 64 << 20;

/// Where a request came from, and so where its responses go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) node: NodeId,
    /// The shard of this broker that made the request or received it.
    pub(super) shard: usize,
    pub(super) path: Path,
}

/// How a shard reaches a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Path {
    Local,
    /// The shard's connection with this number.
    Peer(u64),
}

/// What travels between the shards of a broker.
pub(super) enum Mail {
    Request(Origin, Request),
    Response(Path, u64, Response),
    /// A connection has ended, and with it the links that it carried.
    Hangup(Origin),
}

/// Calls have their own connection, so that they do not wait behind messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Messages,
    Calls,
}

/// Items that one task sends in batches.
pub(super) struct Outbox<T> {
    items: RefCell<Vec<T>>,
    droppable_bytes: Cell<usize>,
    filled: Notify,
}

/// The link that a store on this shard has accepted from a sender.
#[derive(Clone, Copy)]
pub(super) struct Accepted {
    pub(super) origin: Origin,
    pub(super) id: u64,
    pub(super) epoch: i32,
}

type Listener = (Path, Rc<dyn Fn(Response)>);

pub(super) struct Hub {
    /// The origin of this shard's own requests.
    pub(super) here: Origin,
    /// By target shard.
    pub(super) mail: Vec<Rc<Outbox<Mail>>>,
    pub(super) dialed: RefCell<BTreeMap<(NodeId, Traffic), u64>>,
    pub(super) accepted: RefCell<BTreeMap<(StoreId, Sender), Accepted>>,
    connections: RefCell<BTreeMap<u64, Rc<Outbox<Packet>>>>,
    listeners: RefCell<BTreeMap<u64, Listener>>,
    last_id: Cell<u64>,
    pub(super) dropped_replies: Cell<u64>,
}

/// Receives the responses for one link or call until it is dropped.
pub(super) struct Listening {
    hub: Rc<Hub>,
    pub(super) id: u64,
}

impl<T> Outbox<T> {
    fn new() -> Rc<Self> {
        Rc::new(Self { items: RefCell::default(), droppable_bytes: Cell::new(0), filled: Notify::new() })
    }

    const fn is_full_for(&self, droppable_bytes: usize) -> bool {
        droppable_bytes > 0 && self.droppable_bytes.get() >= DROPPABLE_BYTES_MAX
    }

    pub(super) fn push(&self, item: T, droppable_bytes: usize) {
        self.droppable_bytes.update(|bytes| bytes + droppable_bytes);
        let mut items = self.items.borrow_mut();
        items.push(item);
        if items.len() == 1 {
            self.filled.notify_one();
        }
    }

    /// Make `take` return even without items.
    pub(super) fn wake(&self) {
        self.filled.notify_one();
    }

    pub(super) async fn take(&self) -> Vec<T> {
        self.filled.notified().await;
        self.droppable_bytes.set(0);
        self.items.take()
    }
}

impl Hub {
    pub(super) fn new(node: NodeId, shard: usize, shards: usize) -> Self {
        Self {
            here: Origin { node, shard, path: Path::Local },
            mail: (0..shards).map(|_| Outbox::new()).collect(),
            dialed: RefCell::default(),
            accepted: RefCell::default(),
            connections: RefCell::default(),
            listeners: RefCell::default(),
            last_id: Cell::new(0),
            dropped_replies: Cell::new(0),
        }
    }

    fn next_id(&self) -> u64 {
        self.last_id.update(|id| id + 1);
        self.last_id.get()
    }

    /// Await responses over `path`. If that connection ends, the last one is `Broken`.
    pub(super) fn listen(self: &Rc<Self>, path: Path, listener: Rc<dyn Fn(Response)>) -> Listening {
        let id = self.next_id();
        self.listeners.borrow_mut().insert(id, (path, listener));
        Listening { hub: Rc::clone(self), id }
    }

    /// Await one response over `path`.
    pub(super) fn listen_once(self: &Rc<Self>, path: Path) -> (Listening, oneshot::Receiver<Response>) {
        let (sender, response) = oneshot::channel();
        let sender = Cell::new(Some(sender));
        (self.listen(path, Rc::new(move |it| drop(sender.take().map(|to| to.send(it))))), response)
    }

    /// Send a request to a known shard of the broker at the end of `path`.
    pub(super) fn request(&self, path: Path, shard: usize, request: Request) {
        match path {
            Path::Local => self.forward(self.here, Some(shard), request),
            Path::Peer(connection) => {
                self.transmit(connection, Packet::Request(Addressee::Shard(shard), request))
            }
        }
    }

    /// Pass a request to a shard of this broker, or refuse it if there is no such shard.
    pub(super) fn forward(&self, origin: Origin, shard: Option<usize>, request: Request) {
        if let Some(outbox) = shard.and_then(|shard| self.mail.get(shard)) {
            let droppable_bytes = request.droppable_bytes();
            self.push_or_drop(outbox, Mail::Request(origin, request), droppable_bytes);
        } else if let Some(id) = request.id() {
            self.respond(origin, id, Response::Broken);
        }
    }

    fn push_or_drop<T>(&self, outbox: &Outbox<T>, item: T, droppable_bytes: usize) {
        match outbox.is_full_for(droppable_bytes) {
            true => self.dropped_replies.update(|count| count + 1),
            false => outbox.push(item, droppable_bytes),
        }
    }

    pub(super) fn respond(&self, to: Origin, id: u64, response: Response) {
        self.mail[to.shard].push(Mail::Response(to.path, id, response), 0);
    }

    /// Queue a packet on a connection, unless that has ended.
    pub(super) fn transmit(&self, connection: u64, packet: Packet) {
        if let Some(outbox) = self.connections.borrow().get(&connection) {
            let droppable_bytes = match &packet {
                Packet::Request(_, request) => request.droppable_bytes(),
                Packet::Response(..) => 0,
            };
            self.push_or_drop(outbox, packet, droppable_bytes);
        }
    }

    /// Give a response that came over `path` to its listener.
    pub(super) fn deliver(&self, path: Path, id: u64, response: Response) {
        let listener = self.listeners.borrow().get(&id).filter(|(over, _)| *over == path).cloned();
        if let Some((_, listener)) = listener {
            listener(response);
        }
    }

    pub(super) fn add_connection(&self) -> (u64, Rc<Outbox<Packet>>) {
        let (id, outbox) = (self.next_id(), Outbox::new());
        self.connections.borrow_mut().insert(id, Rc::clone(&outbox));
        (id, outbox)
    }

    pub(super) fn remove_connection(&self, id: u64, node: NodeId) {
        self.connections.borrow_mut().remove(&id);
        self.dialed.borrow_mut().retain(|_, dialed| *dialed != id);
        for outbox in &self.mail {
            outbox.push(Mail::Hangup(Origin { node, shard: self.here.shard, path: Path::Peer(id) }), 0);
        }
    }

    /// End the links and calls of a connection that has been removed.
    pub(super) fn hang_up(&self, origin: Origin) {
        self.accepted.borrow_mut().retain(|_, link| link.origin != origin);
        if origin.shard == self.here.shard {
            let is_broken = |_: &u64, (path, _): &mut Listener| *path == origin.path;
            let broken: Vec<_> = self.listeners.borrow_mut().extract_if(.., is_broken).collect();
            broken.into_iter().for_each(|(_, (_, listener))| listener(Response::Broken));
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let _listener = self.hub.listeners.borrow_mut().remove(&self.id);
    }
}
