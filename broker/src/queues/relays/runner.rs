//! The task of one relay, from its definition to its end, and what it reports.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ::topology::{Change, Parameter};
use futures_util::FutureExt;
use futures_util::task::AtomicWaker;
use relay::{Context, Definition, Kind, Relay, State, Status};
use runtime::{Clock, Effects, Monotonic};

use super::connections::Connections;
use super::{Accept, RelayId, Relays, find};
use crate::health::{Kind as Problem, Raised};
use crate::logging::LineLimit;
use crate::queues::topology;
use crate::shard::services::ShardServices;

/// How long a deleted bridge tries to end its sessions.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// A relay that cannot forward for this long is a problem of the cluster. It also logs at most one failure and one drop in this time.
const FAILING_AFTER: Duration = Duration::from_secs(30);
const DELETE_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the supervisor wants. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Run,
    Stop,
    Delete,
}

pub(super) struct Runner {
    id: RelayId,
    pub(super) parameter: Arc<Parameter>,
    /// The relay, while it forwards.
    relay: RefCell<Weak<RefCell<Relay>>>,
    /// The status at the last report.
    status: RefCell<Status>,
    order: Cell<Order>,
    waker: AtomicWaker,
    has_ended: Cell<bool>,
}

/// What has been logged and raised about a relay.
struct Reported {
    failing_since: Option<Monotonic>,
    failure_lines: LineLimit,
    drop_lines: LineLimit,
    problem: Option<Raised>,
}

impl Default for Reported {
    fn default() -> Self {
        let [failure_lines, drop_lines] = [(); 2].map(|()| LineLimit::new(1, FAILING_AFTER));
        Self { failing_since: None, failure_lines, drop_lines, problem: None }
    }
}

impl Runner {
    pub(super) fn start<E: Effects>(
        shard: &Rc<ShardServices<E>>,
        accept: &Accept,
        id: &RelayId,
        parameter: &Arc<Parameter>,
        has_predecessor: bool,
    ) -> Rc<Self> {
        let runner = Rc::new(Self {
            id: id.clone(),
            parameter: Arc::clone(parameter),
            relay: RefCell::default(),
            status: RefCell::default(),
            order: Cell::new(Order::Run),
            waker: AtomicWaker::new(),
            has_ended: Cell::new(false),
        });
        let (config, mut context) = (shard.config(), Context::default());
        context.message_bytes_max = if id.0 == Kind::Shovel {
            config.amqp_message_bytes_max()
        } else {
            config.mqtt_packet_bytes_max()
        };
        (context.cluster, context.has_predecessor) =
            (shard.image().lasting_cluster_id(&shard.identity.cluster_id), has_predecessor);
        let (this, here, accept) = (Rc::clone(&runner), Rc::clone(shard), Rc::clone(accept));
        shard.effects.spawn(async move {
            Box::pin(this.run(&here, &accept, &context)).await;
            this.has_ended.set(true);
            here.extension(Relays::default).has_ended_runner.set(true);
        });
        runner
    }

    pub(super) fn order(&self, order: Order) {
        self.order.update(|earlier| earlier.max(order));
        self.waker.wake();
    }

