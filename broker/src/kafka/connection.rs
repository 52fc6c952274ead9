//! One client connection: receives frames, starts requests in order, sends responses in order.
//!
//! Two tasks share the connection's state: the reader receives and starts requests (and runs those that must not
//! overlap with others), the writer sends responses whose turn has come. The writer also completes Produce requests in order,
//! even while a send is blocked. One disk write acknowledges many of them, and wakes it once.

mod from_broker;
mod moving;
mod sasl;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use net::protocol::{ApiKey, RequestHeader, Segment};
use net::{ExchangeLimits, FrameError, StartedRequest, Turn};
use replication::link::is_hello;
use runtime::hash::HashMap;
use runtime::sync::{Notify, Permit, Semaphore, oneshot};
use runtime::{Clock, Effects, Monotonic};

use self::sasl::Screened;
use crate::config::SecuredListener;
use crate::kafka::dispatch::{Handled, Started, dispatch};
use crate::kafka::inbound_memory::{InTransit, InboundMemory, NextReceive};
use crate::kafka::outgoing::Outgoing;
use crate::kafka::reply::{ExternalPart, Reply};
use crate::kafka::request::{CloseReason, RequestContext};
use crate::kafka::response_sender::{ResponseSender, SEND_BYTES};
use crate::listeners::connections::{Connections, OpenConnection};
use crate::listeners::session::Session;
use crate::listeners::slots::Slot;
use crate::shard::services::ShardServices;
use crate::transport::Transport;
use crate::transport::connection_end::{DISCARD_TIME_MAX, discard};
use crate::transport::request_memory::RequestGrant;
use crate::transport::slow_arrivals::Arrival;

/// One connection. Lives on the shard that accepted it, or that it has moved to.
pub(crate) struct Connection<E: Effects, T: Transport<E>> {
    shard: Rc<ShardServices<E>>,
    connections: Rc<Connections>,
    transport: Rc<T>,
    session: Rc<Session>,
    /// It came through a controller listener, which serves no clients.
    is_for_nodes_only: bool,
    /// It has asked for Metadata, so its client knows the other brokers.
    knows_brokers: Cell<bool>,
    /// Its listener, if that requires SASL.
    sasl: Option<Arc<SecuredListener>>,
    /// Dropping it ends the deadline for the login.
    pending_login: RefCell<Option<oneshot::Sender<()>>>,
    exchange: RefCell<net::Exchange>,
    /// Records and file parts of responses that have not been sent, by the token in their segments.
    external: RefCell<HashMap<u64, ExternalPart<E>>>,
    next_token: Cell<u64>,
    /// Produce requests that were started, in order.
    unacknowledged: RefCell<VecDeque<Unacknowledged<E>>>,
    /// A request was completed or a response sent: the reader may go on.
    progress: Notify,
    /// Set by the first poll of the writer.
    writer: OnceCell<Waker>,
    /// The reader starts no more requests.
    closing: Cell<bool>,
    /// The writer sends no more.
    closed: Cell<bool>,
    /// Both directions are shut; what is being worked on cannot be answered any more.
    aborted: Cell<bool>,
    /// Another shard has the socket, so it must not be touched here any more.
    has_moved: Cell<bool>,
    last_active: Cell<Monotonic>,
    memory: Rc<InboundMemory<E>>,
    /// What it counts as toward the connection limits.
    slot: RefCell<Option<Slot>>,
}

/// A Produce whose batches are appended, or on their way.
struct Unacknowledged<E: Effects> {
    turn: Turn,
    context: RequestContext,
    started: Monotonic,
    request: Started<E>,
    /// Of what is on its way to other shards.
    _memory: (Option<RequestGrant>, Option<InTransit<E>>),
}

impl<E: Effects, T: Transport<E>> Connection<E, T> {
    /// A new connection with the broker's limits.
    pub(super) fn new(
        shard: Rc<ShardServices<E>>,
        connections: Rc<Connections>,
        transport: T,
        session: Session,
        slot: Slot,
    ) -> Rc<Self> {
        let limits = ExchangeLimits {
            request_bytes_max: shard.config().socket_request_bytes_max(),
            ..ExchangeLimits::default()
        };
        let now = shard.effects.clock().now();
        let session = Rc::new(session);
        let memory = InboundMemory::new(Rc::clone(&shard), Rc::clone(&connections), Rc::clone(&session));
        Rc::new(Self {
            is_for_nodes_only: shard.config().is_controller_listener(&session.listener),
            knows_brokers: Cell::new(false),
            sasl: shard
                .current
                .guard
                .security
                .listeners
                .get(&*session.listener)
                .filter(|it| it.server.sasl.is_some())
                .cloned(),
            pending_login: RefCell::default(),
            shard,
            connections,
            transport: Rc::new(transport),
            session,
            exchange: RefCell::new(net::Exchange::new(limits)),
            external: RefCell::default(),
            next_token: Cell::new(0),
            unacknowledged: RefCell::default(),
            progress: Notify::new(),
            writer: OnceCell::new(),
            closing: Cell::new(false),
            closed: Cell::new(false),
            aborted: Cell::new(false),
            has_moved: Cell::new(false),
            last_active: Cell::new(now),
            memory,
            slot: RefCell::new(Some(slot)),
        })
    }

