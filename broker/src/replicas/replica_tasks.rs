//! What the replicas of a shard want done that takes time: views put on disk, logs cut, the controller asked. Only partitions
//! with replicas on other brokers want any of it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use model::{LeaderEpoch, Offset};
use replication::PartitionReplica;
use replication::lane::PartitionKey;
use replication::link::Alteration;
use runtime::sync::Semaphore;
use runtime::{Clock, Effects};
use storage::{CutCommitted, LogManagers, TruncateError};

use super::census::Census;
use super::changes::Changes;
use super::partition::Partition;
use super::restoring::Restoring;
use super::tier::Tiers;

/// Logs of a shard that are cut at the same time.
const CUTS_MAX: usize = 32;

/// The pause before something is tried again that could not be done for a reason that passes.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How the leaders of a shard reach the controller. Nobody waits for an answer: what has come of it stands in an image, and what
/// has not is asked again.
pub trait ControllerRequests {
    /// Ask for a change of what is on record (AlterPartition).
    fn alter(&self, partition: PartitionKey, alteration: Alteration);
}

/// Where a log is to end.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cut {
    /// Nothing is left at or behind this offset.
    To(Offset),
    /// Nothing is left, and the log goes on here.
    Reset(Offset),
}

/// Lives on every shard.
pub(super) struct ReplicaTasks<E: Effects> {
    effects: E,
    logs: Rc<LogManagers<E>>,
    /// One for each log directory.
    views: Vec<Views<E>>,
    cuts: Semaphore,
    /// Partitions that may want something of the controller as time passes.
    pub(super) restless: RefCell<BTreeSet<PartitionKey>>,
    pub(super) census: Census,
    /// Partitions in which damage has been found.
    pub(super) damaged: Changes,
    pub(super) tiers: Tiers<E>,
    /// The leaders that wait for the instant of a recovery point to pass.
    pub(super) held: RefCell<Vec<Rc<Partition<E>>>>,
    pub(super) restoring: Restoring,
    controller: RefCell<Option<Rc<dyn ControllerRequests>>>,
}

/// Views that wait for the next write to one directory.
struct Views<E: Effects> {
    waiting: RefCell<Vec<(Rc<Partition<E>>, LeaderEpoch)>>,
    is_writing: Cell<bool>,
}

impl<E: Effects> ReplicaTasks<E> {
    pub(super) fn new(effects: E, logs: Rc<LogManagers<E>>) -> Rc<Self> {
        let views = || Views { waiting: RefCell::default(), is_writing: Cell::new(false) };
        let views = logs.all().iter().map(|_| views()).collect();
        Rc::new(Self {
            effects,
            logs,
            views,
            cuts: Semaphore::new(CUTS_MAX),
            restless: RefCell::default(),
            census: Census::default(),
            damaged: Changes::default(),
            tiers: Tiers::default(),
            held: RefCell::default(),
            restoring: Restoring::default(),
            controller: RefCell::default(),
        })
    }

    /// Release the waiting partitions, which refer to these tasks. The cycle would keep a simulated broker in memory after a kill.
    pub(super) fn forget_partitions(&self) {
        self.held.take();
        self.views.iter().for_each(|views| drop(views.waiting.take()));
    }

    /// Name who takes requests to the controller; without one there are none.
    pub(super) fn set_controller(&self, controller: Rc<dyn ControllerRequests>) {
        self.controller.replace(Some(controller));
    }

    /// Ask the controller, if there is one.
    pub(super) fn alter(&self, partition: PartitionKey, alteration: Alteration) {
        if let Some(controller) = &*self.controller.borrow() {
            controller.alter(partition, alteration);
        }
    }

    /// Put a view on disk, with all others that are wanted meanwhile: behind the loss of a broker there are thousands.
    pub(super) fn write_view(self: &Rc<Self>, partition: Rc<Partition<E>>, view: LeaderEpoch) {
        // A log without a place has been deleted.
        let Some(place) = self.logs.place_of(&partition.log) else { return };
        self.views[place].waiting.borrow_mut().push((partition, view));
        if !self.views[place].is_writing.replace(true) {
            self.effects.spawn(Rc::clone(self).write_views(place));
        }
    }

    async fn write_views(self: Rc<Self>, place: usize) {
        let Views { waiting, is_writing } = &self.views[place];
        let mut is_reported = false;
        loop {
            let views = waiting.take();
            if views.is_empty() {
                break;
            }
            let of_logs = views.iter().map(|(partition, view)| (&*partition.log, *view));
            match self.logs.all()[place].write_views(of_logs).await {
                Ok(()) => views.iter().for_each(|(partition, view)| partition.view_written(*view)),
                Err(error) if error.may_pass() => {
                    if !std::mem::replace(&mut is_reported, true) {
                        tracing::warn!(
                            count = views.len(),
                            first = %views[0].0.name,
                            %error,
                            "cannot store the leader epochs of replicas; retrying. Until then they confirm no writes, and no replica can join or take over those that this broker leads"
                        );
                    }
                    waiting.borrow_mut().extend(views);
                    self.pause().await;
                }
                // The directory has failed, and tells its logs.
                Err(_) => {}
            }
        }
        is_writing.set(false);
    }

    /// Cut a log, and tell its partition when that is durable.
    pub(super) fn cut(self: &Rc<Self>, partition: Rc<Partition<E>>, cut: Cut) {
        let tasks = Rc::clone(self);
        self.effects.spawn(async move {
            loop {
                let slot = tasks.cuts.acquire(1).await;
                match cut_log(&partition, cut).await {
                    Err(TruncateError::Storage(error)) if error.may_pass() => {
                        tracing::warn!(partition = %partition.name, %error, "cannot truncate the log; retrying");
                        drop(slot);
                        tasks.pause().await;
                    }
                    outcome => return partition.log_cut(outcome),
                }
            }
        });
    }

    async fn pause(&self) {
        let clock = self.effects.clock();
        clock.sleep(RETRY_PAUSE).await;
    }
}

async fn cut_log<E: Effects>(partition: &Partition<E>, cut: Cut) -> Result<Offset, TruncateError> {
    let may_lose = partition.look_at_replica(PartitionReplica::may_lose_acknowledged);
    let committed = if may_lose { CutCommitted::Allow } else { CutCommitted::Refuse };
    let start = match cut {
        Cut::To(end) => match partition.log.truncate_to(end, committed).await {
            // Behind an unclean election retention may have taken more than the logs have in common.
            Err(TruncateError::BelowLogStart { .. }) => end,
            // The leader has deleted the records from the point of divergence up to `end`, which lies inside a batch here.
            Ok(reached) if reached < end && end <= partition.leader_log_start.get() => end,
            outcome => return outcome,
        },
        Cut::Reset(start) => start,
    };
    partition.log.reset_to(start, committed).await.map(|()| start)
}
