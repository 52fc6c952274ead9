//! Requests to another broker: one connection, on which answers come in any order.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::lock::Mutex;
use model::NodeId;
use replication::link::{Identity, LeaderReply, LeaderRequest, LinkError, Purpose, decode, encode};
use runtime::Effects;
use runtime::sync::oneshot;

use crate::peers::{Dialer, PeerConnection, PeerError};
use crate::transport::Channel;

/// A broker, and where it is if that is known.
type Peer = (NodeId, Option<(String, u16)>);

/// The way to one broker at a time: who asks another one ends that to the last.
pub struct RequestLine<E: Effects> {
    effects: E,
    me: Arc<Identity>,
    pub(crate) dialer: Rc<Dialer>,
    current: Mutex<Option<Rc<Line<E>>>>,
    /// Further connections, for traffic that must not delay the requests on this one.
    others: RefCell<BTreeMap<Traffic, Rc<Self>>>,
}

/// Kinds of requests that have a connection each, so that waiting reads and large batches delay neither each other nor transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Traffic {
    Control,
    Appends,
    Reads,
}

struct Line<E: Effects> {
    peer: Peer,
    connection: PeerConnection<E, Channel<E>>,
    next_id: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<(LeaderReply, Bytes)>>>,
    sending: Mutex<()>,
    has_ended: Cell<bool>,
}

impl<E: Effects> RequestLine<E> {
    /// No connection yet.
    pub fn new(effects: E, me: Arc<Identity>) -> Self {
        Self::with_dialer(effects, me, Rc::default())
    }

    /// The same with the security of the other node's listener.
    pub(crate) fn with_dialer(effects: E, me: Arc<Identity>, dialer: Rc<Dialer>) -> Self {
        Self { effects, me, dialer, current: Mutex::new(None), others: RefCell::default() }
    }

    /// The line for one kind of traffic. Control requests use this one.
    pub(crate) fn for_traffic(self: &Rc<Self>, traffic: Traffic) -> Rc<Self> {
        if traffic == Traffic::Control {
            return Rc::clone(self);
        }
        let new = || {
            Rc::new(Self::with_dialer(self.effects.clone(), Arc::clone(&self.me), Rc::clone(&self.dialer)))
        };
        Rc::clone(self.others.borrow_mut().entry(traffic).or_insert_with(new))
    }

    /// Send `request` to `peer`, and wait for what becomes of it. Who gives that up has to [end](RequestLine::end) the line.
    ///
    /// # Errors
    /// [`PeerError`]: it is not known whether it has arrived.
    pub async fn ask(
        &self,
        peer: Peer,
        request: LeaderRequest,
        body: Bytes,
    ) -> Result<(LeaderReply, Bytes), PeerError> {
        self.ask_in_parts(peer, request, vec![body]).await
    }

    /// As [`RequestLine::ask`], with a body in parts that are not copied.
    pub(crate) async fn ask_in_parts(
        &self,
        peer: Peer,
        request: LeaderRequest,
        mut parts: Vec<Bytes>,
    ) -> Result<(LeaderReply, Bytes), PeerError> {
        let line = self.line(peer).await?;
        let id = line.next_id.get();
        line.next_id.set(id + 1);
        let (sender, answer) = oneshot::channel();
        line.waiting.borrow_mut().insert(id, sender);
        parts.insert(0, encode(&(id, request)));
        let sent = {
            let _sending = line.sending.lock().await;
            line.connection.send(parts).await
        };
        if let Err(error) = sent {
            line.end();
            return Err(error.into());
        }
        answer.await.map_err(|_| io::Error::from(io::ErrorKind::ConnectionReset).into())
    }

    /// How many bytes of an incomplete answer have arrived.
    pub(crate) fn arriving_bytes(&self) -> usize {
        let current = self.current.try_lock();
        current.as_deref().and_then(Option::as_ref).map_or(0, |line| line.connection.arriving_bytes())
    }

    /// End the connection, if there is one. Who waits for an answer asks again.
    pub fn end(&self) {
        // One that is being dialled finds out itself.
        if let Some(line) = self.current.try_lock().and_then(|mut current| current.take()) {
            line.end();
        }
    }

    async fn line(&self, peer: Peer) -> Result<Rc<Line<E>>, PeerError> {
        let mut current = self.current.lock().await;
        if let Some(line) = current.as_ref().filter(|line| line.peer == peer && !line.has_ended.get()) {
            return Ok(Rc::clone(line));
        }
        if let Some(former) = current.take() {
            former.end();
        }
        let endpoint = peer.1.clone();
        let (host, port) = endpoint.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let dialled =
            self.dialer.dial(&self.effects, &self.me, Purpose::Requests, (&host, port), Some(peer.0));
        let line = Rc::new(Line {
            peer,
            connection: dialled.await?,
            next_id: Cell::new(0),
            waiting: RefCell::default(),
            sending: Mutex::new(()),
            has_ended: Cell::new(false),
        });
        let receiver = Rc::clone(&line);
        self.effects.spawn(async move {
            // Why it has ended the next request will find out.
            let _ended = receiver.receive().await;
            receiver.end();
        });
        Ok(Rc::clone(current.insert(line)))
    }
}

impl<E: Effects> Line<E> {
    async fn receive(&self) -> Result<(), PeerError> {
        loop {
            let frame = self.connection.recv().await?;
            let ((id, reply), response): ((u64, LeaderReply), _) = decode(frame).map_err(LinkError::from)?;
            let waiting = self.waiting.borrow_mut().remove(&id);
            if let Some(waiting) = waiting {
                let _gone = waiting.send((reply, response));
            }
        }
    }

    fn end(&self) {
        self.has_ended.set(true);
        self.connection.end();
        // Outside of the borrow: whoever waits may ask again at once.
        let waiting = self.waiting.take();
        drop(waiting);
    }
}
