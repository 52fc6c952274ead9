//! One turn of a connection: feeds the state machine with all that has happened, and says what to send and receive.

use std::mem::{replace, take};
use std::rc::Rc;
use std::task::{Context, Poll};

use ::amqp::Code;
use ::amqp::server::Connection;
use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Effects, Monotonic};

use super::handle::Handle;
use super::host::BrokerHost;
use super::requests::Services;
use crate::listeners::connections::Connections;
use crate::queues::connection::{Charge, Deadlines, Drive, Holding, Input, Next, Watched};
use crate::shard::services::ShardServices;

const RECEIVE_BYTES_MIN: usize = 2 << 10;
/// How often one turn resumes the input, after a request or a run of publishes.
const ROUNDS_MAX: usize = 8;

pub(super) struct Driver<E: Effects> {
    services: Rc<Services<E>>,
    host: BrokerHost<E>,
    input: Input<RECEIVE_BYTES_MIN>,
    is_sending: bool,
    charge: Charge,
    /// Completes with the reason if the handshake has to be given up.
    handshake: Option<LocalBoxFuture<'static, &'static str>>,
    watched: Option<Watched>,
    deadlines: Deadlines,
    /// This connection's share of the gauges.
    counted: [usize; 5],
}

impl<E: Effects> Drive<E> for Driver<E> {
    type Served = Services<E>;

    fn served(&self) -> &Rc<Services<E>> {
        &self.services
    }

    fn received(&mut self, bytes: usize, buffer: BytesMut) {
        self.input.received(bytes, buffer);
    }

    fn sent(&mut self, is_ok: bool) {
        self.is_sending = false;
        self.services.handle.protocol.borrow_mut().sent(&mut self.host, is_ok);
        self.host.release_withheld();
    }

    fn turn(&mut self, context: &mut Context<'_>) -> Next {
        let services = Rc::clone(&self.services);
        let (status, clock) = (&services.handle.status, services.shard.effects.clock());
        let (protocol, now) = (&mut *services.handle.protocol.borrow_mut(), clock.now());
        status.waker.register(context.waker());
        protocol.set_time(now.as_millis());
        if self.input.shows_life(protocol.wants_input()) {
            protocol.note_client_alive();
        }
        self.deadlines.expire(now, status);
        protocol.pause_deliveries(self.deadlines.is_paused());

        self.process(context, protocol);
        self.supervise(context, protocol, now);
        let was_output_full = protocol.is_output_full();
        let send = (!self.is_sending
            || status.spooling().is_some_and(|it| it.wants(protocol.waiting_bytes().0)))
        .then(|| protocol.take_output(&mut self.host))
        .filter(|parts| !parts.is_empty());
        self.is_sending |= send.is_some();
        if self.host.has_new_work() || (was_output_full && send.is_some()) {
            context.waker().wake_by_ref();
        }
        self.account(protocol, now);
        let holding =
            || Holding::new(protocol.is_open() && !services.client.may_publish(), protocol.is_blocked());
        let may_receive = self.charge.poll(context, &services, protocol.held_bytes(), holding).is_ready()
            && protocol.wants_input()
            && !self.deadlines.is_muted();
        self.deadlines.arm(context, clock, protocol.deadline_ms());
        if protocol.is_released() && !self.is_sending && !status.is_drained.replace(true) {
            services.connections.note_answered();
        }
        Next {
            send,
            receive: may_receive.then(|| self.input.lend()).flatten(),
            has_ended: protocol.has_ended(),
        }
    }

    fn leave_socket(&mut self) -> bool {
        self.input.discard();
        self.services.client.abandon();
        self.input.has_ended()
    }

    fn lingers(&self) -> bool {
        self.services.handle.protocol.borrow().was_closed_by_client()
    }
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
            input: Input::new(received),
            is_sending: false,
            charge: Charge::default(),
            handshake: Some(Box::pin(Rc::clone(&services).handshake_overdue())),
            watched: None,
            deadlines: Deadlines::default(),
            counted: [0; 5],
            services,
        }
    }

    fn process(&mut self, context: &mut Context<'_>, protocol: &mut Connection) {
        for _ in 0..ROUNDS_MAX {
            self.host.poll(context, protocol);
            self.input.consume(|input| protocol.receive(&mut self.host, input));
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
            self.watched = Some(Watched::new(shard, Rc::<Handle>::downgrade(handle), &protocol.peer().vhost));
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
        let is_aborted = handle.status.is_aborted.get();
        let has_work = protocol.has_backlog() && !protocol.is_blocked();
        if is_aborted || (self.input.has_ended() && !has_work) {
            protocol.disconnect(&mut self.host);
        }
        if !is_aborted && (protocol.has_ended() || self.input.has_ended()) {
            self.deadlines.limit_ending(now, protocol.has_ended());
        }
        if !protocol.is_open() {
            self.watched = None;
            self.services.admission.take();
            self.deadlines.unmute();
        }
    }

    /// Update quotas and gauges.
    fn account(&mut self, protocol: &mut Connection, now: Monotonic) {
        let Services { shard, handle, counters, unsent, .. } = &*self.services;
        unsent.set(&handle.status, protocol.unsent_bytes());
        handle.status.reply_bytes.set(protocol.waiting_bytes().1.try_into().unwrap_or(u32::MAX));
        let Some(user) = handle.user.get() else { return };
        let (published, delivered) =
            (take(&mut self.host.published_bytes), take(&mut self.host.delivered_bytes));
        self.deadlines.throttle(now, user.published(shard, published), user.delivered(shard, delivered));
        counters.published_bytes.update(|total| total + published as u64);
        counters.delivered_bytes.update(|total| total + delivered as u64);
        counters.traffic.update(|total| total + protocol.take_traffic());

        let ((channels, consumers), is_open) = (protocol.counts(), protocol.is_open());
        if let Some((_, share)) = &mut *self.services.admission.borrow_mut() {
            share.set(channels.saturating_sub(self.services.opening_channels.get()) as u64);
        }
        let counts = [
            is_open.into(),
            channels,
            consumers,
            (is_open && protocol.is_blocked()).into(),
            protocol.publishers(),
        ];
        let gauges = [
            &counters.connections,
            &counters.channels,
            &counters.consumers,
            &counters.blocked,
            &counters.publishers,
        ];
        for ((gauge, old), new) in gauges.into_iter().zip(replace(&mut self.counted, counts)).zip(counts) {
            gauge.update(|total| total + new as u64 - old as u64);
        }
    }
}
