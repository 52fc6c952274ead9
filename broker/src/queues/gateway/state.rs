//! The pipes and clients of one gateway. It does no I/O: the driver carries its frames.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use ::topology::mqtt::FanOut;
use queue_engine::pipe::{ClientId, Output, Pipe};
use queue_types::{
    Command, ConsumerId, FromStore, Message, Outcome, QueueId, QueueRef, Settlement, StoreId, TableVersion,
    ToStore,
};
use runtime::hash::HashMap;
use runtime::sync::{Notify, oneshot};

use super::announcements::Announcements;
use super::claims::Connecting;
use super::consuming::Subscription;
use super::inbox::{Inbox, Obstacle};
use super::outlets::Outlets;
use super::publishing::TopicToken;
use super::{Confirm, Consumer, Event};
use crate::mutant::{Mutant, planted};
use crate::queues::pipes::LinkEvent;

/// The pipes of a gateway share its publish credit equally, within these limits.
const PIPE_CREDIT_BYTES_MIN: usize = 32 << 10;
const PIPE_CREDIT_BYTES_MAX: usize = 4 << 20;

/// Receives the outcome of a command. It is cancelled if the pipe is lost.
pub(super) type Awaited = oneshot::Receiver<Option<Outcome>>;

/// Where the answer to a command goes.
pub(super) enum Token {
    Confirm(Confirm),
    Caller(oneshot::Sender<Option<Outcome>>),
    /// As `Caller`, for a `Get` from this queue. An entry that the caller no longer wants is returned.
    Get(Box<(QueueRef, oneshot::Sender<Option<Outcome>>)>),
    /// A change of this consumer's prefetch.
    Prefetch(ConsumerId),
    /// The outcome goes to the inbox with this tag.
    Tag(u64),
    Connect(Box<Connecting>),
    /// One of several commands with a common answer.
    Part(Rc<Joint>),
}

/// The common answer, which is given when its last reference completes.
pub(super) struct Joint {
    token: Cell<Option<Token>>,
    has_failed: Cell<bool>,
}

struct OpenPipe {
    pipe: Pipe<Token>,
    is_dirty: bool,
    /// Its store has sent something since the last tick, or it was opened since.
    has_news: bool,
    /// The clients whose publishes wait for credit.
    waiters: BTreeSet<ClientId>,
    watchers: BTreeSet<ClientId>,
    /// Disconnected clients whose publishes wait. The pipe drops those of all of them in one pass.
    abandoned: Vec<ClientId>,
}

#[derive(Default)]
pub(super) struct State {
    pipes: BTreeMap<StoreId, OpenPipe>,
    /// The pipes that may have frames to send.
    dirty: Vec<StoreId>,
    last_id: u64,
    /// The limit on unanswered publishes to stores, and again to topics.
    pub(super) credit_bytes: usize,
    pub(super) clients: HashMap<ClientId, Box<Inbox>>,
    pub(super) subscriptions: HashMap<ConsumerId, Subscription>,
    pub(super) reply_addresses: BTreeMap<QueueId, (StoreId, ClientId)>,
    pub(super) to_topics: Vec<(Arc<str>, Message, TopicToken)>,
    pub(super) topic_bytes: usize,
    /// Each has its publisher, if that waits until the receiver has memory for more.
    pub(super) replies: Vec<(QueueRef, Message, Option<ClientId>)>,
    pub(super) fan_out: FanOut,
    pub(super) outlets: Outlets,
    pub(super) announcements: Announcements,
    /// Wakes the driver.
    pub(super) has_work: Rc<Notify>,
}

impl Token {
    pub(super) fn caller() -> (Self, Awaited) {
        let (sender, awaited) = oneshot::channel();
        (Self::Caller(sender), awaited)
    }

    /// The creator must complete its own reference too, after it has handed out the parts.
    pub(super) fn split(self) -> Rc<Joint> {
        Rc::new(Joint { token: Cell::new(Some(self)), has_failed: Cell::new(false) })
    }
}