    pub(super) fn status(&self) -> Status {
        self.relay.borrow().upgrade().map_or_else(|| self.status.borrow().clone(), |it| it.borrow().status())
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    async fn run<E: Effects>(&self, shard: &Rc<ShardServices<E>>, accept: &Accept, context: &Context) {
        let ((kind, vhost, name), mut reported) = (&self.id, Reported::default());
        let definition =
            match Definition::parse(*kind, vhost, name, &self.parameter.value.parse().unwrap_or_default()) {
                Ok(definition) => definition,
                Err(error) => {
                    self.report(shard, &mut reported, Status::idle(State::Terminated, Some(error)));
                    return self.stopped().await;
                }
            };
        if definition.is_paused {
            self.status.replace(Status::idle(State::Paused, None));
        } else if self.drive(shard, accept, Relay::new(&definition, context), Some(&mut reported)).await {
            self.delete_definition(shard).await;
        }
        self.stopped().await;
        if let Some(relay) =
            Relay::clean_up(&definition, context).filter(|_| self.order.get() == Order::Delete)
        {
            let clock = shard.effects.clock();
            if clock
                .finish_by(clock.now() + CLEAN_UP_TIMEOUT, Box::pin(self.drive(shard, accept, relay, None)))
                .await
                .is_none()
            {
                tracing::warn!(
                    relay = self.title(),
                    "a deleted bridge could not end both of its sessions; they remain until they expire"
                );
            }
        }
    }

    async fn stopped(&self) {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if self.order.get() == Order::Run { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Step a relay until it ends, and return whether it is complete. One that cleans up neither reports nor takes orders.
    async fn drive<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        accept: &Accept,
        relay: Relay,
        mut reported: Option<&mut Reported>,
    ) -> bool {
        let (clock, relays, relay) =
            (shard.effects.clock(), shard.extension(Relays::default), &Rc::new(RefCell::new(relay)));
        if reported.is_some() {
            self.relay.replace(Rc::downgrade(relay));
        }
        let accept = |end| accept(self.id.0, end);
        let (mut connections, mut tick) =
            (Connections::new(shard, &accept, relay), Box::pin(clock.sleep(Duration::ZERO)));
        poll_fn(|context| {
            self.waker.register(context.waker());
            if reported.is_some() && self.order.get() != Order::Run {
                relay.borrow_mut().stop();
            }
            relay.borrow_mut().advance(clock.now().as_millis(), clock.unix_ms(), relays.window_bytes(shard));
            connections.poll(context);
            let relay = relay.borrow();
            let mut is_report_due = relay.has_ended();
            while tick.poll_unpin(context).is_ready() {
                tick.set(clock.sleep(Duration::from_millis(relay.tick_ms())));
                is_report_due = true;
            }
            if is_report_due && let Some(reported) = &mut reported {
                self.report(shard, reported, relay.status());
            }
            if relay.has_ended() { Poll::Ready(relay.is_complete()) } else { Poll::Pending }
        })
        .await
    }

    async fn delete_definition<E: Effects>(&self, shard: &Rc<ShardServices<E>>) {
        let ((kind, vhost, name), messages) = (&self.id, self.status.borrow().counts.sent);
        tracing::info!(relay = self.title(), messages, "the shovel is complete, and is deleted");
        while find(&topology::view(shard).newest(), &self.id) == Some(&self.parameter)
            && Box::pin(topology::change_for(
                shard,
                Change::delete_parameter(vhost.clone(), kind.component(), name),
                None,
            ))
            .await
            .is_err()
            && self.order.get() == Order::Run
        {
            shard.effects.clock().sleep(DELETE_RETRY_PAUSE).await;
        }
    }

    fn report<E: Effects>(&self, shard: &ShardServices<E>, reported: &mut Reported, status: Status) {
        let (now, old) = (shard.effects.clock().now(), self.status.take());
        if status.reason.is_some() && reported.failure_lines.next(now).is_some() {
            tracing::warn!(relay = self.title(), reason = status.reason, "cannot forward messages");
        }
        if status.counts.dropped > old.counts.dropped && reported.drop_lines.next(now).is_some() {
            let reason = status.last_drop.as_deref().unwrap_or("messages at QoS 0 are not held");
            tracing::warn!(relay = self.title(), reason, total = status.counts.dropped, "dropping messages");
        }
        reported.failing_since = status.reason.as_ref().map(|_| reported.failing_since.unwrap_or(now));
        let is_failing = status.state == State::Terminated
            || reported.failing_since.is_some_and(|it| now.since(it) >= FAILING_AFTER);
        reported.problem.take_if(|_| status.reason != old.reason);
        if let (true, None, Some(reason)) = (is_failing, &reported.problem, &status.reason) {
            reported.problem =
                Some(shard.replicas.problems().raise_scoped(Problem::RelayFailing, &*self.title(), reason));
        }
        self.status.replace(status);
    }

    fn title(&self) -> String {
        match &self.id {
            (Kind::Shovel, vhost, name) => format!("shovel {name} in vhost {vhost}"),
            (_, _, name) => format!("MQTT bridge {name}"),
        }
    }
}
