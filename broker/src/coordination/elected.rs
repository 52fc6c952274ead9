//! The coordinators of one kind on this shard: one for each partition of their internal topic that it leads.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all};
use model::{PartitionId, TopicId};
use runtime::sync::{Notify, oneshot};
use runtime::{Clock, Effects};

use crate::coordination::runner::{
    CoordinatorLog, CoordinatorMachine, CoordinatorRunner, LoadError, Refusal,
};
use crate::health::{Kind, Raised};
use crate::replicas::offline_partitions::{OfflinePartition, OfflinePartitions};

/// How long a request waits for a coordinator that is not there yet.
const LOAD_PATIENCE: Duration = Duration::from_secs(2);

type Runners<E, L, M> = BTreeMap<(TopicId, PartitionId), Rc<CoordinatorRunner<E, L, M>>>;

/// Says whether this shard leads a partition, or may when it is open.
pub type MayLead = Box<dyn Fn((TopicId, PartitionId)) -> bool>;

/// The elected coordinators of one kind. Lives on every shard.
pub struct ElectedCoordinators<E: Effects, L: CoordinatorLog, M: CoordinatorMachine> {
    effects: E,
    offline: Arc<OfflinePartitions>,
    may_lead: MayLead,
    runners: RefCell<Runners<E, L, M>>,
    /// The health problems of those that have failed to load.
    failures: RefCell<BTreeMap<(TopicId, PartitionId), Raised>>,
    /// One came, loaded or went.
    changed: Notify,
    stopped: Cell<bool>,
}

enum Found<E: Effects, L: CoordinatorLog, M: CoordinatorMachine> {
    /// It serves, or says why not.
    Loaded(Rc<CoordinatorRunner<E, L, M>>),
    /// Its log is being read.
    Loading,
    /// Its partition is being opened.
    NotYet,
    Nowhere,
}

impl<E: Effects, L: CoordinatorLog, M: CoordinatorMachine> ElectedCoordinators<E, L, M> {
    /// None yet. What cannot be loaded is noted in `offline`.
    #[must_use]
    pub fn new(effects: E, offline: Arc<OfflinePartitions>, may_lead: MayLead) -> Rc<Self> {
        Rc::new(Self {
            effects,
            offline,
            may_lead,
            runners: RefCell::default(),
            failures: RefCell::default(),
            changed: Notify::new(),
            stopped: Cell::new(false),
        })
    }

    /// This shard leads a partition from now on: its coordinator starts to load, and learns of `notice` first. One of an
    /// earlier epoch, or of the same on another opening of the log, resigns.
    pub fn elected(self: &Rc<Self>, log: L, config: M::Config, notice: Option<M::Notice>) {
        self.start(log, config, notice);
    }

    /// Like [`ElectedCoordinators::elected`], and return the new coordinator unless the election came too late.
    pub(super) fn start(
        self: &Rc<Self>,
        log: L,
        config: M::Config,
        notice: Option<M::Notice>,
    ) -> Option<Rc<CoordinatorRunner<E, L, M>>> {
        let partition = (log.topic_id(), log.name().partition);
        let epoch = log.leader_epoch();
        let is_late = self.runners.borrow().get(&partition).is_some_and(|runner| runner.epoch() > epoch);
        if is_late || self.stopped.get() {
            return None;
        }
        let (all, name) = (Rc::clone(self), log.name().clone());
        let load_ended = move |loaded: Result<(), LoadError>| {
            all.failures.borrow_mut().remove(&partition);
            if let Err(error) = loaded {
                let what = M::COORDINATES;
                let problem =
                    all.offline.problems().raise_scoped(Kind::CoordinatorUnavailable, &name, &error);
                all.failures.borrow_mut().insert(partition, problem);
                tracing::error!(partition = %name, %error, "failed to load the {what} of this partition; they have no coordinator");
                let reason = format!("its {what} cannot be loaded: {error}");
                all.offline.note(partition.0, OfflinePartition { name, is_readable: true, reason });
            }
            all.changed.notify_all();
        };
        let runner = CoordinatorRunner::start(self.effects.clone(), log, config, notice, load_ended);
        let previous = self.runners.borrow_mut().insert(partition, Rc::clone(&runner));
        if let Some(previous) = previous {
            previous.resign();
        }
        self.changed.notify_all();
        Some(runner)
    }

