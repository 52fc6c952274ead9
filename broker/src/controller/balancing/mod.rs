//! Runs the balancer on the active controller. Shard 0 only queues reports and commits actions: each step runs on a worker thread.
//!
//! Brokers send their requests as a [`LeaderRequest::Client`] with [`BALANCER_API_KEY`], which an older controller refuses.

mod changes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use balancer::{Action, Balancer, Cluster, Key, Mode, Output, Settings, State, Status};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::lock::Mutex;
use model::{NodeId, Offset};
use net::protocol::ErrorCode;
use replication::link::{LeaderReply, LeaderRequest, decode, encode};
use runtime::{Clock, Effects};

use super::{Asked, Controller, ControllerHost};
use crate::metadata::{ControllerError, MetadataImage};
use crate::peers::api_keys::BALANCER_API_KEY;
use changes::{Perform, Performed};
pub(crate) use changes::{is_supported, stored_moves};

/// How often the runner checks whether a step is due.
const TICK: Duration = Duration::from_millis(250);
/// Reports that wait for a step. Half of this makes a step due, and more are dropped.
const INBOX_BYTES_MAX: usize = 32 << 20;
/// Actions that are decided between two waits.
const ACTIONS_AT_ONCE: usize = 16;

/// Encoded reports, each with its sender and its time of arrival.
type Inbox = Vec<(NodeId, u64, Bytes)>;

/// The balancer's state in the current term.
#[derive(Default)]
pub(super) struct Balancing {
    /// Locked during a step.
    machine: Mutex<Balancer>,
    inbox: RefCell<Inbox>,
    inbox_bytes: Cell<usize>,
    is_due: Cell<bool>,
    rates: RefCell<BTreeMap<NodeId, u64>>,
    /// The last step's status, and its encoded entries.
    shown: RefCell<Option<(Arc<Status>, Bytes)>>,
}

impl Balancing {
    fn answer(&self, body: Bytes, now: u64, mode: Mode, is_alone: bool) -> Bytes {
        if let Ok((Some(node), report)) = decode::<Option<NodeId>>(body) {
            self.inbox_bytes.update(|bytes| bytes + report.len());
            if self.inbox_bytes.get() <= INBOX_BYTES_MAX {
                // A copy, so that the receive buffer is not held.
                self.inbox.borrow_mut().push((node, now, Bytes::copy_from_slice(&report)));
            }
            return encode(&self.rates.borrow().get(&node).copied());
        }
        let (state, summary) = match &*self.shown.borrow() {
            Some((status, entries)) if status.mode == mode => return entries.clone(),
            _ if mode == Mode::Off => (State::Off, "The balancer is off."),
            _ if is_alone => (State::Balanced, "A single broker has nothing to balance."),
            _ => (State::Measuring, "Measuring the load of the brokers."),
        };
        encode(&Status { mode, state, summary: summary.to_owned(), ..Status::default() }.into_entries())
    }
}

impl<E: Effects> Controller<E> {
    /// Send a request to the balancer, wherever it runs.
    pub(crate) async fn ask_balancer(
        &self,
        host: &impl ControllerHost<E>,
        body: Bytes,
    ) -> Result<Bytes, ControllerError> {
        let request = LeaderRequest::Client {
            api_key: BALANCER_API_KEY,
            api_version: 0,
            correlation_id: 0,
            client_id: None,
            is_of_broker: true,
        };
        let answer = match self.ask(request, body.clone()).await {
            Asked::Answered(reply, response) => (reply, response),
            Asked::Here | Asked::Nowhere => self.serve_balancer(host, body),
        };
        match answer {
            (LeaderReply::Response { .. }, response) => Ok(response),
            (LeaderReply::NotController, _) => Err(self.log.not_controller()),
            _ => Err(ControllerError::new(
                ErrorCode::InvalidRequest,
                "The active controller runs a version without the balancer.",
            )),
        }
    }

    /// Respond to such a request.
    pub(crate) fn serve_balancer(&self, host: &impl ControllerHost<E>, body: Bytes) -> (LeaderReply, Bytes) {
        if self.check_active().is_err() {
            return (LeaderReply::NotController, Bytes::new());
        }
        let (now, mode) = (self.effects.clock().now().as_millis(), host.config().balancer.mode);
        (
            LeaderReply::Response { metadata_end: Offset::ZERO },
            self.balancing.answer(body, now, mode, self.is_alone()),
        )
    }

    /// The balancer's status, if it runs on this node.
    pub(crate) fn balancer_status(&self) -> Option<Arc<Status>> {
        self.balancing.shown.borrow().as_ref().map(|(status, _)| Arc::clone(status))
    }

    /// Apply a suggested plan once. Completes when the status shows that.
    pub(crate) async fn apply_plan(&self, plan_id: &str) -> Result<(), ControllerError> {
        self.check_active()?;
        if !self.balancing.machine.lock().await.apply(plan_id) {
            let message =
                "The plan is unknown or outdated. `millrace cluster balancer` shows the current one.";
            return Err(ControllerError::new(ErrorCode::InvalidConfig, message));
        }
        self.balancing.is_due.set(true);
        while self.balancing.is_due.get() && !self.is_alone() {
            self.effects.clock().sleep(TICK / 5).await;
            self.check_active()?;
        }
        Ok(())
    }