pub(super) const fn refused() -> Option<Outcome> {
    Some(Outcome::Refused(Vec::new()))
}

impl State {
    pub(super) fn new(credit_bytes: usize) -> Self {
        Self { credit_bytes, fan_out: FanOut::new(credit_bytes), ..Self::default() }
    }

    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn add_client(&mut self) -> ClientId {
        let id = self.next_id();
        self.clients.insert(id, Box::default());
        id
    }

    /// Note that a client's connection has ended.
    pub(super) fn abandon(&mut self, client: ClientId) {
        for store in self.busy_stores() {
            if let Some(open) = self.pipes.get_mut(&store).filter(|it| it.pipe.has_waiting(client)) {
                open.abandoned.push(client);
                self.with_pipe(store, |_| {});
            }
        }
    }

    pub(super) fn remove_client(&mut self, client: ClientId) {
        self.clients.remove(&client);
        for open in self.pipes.values_mut() {
            open.pipe.forget(client);
            open.watchers.remove(&client);
            open.pipe.keep_open(!open.watchers.is_empty());
        }
    }

    pub(super) fn with_inbox(&mut self, client: ClientId, change: impl FnOnce(&mut Inbox)) {
        if let Some(inbox) = self.clients.get_mut(&client) {
            change(inbox);
        }
    }

    pub(super) fn is_lost(&self, client: ClientId) -> bool {
        self.clients.get(&client).is_none_or(|inbox| inbox.is_lost)
    }

    pub(super) fn stores(&self) -> Vec<StoreId> {
        self.pipes.keys().copied().collect()
    }

    /// The stores that have commands to answer.
    pub(super) fn busy_stores(&self) -> Vec<StoreId> {
        self.pipes.iter().filter(|(_, open)| !open.pipe.is_answered()).map(|(store, _)| *store).collect()
    }

    /// The stores that have commands to answer, and have sent nothing since the last call.
    pub(super) fn silent_stores(&mut self) -> Vec<StoreId> {
        let is_silent = |open: &mut OpenPipe| !std::mem::take(&mut open.has_news) && !open.pipe.is_answered();
        self.pipes.iter_mut().filter_map(|(store, open)| is_silent(open).then_some(*store)).collect()
    }

    /// Queue a command, and open a pipe for it if there is none.
    pub(super) fn push(
        &mut self,
        client: ClientId,
        (store, table): (StoreId, TableVersion),
        command: Command,
        token: Option<Token>,
    ) {
        self.open_pipe(store);
        self.with_pipe(store, |pipe| pipe.push(client, table, command, token));
    }

    /// As [`Self::push`], but for a client that is lost, the token is dropped instead.
    pub(super) fn send(
        &mut self,
        client: ClientId,
        to: (StoreId, TableVersion),
        command: Command,
        token: Option<Token>,
    ) {
        if !self.is_lost(client) {
            self.push(client, to, command, token);
        }
    }

    fn open_pipe(&mut self, store: StoreId) {
        if !self.pipes.contains_key(&store) {
            let (pipe, (waiters, watchers, abandoned)) =
                (Pipe::new(self.next_id(), self.pipe_credit()), Default::default());
            self.pipes.insert(
                store,
                OpenPipe { pipe, is_dirty: false, has_news: true, waiters, watchers, abandoned },
            );
        }
    }

    pub(super) fn watch(&mut self, client: ClientId, store: StoreId) {
        self.open_pipe(store);
        if self.pipes.get_mut(&store).is_some_and(|open| open.watchers.insert(client)) {
            self.with_pipe(store, |pipe| pipe.keep_open(true));
        }
    }

    /// Whether the publish that was just pushed has to wait for credit. If so, its client learns when the wait ends.
    pub(super) fn note_wait(&mut self, client: ClientId, store: StoreId) -> bool {
        let Some(open) = self.pipes.get_mut(&store).filter(|it| it.pipe.has_waiting(client)) else {
            return false;
        };
        if open.waiters.insert(client) {
            self.with_inbox(client, Inbox::begin_wait);
        }
        true
    }

