//! Reports work that fails repeatedly. A single failure is usual: a leader changes, or retention deletes what is being read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use model::TopicPartition;
use runtime::{Clock, Effects, Monotonic};
use tiering::Error;

use crate::health::{Kind, Raised, Subject};
use crate::replicas::ReplicaManager;
use crate::shard::services::ShardServices;

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Failed reads are reported for so long after the last one. That is more than a request's timeouts.
const READS_REPORTED_FOR: Duration = Duration::from_secs(90);
const READS_FAIL_FOR: Duration = Duration::from_secs(2);

/// The failures of one kind of work since it last succeeded.
pub(super) struct Failures {
    kind: Kind,
    subject: Subject,
    count: u32,
    raised: Option<Raised>,
}

impl Failures {
    pub(super) fn new(kind: Kind, subject: impl Into<Subject>) -> Self {
        Self { kind, subject: subject.into(), count: 0, raised: None }
    }

    pub(super) fn clear(&mut self) {
        (self.count, self.raised) = (0, None);
    }

    /// Returns the pause before the next attempt.
    pub(super) fn note<E: Effects>(&mut self, shard: &ShardServices<E>, error: &Error) -> Duration {
        self.count = self.count.saturating_add(1);
        if self.count > 1 {
            self.raised =
                Some(shard.replicas.problems().raise_scoped(self.kind, self.subject.clone(), error));
        }
        if self.count.is_power_of_two()
            && !matches!(error, Error::Interrupted)
            && let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now())
        {
            let partition = if let Subject::Partition(it) = &self.subject {
                Some(tracing::field::display(it))
            } else {
                None
            };
            tracing::warn!(partition, %error, attempts = self.count, left_out, "cannot update the bucket; retrying");
        }
        PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.count - 1)).min(PAUSE_MAX)
    }
}

/// For each partition, its first and its last failed read.
#[derive(Default)]
pub(super) struct ReadFailures(RefCell<BTreeMap<TopicPartition, FailedReads>>);

struct FailedReads {
    first: Monotonic,
    last: Monotonic,
    raised: Option<Raised>,
}

impl ReadFailures {
    pub(super) fn note<E: Effects>(
        &self,
        replicas: &ReplicaManager<E>,
        partition: &TopicPartition,
        error: &Error,
    ) {
        let (now, mut all) = (replicas.effects().clock().now(), self.0.borrow_mut());
        let failed =
            all.entry(partition.clone()).or_insert(FailedReads { first: now, last: now, raised: None });
        failed.last = now;
        if now >= failed.first + READS_FAIL_FOR {
            failed.raised =
                Some(replicas.problems().raise_scoped(Kind::RemoteReadsFailing, partition, error));
        }
    }

    pub(super) fn expire(&self, now: Monotonic) {
        self.0.borrow_mut().retain(|_, it| now < it.last + READS_REPORTED_FOR);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }
}