    /// Take the bytes that were received while the connection was admitted.
    pub(super) fn preload(&self, received: &[u8]) {
        if !received.is_empty() {
            let mut exchange = self.exchange.borrow_mut();
            let mut buffer = exchange.take_buffer(received.len());
            buffer.extend_from_slice(received);
            exchange.received(buffer);
            self.shard.stats.received(received.len());
        }
    }

    /// Stop counting toward the connection limits.
    pub(super) fn release_slot(&self) {
        self.slot.take();
    }

    /// Serve the connection until either side closes it.
    pub(crate) async fn serve(self: Rc<Self>) {
        let writer = Rc::clone(&self);
        self.shard.effects.spawn(async move { writer.write().await });
        if self.sasl.is_some() && !self.is_logged_in() {
            self.await_login();
        }
        if let Err(reason) = self.read().await {
            self.note_closing(&reason);
        }
        // Responses to what came before still go out; the writer then ends the connection.
        self.closing.set(true);
        self.wake_writer();
        while !self.closed.get() {
            self.progress.notified().await;
        }
        self.pending_login.take();
        self.memory.release();
        if !self.aborted.get() && !self.has_moved.get() {
            discard(self.shard.effects.clock(), &*self.transport).await;
        }
    }

    async fn read(self: &Rc<Self>) -> Result<(), ReadEnd> {
        while !self.closed.get() && !self.closing.get() && !self.session.is_ending() && !self.has_moved.get()
        {
            // Who has sent nothing is read from all the while, so that a throttled client does not leave its connection behind.
            if self.exchange.borrow().buffered_bytes() > 0
                && let Some(end) = self.session.take_mute()
            {
                self.stay_muted(end).await;
                continue;
            }
            let request = self.exchange.borrow_mut().next_request()?;
            if let Some(request) = request {
                self.start(request).await?;
                if let Some(target) = self.wanted_shard() {
                    Box::pin(self.try_move(target)).await;
                }
                continue;
            }
            if !self.exchange.borrow().wants_read() {
                // It needs no more memory than it has. While it waits for its turn it may still have to give way.
                self.memory.stop_growing();
                self.progress.notified().await;
                continue;
            }
            if let Some(listener) = &self.sasl {
                self.check_size(listener, self.exchange.borrow().next_request_bytes().unwrap_or(0))?;
            }
            let next = NextReceive::of(&self.exchange.borrow());
            let room_max = self.memory.make_room(next).await;
            if self.session.is_ending() {
                // Perhaps without the memory.
                break;
            }
            let buffer = self.exchange.borrow_mut().take_buffer(room_max);
            let (received, buffer) = self.transport.recv(buffer).await;
            self.exchange.borrow_mut().received(buffer);
            match received {
                Ok(0) | Err(_) => return Ok(()),
                Ok(bytes) => {
                    self.last_active.set(self.shard.effects.clock().recently());
                    self.shard.stats.received(bytes);
                }
            }
        }
        Ok(())
    }

    /// Wait until the client is within its quotas again. What else it sends meanwhile stays in the socket.
    async fn stay_muted(&self, end: Monotonic) {
        let ended = pin!(self.shard.effects.clock().sleep_until(end));
        select(ended, pin!(self.session.end_begun())).await;
    }