    /// Queue a command about `queue`. For a client that is lost, the token is dropped instead.
    pub(super) fn request(
        &mut self,
        client: ClientId,
        (queue, table): (QueueRef, TableVersion),
        command: Command,
        token: Token,
    ) {
        self.send(client, (queue.store, table), command, Some(token));
    }

    /// Change the pipe to `store`, if there is one, and act on what it reports.
    pub(super) fn with_pipe(&mut self, store: StoreId, change: impl FnOnce(&mut Pipe<Token>)) {
        let Some(open) = self.pipes.get_mut(&store) else { return };
        change(&mut open.pipe);
        if !std::mem::replace(&mut open.is_dirty, true) {
            self.dirty.push(store);
            self.has_work.notify_one();
        }
        if open.pipe.has_outputs() {
            self.dispatch(store);
        }
    }

    pub(super) fn take_dirty(&mut self) -> Vec<StoreId> {
        std::mem::take(&mut self.dirty)
    }

    /// The frames for a store, and whether its pipe is still open after them.
    pub(super) fn take_frames(&mut self, store: StoreId, now_ms: u64) -> (Vec<ToStore>, bool) {
        let credit = self.pipe_credit();
        let Some(open) = self.pipes.get_mut(&store) else { return (Vec::new(), false) };
        open.is_dirty = false;
        open.pipe.abandon(&std::mem::take(&mut open.abandoned));
        open.pipe.set_credit(credit);
        let (frames, is_closed) = (open.pipe.take_frames(now_ms), open.pipe.is_closed());
        for client in open.waiters.extract_if(.., |client| !open.pipe.has_waiting(*client)) {
            self.clients.get_mut(&client).into_iter().for_each(|inbox| inbox.end_wait());
        }
        self.dispatch(store);
        if is_closed {
            self.close_pipe(store);
        }
        (frames, !is_closed)
    }

    pub(super) fn on_link_event(&mut self, store: StoreId, event: LinkEvent) {
        match event {
            LinkEvent::Connected => self.with_pipe(store, |pipe| {
                if planted(Mutant::RoutesAgainOnRetry) {
                    let publishes = pipe.unanswered().filter(|(_, it)| matches!(it, Command::Publish { .. }));
                    let again: Vec<_> = publishes.map(|(client, it)| (client, it.clone())).collect();
                    again.into_iter().for_each(|(client, it)| pipe.push(client, TableVersion(0), it, None));
                }
                pipe.connected();
            }),
            LinkEvent::Broken => self.with_pipe(store, Pipe::disconnected),
            LinkEvent::Events(events) => self.receive(store, events),
            LinkEvent::Gone => self.with_pipe(store, Pipe::store_ended),
        }
    }

    fn receive(&mut self, store: StoreId, events: Vec<FromStore>) {
        self.pipes.get_mut(&store).into_iter().for_each(|open| open.has_news = true);
        let mut events = events.into_iter().peekable();
        let is_only_for_pipe =
            |it: &FromStore| it.client().is_none() && !matches!(it, FromStore::Resumed { .. });
        loop {
            let run = std::iter::from_fn(|| events.next_if(is_only_for_pipe));
            self.with_pipe(store, |pipe| run.for_each(|event| pipe.receive(event)));
            let (Some(event), Some(open)) = (events.next(), self.pipes.get_mut(&store)) else { return };
            if let Some(client) = event.client() {
                self.with_inbox(client, |inbox| inbox.push(Event::Store { store, event: Box::new(event) }));
            } else {
                open.pipe.receive(event);
                for client in open.watchers.clone() {
                    self.with_inbox(client, |inbox| inbox.push(Event::Resumed { store }));
                }
            }
        }
    }

    /// End a pipe for good, and return its last frames. The clients that depend on it are lost. A client that only used the exclusive queue of
    /// another connection is not: its publishes are refused.
    pub(super) fn close_pipe(&mut self, store: StoreId) -> Vec<ToStore> {
        self.fail_pipe(store, None)
    }