    /// This shard does not lead a partition any more.
    pub fn resign(&self, partition: (TopicId, PartitionId)) {
        self.failures.borrow_mut().remove(&partition);
        let runner = self.runners.borrow_mut().remove(&partition);
        if let Some(runner) = runner {
            runner.resign();
            self.changed.notify_all();
        }
    }

    /// The broker shuts down: everyone who waits is told to look for another coordinator.
    pub fn stop(&self) {
        self.stopped.set(true);
        for runner in self.runners.take().into_values() {
            runner.resign();
        }
        self.changed.notify_all();
    }

    /// Let the coordinator of a partition know something, if there is one.
    pub fn notify(&self, partition: (TopicId, PartitionId), notice: M::Notice) {
        let runner = self.runners.borrow().get(&partition).cloned();
        if let Some(runner) = runner {
            runner.notify(notice);
        }
    }

    /// Let every coordinator know something.
    pub fn notify_all(&self, notice: &M::Notice)
    where
        M::Notice: Clone,
    {
        for runner in self.all() {
            runner.notify(notice.clone());
        }
    }

    /// Ask the coordinator of a partition that belongs to this shard. What the request does happens before this returns,
    /// the future only waits for the answer; unless the coordinator is still being opened or loads: then the request
    /// waits for that a while.
    pub fn ask(
        self: &Rc<Self>,
        partition: (TopicId, PartitionId),
        request: M::Request,
    ) -> impl Future<Output = M::Response> + use<E, L, M> {
        match self.find(partition) {
            Found::Loaded(runner) => Either::Left(answer(runner.ask(request))),
            _ => Either::Right(Rc::clone(self).ask_when_loaded(partition, request)),
        }
    }

    /// Ask every coordinator of this shard the same.
    pub async fn ask_all(self: &Rc<Self>, request: &M::Request) -> Vec<M::Response>
    where
        M::Request: Clone,
    {
        let partitions: Vec<_> = self.runners.borrow().keys().copied().collect();
        join_all(partitions.into_iter().map(|partition| self.ask(partition, request.clone()))).await
    }

    /// How many things are coordinated here.
    #[must_use]
    pub fn count(&self) -> usize {
        self.runners.borrow().values().map(|runner| runner.count()).sum()
    }

    /// Wait for a coordinator that is still being opened or loads. To be sent away costs more: librdkafka comes back after
    /// three seconds.
    async fn ask_when_loaded(
        self: Rc<Self>,
        partition: (TopicId, PartitionId),
        request: M::Request,
    ) -> M::Response {
        let clock = self.effects.clock();
        let deadline = clock.now() + LOAD_PATIENCE;
        loop {
            match self.find(partition) {
                Found::Loaded(runner) => return answer(runner.ask(request)).await,
                Found::Nowhere => return M::refuse(&request, Refusal::NotCoordinator),
                Found::Loading => {
                    if let Some(answer) = M::answer_while_loading(&request) {
                        return answer;
                    }
                }
                Found::NotYet => {}
            }
            if clock.finish_by(deadline, pin!(self.changed.notified())).await.is_none() {
                return M::refuse(&request, Refusal::Loading);
            }
        }
    }

    /// The coordinator of a partition. Waits for one that loads, as [`ElectedCoordinators::ask`] does.
    pub(crate) async fn loaded(
        &self,
        partition: (TopicId, PartitionId),
    ) -> Result<Rc<CoordinatorRunner<E, L, M>>, Refusal> {
        let clock = self.effects.clock();
        let deadline = clock.now() + LOAD_PATIENCE;
        loop {
            match self.find(partition) {
                Found::Loaded(runner) => return Ok(runner),
                Found::Nowhere => return Err(Refusal::NotCoordinator),
                Found::Loading | Found::NotYet => {}
            }
            clock.finish_by(deadline, pin!(self.changed.notified())).await.ok_or(Refusal::Loading)?;
        }
    }

    fn find(&self, partition: (TopicId, PartitionId)) -> Found<E, L, M> {
        match self.runners.borrow().get(&partition) {
            Some(runner) if runner.is_loading() => Found::Loading,
            Some(runner) => Found::Loaded(Rc::clone(runner)),
            None if self.stopped.get() || !(self.may_lead)(partition) => Found::Nowhere,
            None => Found::NotYet,
        }
    }

    fn all(&self) -> Vec<Rc<CoordinatorRunner<E, L, M>>> {
        self.runners.borrow().values().map(Rc::clone).collect()
    }
}

async fn answer<A>(receiver: oneshot::Receiver<A>) -> A {
    receiver.await.expect("a coordinator answers all, at the latest when it resigns")
}
