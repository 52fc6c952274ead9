//! One turn of a connection: feeds the state machine with all that has happened, and says what to send and receive.

use std::future::pending;
use std::mem::{replace, take};
use std::rc::Rc;
use std::task::Context;
use std::time::Duration;

use ::mqtt::Reason;
use ::mqtt::server::Connection;
use bytes::BytesMut;
use futures_util::FutureExt;
use runtime::{Clock, Effects, Monotonic};

use super::VHOST;
use super::handle::Handle;
use super::host::{BrokerHost, Waits};
use super::pacing::ClosePacer;
use crate::queues::connection::{Deadlines, Drive, Holding, Input, Next, Watched};

/// An idle connection keeps a buffer of about this size.
const RECEIVE_BYTES_MIN: usize = 16;
/// Enough for most CONNECT packets.
const FIRST_RECEIVE_BYTES: usize = 256;
/// How often one turn resumes the input, after a request or a run of publishes.
const ROUNDS_MAX: usize = 4;
/// A client that has sent more than this counts toward the limit on pending logins. A crowd that reconnects at once does not.
const CHEAP_LOGIN_BYTES: u64 = 4 << 10;
/// How long the socket stays open, unread, while the session is being left.
const LEAVE_WAIT_MAX: Duration = Duration::from_millis(200);
const SKIPPED_TURN: Next = Next { send: None, receive: None, has_ended: false };

pub(super) struct Driver<E: Effects> {
    handle: Rc<Handle<E>>,
    waits: Option<Box<Waits>>,
    input: Input<RECEIVE_BYTES_MIN>,
    is_sending: bool,
    /// The last turn joined the queue of the [`ClosePacer`].
    has_deferred: bool,
    deadlines: Deadlines,
    watched: Option<Watched>,
    /// Whether the gauges count this connection as open, and as blocked.
    counted: [bool; 2],
}

impl<E: Effects> Drive<E> for Driver<E> {
    type Served = Handle<E>;
    const FREES_IDLE_SEND: bool = true;

    fn served(&self) -> &Rc<Handle<E>> {
        &self.handle
    }

    fn received(&mut self, bytes: usize, buffer: BytesMut) {
        self.input.received(bytes, buffer);
    }

    fn sent(&mut self, _is_ok: bool) {
        self.is_sending = false;
        self.handle.protocol.borrow_mut().sent();
    }

    fn turn(&mut self, context: &mut Context<'_>) -> Next {
        let handle = Rc::clone(&self.handle);
        let (status, clock) = (&handle.status, handle.shard.effects.clock());
        let (protocol, now) = (&mut *handle.protocol.borrow_mut(), clock.now());
        status.waker.register(context.waker());
        protocol.set_time(now.as_millis(), clock.unix_ms());
        if self.input.shows_life(protocol.wants_input()) {
            protocol.note_client_alive();
        }
        let mut may_defer = !take(&mut self.has_deferred) && self.is_idle(protocol);
        if may_defer && (self.input.has_ended() || protocol.is_overdue()) && self.defers_close(context) {
            return SKIPPED_TURN;
        }
        self.deadlines.expire(now, status);
        protocol.pause_deliveries(self.deadlines.is_paused());

        let mut host = BrokerHost::new(&handle, self.waits.as_deref_mut().map(take).unwrap_or_default());
        for _ in 0..ROUNDS_MAX {
            host.poll(context, protocol);
            self.input.consume(|input| protocol.receive(&mut host, input));
            if !host.has_new_work {
                break;
            }
            // The input has ended the connection. The request to leave the session starts only when it is polled.
            if protocol.is_leaving() && take(&mut may_defer) && self.defers_close(context) {
                self.account(protocol, &host, now);
                host.waits.keep_in(&mut self.waits);
                return SKIPPED_TURN;
            }
        }
        host.deliver_live(context, protocol);
        self.supervise(context, protocol, &mut host, now);
        let (was_output_full, accepted_live) = (protocol.is_output_full(), protocol.accepts_live());
        let may_send =
            !self.is_sending || status.spooling().is_some_and(|it| it.wants(protocol.waiting_bytes()));
        let send = may_send.then(|| protocol.take_output(&mut host)).filter(|parts| !parts.is_empty());
        self.is_sending |= send.is_some();
        if host.has_new_work
            || (was_output_full && send.is_some())
            || (!accepted_live && protocol.accepts_live())
        {
            context.waker().wake_by_ref();
        }
        self.account(protocol, &host, now);
        // Many clients send only pings after CONNECT or SUBSCRIBE.
        if host.waits.has_request() && self.input.unused_bytes() == 0 {
            self.input.expect(RECEIVE_BYTES_MIN);
        }

        let holding = || {
            Holding::new(
                protocol.has_backlog() || !handle.client.may_publish(),
                handle.is_blocked.get() || protocol.is_output_full(),
            )
        };
        let held_bytes = protocol.held_bytes() + self.input.unused_bytes();
        let may_receive = host.waits.memory.poll(context, &handle, held_bytes, holding).is_ready()
            && protocol.wants_input()
            && !self.deadlines.is_muted();
        host.waits.keep_in(&mut self.waits);
        self.deadlines.arm(context, clock, protocol.deadline_ms());
        if protocol.is_finished() && !self.is_sending && !status.is_drained.replace(true) {
            handle.shared.connections.note_answered();
        }
        let has_ended = self.may_close_socket(protocol);
        Next { send, receive: may_receive.then(|| self.input.lend()).flatten(), has_ended }
    }