    /// Start a request and, unless it is a Produce, run it to its end. A request that cannot be answered
    /// completes without a response, so that those before it still go out.
    async fn start(self: &Rc<Self>, request: StartedRequest) -> Result<(), CloseReason> {
        let StartedRequest { turn, frame } = request;
        let bytes = frame.len();
        let grant = self.memory.arrived(bytes);
        let started = self.shard.effects.clock().recently();
        if let Some(listener) = self.sasl.as_ref().filter(|_| !self.is_in_session(&frame)) {
            let screened = Box::pin(self.screen(listener, &frame)).await;
            if let Screened::Handled(reply, closing) =
                screened.unwrap_or_else(|reason| Screened::Handled(None, Some(reason)))
            {
                self.complete(turn, ApiKey::SaslAuthenticate, started, reply);
                return closing.map_or(Ok(()), Err);
            }
        }
        let (context, body) = match RequestHeader::decode(&frame) {
            Ok(_) if self.is_for_nodes_only => {
                self.exchange.borrow_mut().complete(turn, Vec::new());
                return Err(CloseReason::ControllerListener);
            }
            Ok((header, body)) => (RequestContext::new(&self.session, &header), frame.slice_ref(body)),
            Err(_) if is_hello(&frame) && (self.is_for_nodes_only || self.is_for_brokers()) => {
                self.serve_peer(turn, frame).await;
                return Ok(());
            }
            Err(error) => {
                self.exchange.borrow_mut().complete(turn, Vec::new());
                return Err(error.into());
            }
        };
        drop(frame);
        self.shard.replicas.up_to_date().await;
        if let Err(reason) = self.check_may_serve(context.api_key) {
            self.exchange.borrow_mut().complete(turn, Vec::new());
            return Err(reason);
        }
        if context.api_key != ApiKey::Produce {
            self.all_sent().await;
        }
        // A member may wait for others for minutes. What it says is counted among what groups have.
        let is_member = matches!(context.api_key, ApiKey::JoinGroup | ApiKey::SyncGroup);
        let grant = grant.filter(|_| !is_member);
        match dispatch(&self.shard, &context, body).await {
            Ok(Handled::Replied(reply)) => self.complete(turn, context.api_key, started, Some(reply)),
            Ok(Handled::Started(request)) => {
                // What is appended here has been copied; what goes to other shards is kept by the message.
                let grant = grant.filter(|_| request.in_transit);
                let small = if request.in_transit && grant.is_none() {
                    Some(self.memory.in_transit(bytes).await)
                } else {
                    None
                };
                let next = Unacknowledged { turn, context, started, request, _memory: (grant, small) };
                self.unacknowledged.borrow_mut().push_back(next);
                let is_first = self.unacknowledged.borrow().len() == 1;
                if is_first && self.writer.get().is_some_and(|writer| self.complete_acknowledged(writer)) {
                    self.wake_writer();
                }
            }
            Err(reason) => {
                self.exchange.borrow_mut().complete(turn, Vec::new());
                return Err(reason);
            }
        }
        Ok(())
    }

    /// Check that this broker knows enough of its cluster to respond. Otherwise the client has to ask another one.
    #[inline]
    fn check_may_serve(&self, api_key: ApiKey) -> Result<(), CloseReason> {
        let replicas = &self.shard.replicas;
        if api_key == ApiKey::ApiVersions {
            return Ok(());
        }
        if replicas.is_restoring() {
            return Err(CloseReason::Restoring);
        }
        if replicas.may_lag() && self.shard.current.guard.restriction(&self.session.user()).is_some() {
            return Err(CloseReason::AclsUnknown);
        }
        // Some clients ask the same broker for as long as it responds.
        if api_key == ApiKey::Metadata && self.knows_brokers.replace(true) && replicas.is_metadata_frozen() {
            return Err(CloseReason::MetadataFrozen);
        }
        Ok(())
    }

    /// Whether the listener is the one at which brokers reach each other. Others may face clients that are not trusted with that.
    fn is_for_brokers(&self) -> bool {
        self.shard.config().listeners().first().is_some_and(|first| first.name == *self.session.listener)
    }

    /// Complete the first Produce requests, as far as they are acknowledged. Returns whether there were any. The next one wakes `writer`.
    #[inline]
    fn complete_acknowledged(&self, writer: &Waker) -> bool {
        let (mut waiting, mut has_completed) = (self.unacknowledged.borrow_mut(), false);
        while let Some(Unacknowledged { context, request, .. }) = waiting.front_mut()
            && let Poll::Ready(outcome) =
                request.poll_finish(&self.shard, context, &mut Context::from_waker(writer))
            && let Some(Unacknowledged { turn, context, started, .. }) = waiting.pop_front()
        {
            has_completed = true;
            match outcome {
                Ok(reply) => self.complete_quietly(turn, context.api_key, started, reply),
                Err(reason) => self.fail(turn, &reason),
            }
        }
        has_completed
    }

    fn wake_writer(&self) {
        if let Some(writer) = self.writer.get() {
            writer.wake_by_ref();
        }
    }

    /// Wait until the client has been sent all responses so far: one that may be large is kept for it at most, as in Kafka.
    async fn all_sent(&self) {
        while self.exchange.borrow().out_bytes() > 0 && !self.closed.get() {
            self.progress.notified().await;
        }
    }