    /// As [`Self::close_pipe`], with a message for the clients that wait for it.
    pub(super) fn fail_pipe(&mut self, store: StoreId, outage: Option<&Arc<str>>) -> Vec<ToStore> {
        let Some(OpenPipe { mut pipe, waiters, watchers, .. }) = self.pipes.remove(&store) else {
            return Vec::new();
        };
        let (frames, unfinished) = (pipe.close(), pipe.into_unfinished());
        for client in unfinished.clients {
            self.with_inbox(client, |inbox| {
                if matches!(store, StoreId::Shared(_)) || inbox.own_store == Some(store) {
                    inbox.lose();
                }
                if let Some(outage) = outage {
                    inbox.outage = Some(Arc::clone(outage));
                }
                inbox.release(Obstacle::Store(store));
            });
        }
        waiters.into_iter().for_each(|client| self.with_inbox(client, Inbox::end_wait));
        watchers.into_iter().for_each(|client| self.with_inbox(client, Inbox::lose));
        self.end_subscriptions_of(store);
        for (client, token) in unfinished.tokens {
            if matches!(token, Token::Confirm(_) | Token::Part(_)) {
                self.complete(client, token, refused());
            }
        }
        frames
    }

    pub(super) fn complete(&mut self, client: ClientId, token: Token, outcome: Option<Outcome>) {
        match token {
            Token::Confirm(confirm) => {
                self.with_inbox(client, |inbox| inbox.confirm(confirm, outcome.is_none()))
            }
            Token::Caller(caller) => drop(caller.send(outcome)),
            Token::Get(get) => {
                if let Err(Some(Outcome::Got(delivery, _))) = get.1.send(outcome) {
                    self.settle(client, get.0, delivery.entry, Settlement::Unseen);
                }
            }
            Token::Tag(tag) => self.with_inbox(client, |inbox| inbox.push(Event::Answered { tag, outcome })),
            Token::Connect(connecting) => self.connect_answered(client, *connecting, outcome),
            Token::Prefetch(consumer) => self.prefetch_answered(consumer),
            Token::Part(joint) => {
                joint.has_failed.update(|has_failed| has_failed || outcome.is_some());
                if planted(Mutant::ConfirmsAfterFirstStore) {
                    self.complete_joint(client, &joint);
                }
                self.release_joint(client, joint);
            }
        }
    }

    pub(super) fn release_joint(&mut self, client: ClientId, joint: Rc<Joint>) {
        if let Some(joint) = Rc::into_inner(joint) {
            self.complete_joint(client, &joint);
        }
    }

    fn complete_joint(&mut self, client: ClientId, joint: &Joint) {
        if let Some(token) = joint.token.take() {
            self.complete(client, token, refused().filter(|_| joint.has_failed.get()));
        }
    }

    fn pipe_credit(&self) -> usize {
        (self.credit_bytes / self.pipes.len().max(1)).clamp(PIPE_CREDIT_BYTES_MIN, PIPE_CREDIT_BYTES_MAX)
    }

    fn dispatch(&mut self, store: StoreId) {
        let outputs = self.pipes.get_mut(&store).map(|open| open.pipe.take_outputs());
        for output in outputs.into_iter().flatten() {
            match output {
                Output::Answered(client, token, outcome) => self.complete(client, token, outcome),
                Output::Deliver(client, (queue, id), delivery) => {
                    let consumer = Consumer { id, queue: QueueRef { store, id: queue } };
                    self.pass_on(client, id, Event::Deliver { consumer, delivery });
                }
                Output::Cancelled(client, id) => self.cancelled(client, id),
                Output::Stalled(client, reason) => {
                    self.with_inbox(client, |inbox| inbox.stall(Obstacle::Store(store), reason));
                }
                Output::Released(client) => self.with_inbox(client, |it| it.release(Obstacle::Store(store))),
            }
        }
    }
}