    fn leave_socket(&mut self) -> bool {
        self.input.discard();
        self.handle.client.abandon();
        self.input.has_ended()
    }
}

impl<E: Effects> Driver<E> {
    pub(super) fn new(handle: &Rc<Handle<E>>, received: &[u8]) -> Self {
        let mut input = Input::new(received);
        input.expect(FIRST_RECEIVE_BYTES);
        Self {
            handle: Rc::clone(handle),
            waits: None,
            input,
            is_sending: false,
            has_deferred: false,
            deadlines: Deadlines::default(),
            watched: None,
            counted: [false; 2],
        }
    }

    const fn is_idle(&self, protocol: &Connection) -> bool {
        protocol.is_open() && !protocol.has_backlog() && self.waits.is_none()
    }

    /// Whether to skip the rest of this turn, because too many clients are leaving. Any event, such as a takeover, ends the wait.
    fn defers_close(&mut self, context: &mut Context<'_>) -> bool {
        let Handle { shard, shared, client, .. } = &*self.handle;
        self.has_deferred = !self.handle.has_close_reason()
            && client.poll_events(context).is_pending()
            && !ClosePacer::admit(&shared.closes, &shard.effects, context.waker());
        self.has_deferred
    }

    /// A client that waits for the socket to close then usually finds its session left.
    fn may_close_socket(&self, protocol: &Connection) -> bool {
        protocol.has_ended()
            && (protocol.is_finished()
                || self.handle.status.is_aborted.get()
                || self.handle.is_blocked.get()
                || self.handle.client.is_lost()
                || !self.deadlines.is_muted())
    }

    /// Follow the connection through its life, and end it when there is a reason to.
    fn supervise(
        &mut self,
        context: &mut Context<'_>,
        protocol: &mut Connection,
        host: &mut BrokerHost<'_, E>,
        now: Monotonic,
    ) {
        let (handle, status) = (&self.handle, &self.handle.status);
        if handle.user.get().is_some() || protocol.has_ended() {
            host.waits.login = None;
        } else if status.received_bytes.get() > CHEAP_LOGIN_BYTES {
            host.waits.login.get_or_insert_with(|| Box::pin(count_as_pending(Rc::clone(handle))));
            host.waits.login.take_if(|login| login.poll_unpin(context).is_ready());
        }
        if let Some(error) = handle.close_reason.take() {
            protocol.close(host, &error);
        }
        protocol.run_timers(host);
        let has_work = protocol.has_backlog() && !handle.is_blocked.get();
        if status.is_aborted.get() || (self.input.has_ended() && !has_work) {
            protocol.disconnect(host);
        }
        // A client that has lost a pipe can publish nothing more, and some of its commands are never answered.
        if protocol.has_ended() && handle.client.is_lost() {
            protocol.discard_unrouted(host);
        }
        if protocol.has_ended() && handle.user.get().is_none() {
            host.cancel_login(protocol);
        }
        if protocol.has_ended() && !handle.has_ended.replace(true) {
            handle.admission.set(None);
            self.deadlines.unmute();
            self.deadlines.throttle(now, LEAVE_WAIT_MAX, Duration::ZERO);
        }
        if !status.is_aborted.get() && (protocol.has_ended() || self.input.has_ended()) {
            self.deadlines.limit_ending(now, protocol.has_ended());
        }
        if !protocol.is_open() {
            self.watched = None;
        } else if self.watched.is_none() {
            self.watched = Some(Watched::new(&handle.shard, Rc::<Handle<E>>::downgrade(handle), VHOST));
        }
    }

    /// Update quotas and gauges.
    fn account(&mut self, protocol: &Connection, host: &BrokerHost<'_, E>, now: Monotonic) {
        let Handle { shard, shared, status, user, is_blocked, .. } = &*self.handle;
        shared.unsent.set(status, protocol.unsent_bytes());
        let Some(user) = user.get() else { return };
        self.deadlines.throttle(
            now,
            user.published(shard, host.published_bytes),
            user.delivered(shard, host.delivered_bytes),
        );
        let counts = [protocol.is_open(), protocol.is_open() && is_blocked.get()];
        let gauges = [&shared.counters.connections, &shared.counters.blocked];
        for ((gauge, old), new) in gauges.into_iter().zip(replace(&mut self.counted, counts)).zip(counts) {
            gauge.update(|total| total + u64::from(new) - u64::from(old));
        }
    }
}

/// Counts the connection as a pending login until it is dropped, and closes the connection if it has to give way.
async fn count_as_pending<E: Effects>(handle: Rc<Handle<E>>) {
    let logins = handle.shared.connections.logins(&handle.shard, &handle.shared.listener);
    if let Err(reason) = logins.supervise(&handle.shard, handle.status.id, pending::<()>()).await {
        handle.close_with(Reason::SERVER_BUSY.because(format!("the login failed: {reason}")));
    }
}