    fn complete(&self, turn: Turn, key: ApiKey, started: Monotonic, reply: Option<Reply<E>>) {
        self.complete_quietly(turn, key, started, reply);
        self.wake_writer();
    }

    /// Complete a request without waking the writer.
    #[inline]
    fn complete_quietly(&self, turn: Turn, key: ApiKey, started: Monotonic, reply: Option<Reply<E>>) {
        let now = self.shard.effects.clock().now();
        self.shard.stats.answered(key, now.since(started));
        let segments = reply.map_or_else(Vec::new, |reply| self.adopt(reply));
        self.exchange.borrow_mut().complete(turn, segments);
        self.progress.notify_one();
    }

    /// Give the external parts of a reply tokens of this connection.
    fn adopt(&self, reply: Reply<E>) -> Vec<Segment> {
        let (mut segments, external) = reply.into_parts();
        if external.is_empty() {
            return segments;
        }
        let base = self.next_token.get();
        self.next_token.set(base + external.len() as u64);
        self.external.borrow_mut().extend((base..).zip(external));
        for segment in &mut segments {
            if let Segment::External { token, .. } = segment {
                *token += base;
            }
        }
        segments
    }

    /// Count a connection that is closed for what it sent, and log it unless there are too many.
    fn note_closing(&self, reason: &dyn std::fmt::Display) {
        self.shard.stats.rejected_connection();
        let now = self.shard.effects.clock().now();
        if let Some(left_out) = self.connections.closing_lines.next(now) {
            tracing::info!(peer = %self.session.peer_addr, client = %self.session, %reason, left_out, "closing connection");
        }
    }

    fn fail(&self, turn: Turn, reason: &CloseReason) {
        self.note_closing(reason);
        self.exchange.borrow_mut().complete(turn, Vec::new());
        self.drain();
    }

