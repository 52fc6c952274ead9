//! One turn of a connection: feeds the state machine with all that has happened, and says what to send and receive.

use std::future::poll_fn;
use std::io;
use std::mem::{replace, take};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use ::amqp::Code;
use ::amqp::server::Connection;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Effects, Monotonic};

use super::handle::Handle;
use super::host::BrokerHost;
use super::memory::Charge;
use super::requests::Services;
use super::watch::Watched;
use crate::listeners::connections::Connections;
use crate::shard::services::ShardServices;

/// The bounds of one receive. Its size follows the traffic, so that an idle connection has a small buffer.
const RECEIVE_BYTES_MIN: usize = 2 << 10;
const RECEIVE_BYTES_MAX: usize = 256 << 10;
/// How often one turn resumes the input, after a request or a run of publishes.
const ROUNDS_MAX: usize = 8;
/// How long a client may take to read the last frames.
const LAST_SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the frames of a client that has disconnected may wait for their turn.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Driver<E: Effects> {
    pub(super) services: Rc<Services<E>>,
    host: BrokerHost<E>,
    /// `None` while a receive has the buffer.
    input: Option<BytesMut>,
    receive_bytes: usize,
    has_received: bool,
    has_input_ended: bool,
    is_sending: bool,
    charge: Charge,
    /// Completes with the reason if the handshake has to be given up.
    handshake: Option<LocalBoxFuture<'static, &'static str>>,
    watched: Option<Watched>,
    /// Until when quotas hold back receives and deliveries.
    muted_until: Option<Monotonic>,
    paused_until: Option<Monotonic>,
    abort_at: Option<Monotonic>,
    timer: Option<(Monotonic, LocalBoxFuture<'static, ()>)>,
    /// This connection's share of the gauges.
    counted: [usize; 4],
}

/// What to do with the socket after a turn.
pub(super) struct Next {
    pub(super) send: Option<Vec<Bytes>>,
    pub(super) receive: Option<BytesMut>,
    pub(super) has_ended: bool,
}

impl<E: Effects> Driver<E> {
    pub(super) fn new(
        shard: &Rc<ShardServices<E>>,
        connections: &Rc<Connections>,
        handle: &Rc<Handle>,
        received: &[u8],
    ) -> Self {
        let services = Rc::new(Services::new(shard, connections, handle));
        Self {
            host: BrokerHost::new(&services),
            input: Some(received.into()),
            receive_bytes: RECEIVE_BYTES_MIN,
            has_received: false,
            has_input_ended: false,
            is_sending: false,
            charge: Charge::default(),
            handshake: Some(Box::pin(Rc::clone(&services).handshake_overdue())),
            watched: None,
            muted_until: None,
            paused_until: None,
            abort_at: None,
            timer: None,
            counted: [0; 4],
            services,
        }
    }

    pub(super) fn clock(&self) -> &E::Clock {
        self.services.shard.effects.clock()
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.services.handle.is_aborted.get()
    }

    pub(super) fn received(&mut self, result: io::Result<usize>, buffer: BytesMut) {
        let bytes = result.unwrap_or(0);
        let growth = if buffer.len() == buffer.capacity() { 8 } else { 2 };
        self.receive_bytes = (growth * buffer.len()).clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES_MAX);
        (self.input, self.has_received, self.has_input_ended) = (Some(buffer), true, bytes == 0);
        self.services.shard.stats.received(bytes);
        self.services.handle.received_bytes.update(|total| total + bytes as u64);
    }

    pub(super) fn sent(&mut self, result: io::Result<usize>) {
        let handle = &self.services.handle;
        self.is_sending = false;
        handle.protocol.borrow_mut().sent(&mut self.host, result.is_ok());
        let Ok(bytes) = result else { return handle.is_aborted.set(true) };
        self.services.shard.stats.sent(bytes);
        handle.sent_bytes.update(|total| total + bytes as u64);
    }

    pub(super) fn turn(&mut self, context: &mut Context<'_>) -> Next {
        let (handle, now) = (Rc::clone(&self.services.handle), self.clock().now());
        let protocol = &mut *handle.protocol.borrow_mut();
        handle.waker.register(context.waker());
        protocol.set_time(now.as_millis());
        if take(&mut self.has_received) || (self.input.is_some() && protocol.wants_input()) {
            protocol.note_client_alive();
        }
        self.muted_until.take_if(|until| *until <= now);
        self.paused_until.take_if(|until| *until <= now);
        protocol.pause_deliveries(self.paused_until.is_some());

        self.process(context, protocol);
        self.supervise(context, protocol, now);
        let was_output_full = protocol.is_output_full();
        let send = (!self.is_sending)
            .then(|| protocol.take_output(&mut self.host))
            .filter(|parts| !parts.is_empty());
        self.is_sending |= send.is_some();
        if self.host.has_new_work() || (was_output_full && send.is_some()) {
            context.waker().wake_by_ref();
        }
        self.account(protocol, now);
        let may_receive = self.charge.poll(context, &self.services, protocol).is_ready()
            && protocol.wants_input()
            && self.muted_until.is_none()
            && !self.has_input_ended;
        self.set_timer(context, protocol);
        if protocol.is_released() && !self.is_sending && !handle.is_drained.replace(true) {
            self.services.connections.note_answered();
        }
        let receive = self.input.take_if(|_| may_receive).map(|input| with_space(input, self.receive_bytes));
        Next { send, receive, has_ended: protocol.has_ended() }
    }

    /// Finish the requests that are left after the last send.
    pub(super) async fn release(&mut self) {
        self.input = None;
        self.services.client.abandon();
        poll_fn(|context| {
            self.turn(context);
            if self.services.handle.is_drained.get() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn process(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        for _ in 0..ROUNDS_MAX {
            self.host.poll(context, protocol);
            let used = protocol.receive(&mut self.host, self.input.as_deref().unwrap_or_default());
            if let Some(input) = &mut self.input {
                input.advance(used);
            }
            self.host.end_publishing();
            if !self.host.has_new_work() {
                break;
            }
        }
    }

    /// Follow the connection through its life, and end it when there is a reason to.
    fn supervise(&mut self, context: &mut Context<'_>, protocol: &mut Connection, now: Monotonic) {
        let Services { shard, handle, .. } = &*self.services;
        if protocol.is_open() && self.handshake.take().is_some() {
            self.watched = Some(Watched::new(shard, handle, &protocol.peer().vhost));
            self.services.counters.opened.update(|count| count + 1);
        }
        if let Some(Poll::Ready(reason)) = self.handshake.as_mut().map(|overdue| overdue.poll_unpin(context))
        {
            self.handshake = None;
            protocol.close(
                &mut self.host,
                &Code::ConnectionForced.because(format!("handshake failed: {reason}")),
            );
        }
        if let Some(exception) = handle.close_reason.take() {
            protocol.close(&mut self.host, &exception);
        }
        protocol.run_timers(&mut self.host);
        if self.abort_at.take_if(|at| *at <= now).is_some() {
            handle.is_aborted.set(true);
        }
        let has_work = protocol.has_backlog() && !protocol.is_blocked();
        if self.is_aborted() || (self.has_input_ended && !has_work) {
            protocol.disconnect(&mut self.host);
        }
        if !self.is_aborted() && (protocol.has_ended() || self.has_input_ended) {
            self.abort_at
                .get_or_insert(now + if protocol.has_ended() { LAST_SEND_TIMEOUT } else { BACKLOG_TIMEOUT });
        }
        if !protocol.is_open() {
            (self.watched, self.muted_until) = (None, None);
        }
    }

    /// Update quotas and gauges.
    fn account(&mut self, protocol: &Connection, now: Monotonic) {
        let Services { shard, handle, counters, unsent, unsent_bytes, .. } = &*self.services;
        unsent.change(unsent_bytes.replace(protocol.unsent_bytes()), protocol.unsent_bytes());
        let Some(user) = handle.user.get() else { return };
        let until = |delay: Duration| (!delay.is_zero()).then(|| now + delay);
        let (published, delivered) =
            (take(&mut self.host.published_bytes), take(&mut self.host.delivered_bytes));
        self.muted_until = self.muted_until.max(until(user.published(shard, published)));
        self.paused_until = self.paused_until.max(until(user.delivered(shard, delivered)));
        counters.published_bytes.update(|total| total + published as u64);
        counters.delivered_bytes.update(|total| total + delivered as u64);

        let ((channels, consumers), is_open) = (protocol.counts(), protocol.is_open());
        let counts = [is_open.into(), channels, consumers, (is_open && protocol.is_blocked()).into()];
        let gauges = [&counters.connections, &counters.channels, &counters.consumers, &counters.blocked];
        for ((gauge, old), new) in gauges.into_iter().zip(replace(&mut self.counted, counts)).zip(counts) {
            gauge.update(|total| total + new as u64 - old as u64);
        }
    }

    /// A timer that is too early is kept, because most turns move the deadline a little.
    fn set_timer(&mut self, context: &mut Context<'_>, protocol: &Connection) {
        let own = protocol.deadline_ms().map(|ms| Monotonic(0) + Duration::from_millis(ms));
        if let Some(deadline) =
            [own, self.muted_until, self.paused_until, self.abort_at].into_iter().flatten().min()
            && self.timer.as_ref().is_none_or(|(set, _)| deadline < *set)
        {
            self.timer = Some((deadline, Box::pin(self.clock().sleep_until(deadline))));
        }
        if self.timer.take_if(|(_, sleep)| sleep.poll_unpin(context).is_ready()).is_some() {
            context.waker().wake_by_ref();
        }
    }
}

/// The same bytes, with space for at least `bytes` more, and for not much more than that.
fn with_space(mut buffer: BytesMut, bytes: usize) -> BytesMut {
    if !buffer.try_reclaim(4 * bytes) && buffer.try_reclaim(bytes) {
        return buffer;
    }
    let mut resized = BytesMut::with_capacity(buffer.len() + bytes + bytes / 2);
    resized.extend_from_slice(&buffer);
    resized
}