    /// Run a new balancer in each term in which this node is the active controller of several.
    pub(super) async fn run_balancer<H: ControllerHost<E>>(self: Rc<Self>, host: H) {
        let (clock, state) = (self.effects.clock(), &self.balancing);
        while self.leading_others().await {
            let (term, mut counts) = (self.leads_in.get(), Counts::default());
            let (mut due_at, mut last_settings) = (clock.now(), None);
            // The brokers that were down at the last step. The status is wrong as soon as one of them is back.
            let mut down: Vec<NodeId> = Vec::new();
            while self.leads_in.get() == term && !self.is_alone() {
                let settings = Arc::clone(&host.config().balancer);
                let is_changed = last_settings.replace(Arc::clone(&settings)).is_none_or(|it| it != settings);
                let has_returned =
                    down.iter().any(|id| self.image().broker(*id).is_some_and(|it| it.is_active()));
                if is_changed
                    || has_returned
                    || clock.now() >= due_at
                    || state.is_due.get()
                    || state.inbox_bytes.get() > INBOX_BYTES_MAX / 2
                {
                    down = self.image().brokers().filter(|it| !it.is_active()).map(|it| it.id).collect();
                    due_at = clock.now() + self.step_balancer(&host, settings, &mut counts).await;
                }
                clock.sleep(TICK).await;
            }
            let machine = mem::take(&mut *state.machine.lock().await);
            let old = (machine, state.inbox.take(), state.rates.take(), state.shown.take());
            let _freed = self.effects.compute(move || drop(old)).await;
        }
    }

    /// Make one step and commit its actions. Returns the time until the next one.
    async fn step_balancer<H: ControllerHost<E>>(
        self: &Rc<Self>,
        host: &H,
        settings: Arc<Settings>,
        counts: &mut Counts,
    ) -> Duration {
        let (state, term) = (&self.balancing, self.leads_in.get());
        let mut machine = state.machine.lock().await;
        let (image, now) = (self.image(), self.effects.clock().now().as_millis());
        let step = Step {
            machine: mem::take(&mut *machine),
            inbox: state.inbox.take(),
            image: Arc::clone(&image),
            settings,
            counts: *counts,
            now,
        };
        state.inbox_bytes.set(0);
        let Ok((stepped, output, entries)) = self.effects.compute(move || step.run()).await else {
            return TICK;
        };
        *machine = stepped;
        state.rates.replace(output.rates);
        state.shown.replace(Some((Arc::new(output.status), entries)));
        state.is_due.set(false);
        drop(machine);
        for actions in output.actions.chunks(ACTIONS_AT_ONCE).take_while(|_| self.leads_in.get() == term) {
            let outcomes =
                join_all(actions.iter().map(|it| self.change(host, Perform(it.clone()), false, None))).await;
            actions.iter().zip(outcomes).for_each(|(action, outcome)| counts.note(&image, action, outcome));
        }
        Duration::from_millis(output.pause_ms)
    }
}

/// The part of a step that runs on a worker thread.
struct Step {
    machine: Balancer,
    inbox: Inbox,
    image: Arc<MetadataImage>,
    settings: Arc<Settings>,
    counts: Counts,
    now: u64,
}

impl Step {
    fn run(self) -> (Balancer, Output, Bytes) {
        let Self { mut machine, inbox, image, settings, counts, now } = self;
        for (node, arrived, report) in inbox {
            match decode(report) {
                Ok((report, rest)) => {
                    machine.report(node, report, &settings, arrived);
                    let (tiered, _) = decode::<Vec<(Key, u64)>>(rest).unwrap_or_default();
                    tiered.into_iter().for_each(|(key, bytes)| machine.report_tiered(key, bytes));
                }
                Err(error) => tracing::debug!(%node, %error, "ignored a malformed load report"),
            }
        }
        let is_idle = settings.mode == Mode::Off && stored_moves(&image).is_empty();
        let cluster = if is_idle { Cluster::default() } else { changes::cluster_of(&image) };
        let mut output = machine.step(&cluster, &settings, now);
        (output.status.completed_moves, output.status.cancelled_moves) = (counts.completed, counts.cancelled);
        let entries = encode(&output.status.clone().into_entries());
        (machine, output, entries)
    }
}

/// The moves that have ended in this term.
#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    completed: u64,
    cancelled: u64,
}

impl Counts {
    fn note(&mut self, image: &MetadataImage, action: &Action, outcome: Result<Performed, ControllerError>) {
        let (Action::Start(change) | Action::Cancel(change) | Action::Forget(change)) = action;
        self.completed += u64::from(outcome == Ok(Performed::Completed));
        self.cancelled += u64::from(outcome == Ok(Performed::Cancelled));
        let verb = match outcome {
            Ok(Performed::Started) => "started",
            Ok(Performed::Completed) => "completed",
            Ok(Performed::Cancelled) => "cancelled",
            Ok(Performed::Skipped) | Err(_) => {
                return tracing::debug!(?action, ?outcome, "skipped an action of the balancer");
            }
        };
        let topic = image.topic_by_id(change.key.topic).map(|it| &*it.name);
        let [from, to] = [&change.from, &change.to].map(|nodes| Vec::from_iter(nodes.iter().map(|it| it.0)));
        tracing::info!(topic, partition = change.key.partition.0, ?from, ?to, goal = ?change.goal, "balancer move {verb}");
    }
}