    /// The writer's task. It outlives a failed send, because requests keep their memory until they are acknowledged.
    async fn write(self: Rc<Self>) {
        let mut sending = pin!(self.send_responses());
        poll_fn(|context| {
            self.complete_acknowledged(self.writer.get_or_init(|| context.waker().clone()));
            if !self.closed.get() {
                ready!(sending.as_mut().poll(context));
            }
            let is_done = self.closing.get() && self.unacknowledged.borrow().is_empty();
            if is_done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Poll for responses to send, or `None` after the last one. [`Self::wake_writer`] ends the wait.
    #[inline]
    fn poll_responses(&self) -> Poll<Option<Vec<Segment>>> {
        let is_ending = || self.closing.get() || self.session.is_ending();
        let in_flight = || self.exchange.borrow().in_flight();
        let (before, segments) = (in_flight(), self.ready_segments());
        if segments.is_none() && in_flight() < before {
            // Requests without a response have left the pipeline, and no send will wake the reader.
            self.progress.notify_one();
        }
        match segments {
            None if !is_ending() || in_flight() > 0 => Poll::Pending,
            segments => Poll::Ready(segments),
        }
    }

    async fn send_responses(&self) {
        while let Some(segments) = poll_fn(|_| self.poll_responses()).await {
            if self.send(segments).await.is_err() {
                self.abort();
                break;
            }
        }
        if !self.has_moved.get() {
            self.transport.end_sending().await;
        }
        self.closed.set(true);
        self.progress.notify_one();
        self.connections.note_answered();
    }

    /// Everything whose turn has come, up to a bound.
    fn ready_segments(&self) -> Option<Vec<Segment>> {
        let mut exchange = self.exchange.borrow_mut();
        let mut ready = exchange.next_ready()?;
        while ready.len() < SEND_SEGMENTS_MAX
            && let Some(segments) = exchange.next_ready()
        {
            ready.extend(segments);
        }
        Some(ready)
    }

    /// Send responses that follow one another.
    async fn send(&self, segments: Vec<Segment>) -> std::io::Result<()> {
        let total = segments.iter().map(Segment::len).sum();
        if total <= SEND_BYTES && self.external.borrow().is_empty() {
            // They hold no memory that other clients could be waiting for, so the socket may take its time.
            let pieces = segments.into_iter().map(|segment| match segment {
                Segment::Bytes(bytes) => bytes,
                Segment::External { .. } => unreachable!("no reply has an external part"),
            });
            self.transport.send_while(pieces.collect(), std::future::pending).await?;
            self.last_active.set(self.shard.effects.clock().recently());
        } else {
            self.send_with_external(segments, total).await?;
        }
        self.shard.stats.sent(total);
        self.exchange.borrow_mut().sent(total);
        self.progress.notify_one();
        Ok(())
    }

    /// Send responses that are large, or that have records, file ranges or memory permits.
    async fn send_with_external(&self, segments: Vec<Segment>, total: usize) -> std::io::Result<()> {
        let line = segments.into_iter().map(|segment| {
            Outgoing::new(segment, |token| {
                self.external.borrow_mut().remove(&token).expect("adopted with the reply")
            })
        });
        let line: VecDeque<_> = line.collect();
        let kept = line.iter().filter_map(|part| match part {
            Outgoing::Memory(memory) => Some(memory),
            _ => None,
        });
        let kept: Vec<Semaphore> = kept.flatten().map(Permit::semaphore).collect();
        let progressed = || self.last_active.set(self.shard.effects.clock().recently());
        let sender = ResponseSender { shard: &self.shard, transport: &*self.transport, progressed };
        if kept.is_empty() {
            sender.send(line).await?;
        } else {
            match select(pin!(sender.send(line)), pin!(self.memory_overdue(total, &kept))).await {
                Either::Left((sent, _)) => sent?,
                Either::Right(((), sending)) => {
                    if let Some(left_out) =
                        self.connections.closing_lines.next(self.shard.effects.clock().now())
                    {
                        let session = &self.session;
                        tracing::warn!(peer = %session.peer_addr, client = %session, left_out, "closing connection: the client reads a large response too slowly while other clients wait for memory");
                    }
                    self.abort();
                    sending.await?;
                }
            }
        }
        Ok(())
    }
}

impl<E: Effects, T: Transport<E>> Connection<E, T> {
    /// Complete when somebody waits for the memory that answers of so many bytes have `kept`, and the client has had time to take
    /// them.
    async fn memory_overdue(&self, bytes: usize, kept: &[Semaphore]) {
        let clock = self.shard.effects.clock();
        let seconds = bytes.div_ceil(ANSWER_RATE_MIN) as u64;
        let mut looked_at = clock.now() + ANSWER_PATIENCE + Duration::from_secs(seconds);
        clock.sleep_until(looked_at).await;
        while !kept.iter().any(Semaphore::is_wanted) {
            looked_at = looked_at + ANSWER_WANTED_CHECK;
            clock.sleep_until(looked_at).await;
        }
    }
}

impl<E: Effects, T: Transport<E>> OpenConnection for Connection<E, T> {
    fn last_active(&self) -> Monotonic {
        self.last_active.get()
    }

    fn listener(&self) -> &str {
        &self.session.listener
    }

    fn client(&self) -> (std::net::SocketAddr, String) {
        (self.session.peer_addr, self.session.to_string())
    }

    fn is_idle(&self, now: Monotonic) -> bool {
        self.exchange.borrow().is_idle() && now.since(self.last_active.get()) > DISCARD_TIME_MAX
    }

    fn arrival(&self, now: Monotonic) -> Option<Arrival> {
        let since = self.memory.arriving_since().filter(|_| !self.aborted.get())?;
        let bytes = self.exchange.borrow().buffered_bytes();
        Some(Arrival { connection_id: self.session.connection_id, bytes, received_for: now.since(since) })
    }

    fn drain(&self) {
        self.session.begin_end();
        self.wake_writer();
        self.progress.notify_one();
    }

    fn abort(&self) {
        if !self.has_moved.get() {
            self.transport.abort();
        }
        self.aborted.set(true);
        self.drain();
    }

    fn describe_client(&self) -> Option<client::connections::Connection> {
        (!self.session.is_greeted.get()).then(|| self.session.describe())
    }

    /// Replication continues while the brokers' own user is replaced.
    fn has_lost_user(&self, access: &crate::metadata::AccessImage) -> bool {
        let login = self.session.login.borrow();
        !self.session.is_greeted.get()
            && login.stored.is_some_and(|it| access.has_deleted(login.principal.name(), it))
    }

    fn is_drained(&self) -> bool {
        self.closed.get()
    }
}

/// Responses are gathered into one send until there are so many pieces.
const SEND_SEGMENTS_MAX: usize = 512;

/// How long a client has to take a large answer when others wait for its memory, and so many bytes in each further second.
const ANSWER_PATIENCE: Duration = Duration::from_secs(1);
const ANSWER_RATE_MIN: usize = 2 << 20;

/// How often it is looked at behind that whether somebody waits.
const ANSWER_WANTED_CHECK: Duration = Duration::from_millis(200);

/// Why the reader stopped before the client closed.
#[derive(Debug, thiserror::Error)]
enum ReadEnd {
    #[error("{0}{setting}", setting = if matches!(.0, FrameError::TooLarge { .. }) { " (socket.request.max.bytes)" } else { "" })]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Request(#[from] CloseReason),
}
