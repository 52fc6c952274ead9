//! When the active controller takes a recovery point or collects garbage, and how it reports failures.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects, Monotonic};
use tiering::Remote;
use tiering::backup::Swept;

use super::attempt::{Attempts, Outcome};
use crate::config::millis;
use crate::controller::Controller;
use crate::health::{Kind, Subject};
use crate::metadata::backup::BackupState;
use crate::shard::services::ShardServices;

/// How soon a new controller notices that a point is due.
const TICK: Duration = Duration::from_secs(1);

/// The pause after a failure doubles between these.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// After so many failures in a row, they are reported, and a partial point is better than none. Fewer are usual when a leader changes.
const FAILURES_TOLERATED: u32 = 4;

/// The most task intervals between two collections. By default that is an hour.
const COLLECTION_INTERVALS: u32 = 120;

/// The attempts since the last point.
#[derive(Default)]
pub(super) struct Failures {
    pub(super) count: Cell<u32>,
    pub(super) cause: RefCell<Option<String>>,
    pub(super) retry_at: Cell<Monotonic>,
    pub(super) is_attempting: Cell<bool>,
    /// The number of the newest point that this node knows to be listed.
    pub(super) listed: Cell<u64>,
}

pub(super) async fn run<E: Effects>(
    shard: Rc<ShardServices<E>>,
    controller: Rc<Controller<E>>,
    remote: Rc<Remote<E>>,
) {
    let (clock, failures, problems) =
        (shard.effects.clock(), shard.extension(Failures::default), shard.replicas.problems());
    let mut attempts = Attempts::new(Rc::clone(&shard), Rc::clone(&controller), Rc::clone(&remote));
    // It is `None` while a collection runs.
    let (swept, mut collected_at) = (Rc::new(RefCell::new(Some(Swept::default()))), clock.now());
    while !shard.stopping() {
        let image = shard.image();
        // This includes a restore that has not begun: a point of the empty cluster would use up its new prefix.
        let is_restoring = shard.replicas.is_restoring() || image.restore().is_some_and(|it| it.lacks_tiers);
        let is_active = controller.leads() && !is_restoring;
        let due = due_in(&shard, image.backup()).filter(|_| is_active);
        if !is_active {
            problems.clear(Kind::RemoteDeletionsFailing, "backup");
        }
        if !is_active || (due.is_none() && failures.count.get() > 0) {
            failures.count.set(0);
            problems.clear(Kind::BackupFailing, Subject::Broker);
        }
        let has_points = image.backup().is_some();
        drop(image);
        let wait = due.map_or(TICK, |it| it.max(failures.retry_at.get().since(clock.now())));
        if wait.is_zero() {
            failures.is_attempting.set(true);
            let outcome = Box::pin(attempts.take(failures.count.get() >= FAILURES_TOLERATED)).await;
            failures.is_attempting.set(false);
            failures.note(&shard, outcome);
        } else {
            clock.finish_by(clock.now() + wait.min(TICK), pin!(shard.current.image_changed())).await;
        }
        let is_idle = swept.borrow().is_some() && controller.leads();
        if is_active && has_points && is_idle && clock.now() >= collected_at + collection_interval(&shard) {
            collected_at = clock.now();
            Box::pin(collect(&shard, &remote, &mut attempts, &swept)).await;
        }
    }
}

/// `None` if no point is wanted.
fn due_in<E: Effects>(shard: &ShardServices<E>, state: Option<BackupState>) -> Option<Duration> {
    let (state, interval) = (state.unwrap_or_default(), shard.config().backup_interval());
    // After a step back of the clock, the last point seems to be in the future.
    let age =
        state.newest.map(|it| Duration::from_millis(shard.effects.clock().unix_ms().abs_diff(it.unix_ms)));
    match age {
        _ if state.wanted_after.is_some() => Some(Duration::ZERO),
        _ if interval.is_zero() => None,
        age => Some(age.map_or(Duration::ZERO, |age| interval.saturating_sub(age))),
    }
}

fn collection_interval<E: Effects>(shard: &ShardServices<E>) -> Duration {
    let task_interval = crate::tiers::task_interval(shard);
    (shard.config().backup_retention() / 4).clamp(task_interval, task_interval * COLLECTION_INTERVALS)
}

/// Begin a collection, which then runs beside the next attempts.
async fn collect<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    remote: &Rc<Remote<E>>,
    attempts: &mut Attempts<E>,
    swept: &Rc<RefCell<Option<Swept>>>,
) {
    let prepared = attempts.prepare_collection().await;
    let (shard, remote, slot) = (Rc::clone(shard), Rc::clone(remote), Rc::clone(swept));
    let mut swept = slot.take().unwrap_or_default();
    shard.effects.clone().spawn(async move {
        let since_ms = shard
            .effects
            .clock()
            .unix_ms()
            .saturating_sub_unsigned(millis(shard.config().backup_retention()));
        let collecting =
            async { anyhow::Ok(Box::pin(remote.collect(prepared?, since_ms, &mut swept)).await?) };
        match collecting.await {
            Err(error) if shard.controller.as_ref().is_some_and(|it| it.leads()) && !shard.stopping() => {
                tracing::warn!(%error, "cannot delete expired recovery points; retrying later");
                shard.replicas.problems().raise(Kind::RemoteDeletionsFailing, "backup", error);
            }
            _ => shard.replicas.problems().clear(Kind::RemoteDeletionsFailing, "backup"),
        }
        slot.replace(Some(swept));
    });
}

impl Failures {
    fn note<E: Effects>(&self, shard: &ShardServices<E>, outcome: anyhow::Result<Outcome>) {
        let problems = shard.replicas.problems();
        let cause = match outcome {
            Ok(Outcome::Taken(point, cause)) => {
                self.count.set(0);
                self.listed.set(point.number);
                if let Some(cause) = &cause {
                    tracing::warn!(point = point.number, cause, "took a partial recovery point");
                    problems.raise(
                        Kind::BackupFailing,
                        Subject::Broker,
                        format_args!("the last point is partial: {cause}"),
                    );
                } else {
                    tracing::info!(point = point.number, bytes = point.bytes, "took a recovery point");
                    problems.clear(Kind::BackupFailing, Subject::Broker);
                }
                return drop(self.cause.replace(cause));
            }
            Ok(Outcome::Copying(bytes)) => {
                tracing::info!(bytes, "the backup is still uploading");
                self.retry_at.set(shard.effects.clock().now() + PAUSE_MIN);
                return drop(
                    self.cause
                        .replace(Some(format!("still uploading; {} MiB are in the bucket", bytes >> 20))),
                );
            }
            Ok(Outcome::Late) => {
                return tracing::debug!("a broker has missed the instant; allowing more time");
            }
            Ok(Outcome::Missed(cause)) => cause,
            Err(error) => format!("{error:#}"),
        };
        let count = self.count.get().saturating_add(1);
        self.count.set(count);
        let pause = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(count - 1)).min(PAUSE_MAX);
        self.retry_at.set(shard.effects.clock().now() + pause);
        if count > FAILURES_TOLERATED {
            tracing::warn!(attempts = count, cause, "cannot take a recovery point; retrying");
            problems.raise(Kind::BackupFailing, Subject::Broker, &cause);
        } else {
            tracing::debug!(attempts = count, cause, "cannot take a recovery point; retrying");
        }
        self.cause.replace(Some(cause));
    }
}
