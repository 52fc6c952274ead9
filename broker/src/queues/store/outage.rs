//! Tells a store or `__topology` that will not come back by itself from one that is failing over. Callers wait only for the second.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use model::{LeaderEpoch, PartitionId};
use queue_types::StoreId;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};
use storage::ReadError;

use super::Stores;
use super::calls::{self, Question};
use crate::health::{Kind, Raised};
use crate::metadata::PartitionImage;
use crate::replicas::Partition;
use crate::shard::services::ShardServices;

/// A shard asks about each partition at most this often.
pub(crate) const OUTAGE_INTERVAL: Duration = Duration::from_millis(500);

/// How long a replicated partition has to fail in one leader epoch. Until then another replica may take over, or repair it.
const REPLICATED_GRACE: Duration = Duration::from_secs(10);

/// Loads of a store that have failed in a row.
pub(super) struct Failure {
    cause: String,
    /// From the second one on.
    problem: Option<Raised>,
}

/// What a shard last heard about the partitions that its callers have waited for.
#[derive(Default)]
struct Outages(RefCell<BTreeMap<PartitionKey, Heard>>);

struct Heard {
    asked: Monotonic,
    epoch: LeaderEpoch,
    /// The cause, and since when there has been one.
    failure: Option<(String, Monotonic)>,
}

impl Stores {
    /// Note how the load of a shared store has ended.
    pub(super) fn note_load<E: Effects>(
        &self,
        shard: &ShardServices<E>,
        (id, partition): (StoreId, &Partition<E>),
        error: Option<&anyhow::Error>,
    ) {
        let mut failures = self.failures.borrow_mut();
        let is_lasting = |error: &&anyhow::Error| !error.downcast_ref().is_some_and(ReadError::is_passing);
        let Some(error) = error.filter(is_lasting) else { return drop(failures.remove(&id)) };
        let cause = format!("{error:#}");
        let raise =
            || shard.replicas.problems().raise_scoped(Kind::StoreUnavailable, &partition.name, &cause);
        let problem = failures.contains_key(&id).then(raise);
        failures.insert(id, Failure { cause, problem });
    }
}

/// Why this shard's replica of a store or of `__topology` cannot serve, if that will last.
pub(super) fn own_failure<E: Effects>(
    shard: &ShardServices<E>,
    key: PartitionKey,
    store: Option<StoreId>,
) -> Option<String> {
    let offline = shard.replicas.offline().lasting(key.topic, key.partition).map(|it| it.reason);
    offline.or_else(|| {
        let stores = shard.extension(Stores::default);
        let failures = stores.failures.borrow();
        failures.get(&store?).filter(|it| it.problem.is_some()).map(|it| it.cause.clone())
    })
}

/// A message for clients, if a store will stay unavailable until an operator acts.
pub(crate) async fn store_outage<E: Effects>(shard: &Rc<ShardServices<E>>, store: StoreId) -> Option<String> {
    let StoreId::Shared(number) = store else { return None };
    let cause = outage(shard, Question::StoreFailure, number).await?;
    Some(format!("queue store {number} is unavailable and needs `millrace repair`: {cause}"))
}

/// The cause, if `__topology` will stay unavailable until an operator acts.
pub(crate) async fn topology_outage<E: Effects>(shard: &Rc<ShardServices<E>>) -> Option<String> {
    Some(format!("it needs `millrace repair`: {}", outage(shard, Question::TopologyFailure, 0).await?))
}

async fn outage<E: Effects>(shard: &Rc<ShardServices<E>>, question: Question, number: u16) -> Option<String> {
    let (image, outages, now) =
        (shard.image(), shard.extension(Outages::default), shard.effects.clock().now());
    let key = question.partition(&image, number)?;
    let partition = image.partition(key)?;
    let epoch = partition.leader_epoch;
    let previous = outages.0.borrow().get(&key).filter(|it| it.epoch == epoch).map(|it| it.asked);
    if previous.is_none_or(|asked| now >= asked + OUTAGE_INTERVAL) {
        // Those who come during the call get the previous response, unless that is stale.
        let is_recent = previous.is_some_and(|asked| now < asked + REPLICATED_GRACE);
        let known = outages.0.borrow_mut().remove(&key).and_then(|it| it.failure).filter(|_| is_recent);
        let since = known.as_ref().map_or(now, |(_, since)| *since);
        outages.0.borrow_mut().insert(key, Heard { asked: now, epoch, failure: known });
        let failure =
            ask_replicas(shard, question, key.partition, partition).await.map(|cause| (cause, since));
        outages.0.borrow_mut().insert(key, Heard { asked: now, epoch, failure });
    }
    let (cause, since) = outages.0.borrow().get(&key)?.failure.clone()?;
    (partition.replicas.len() == 1 || now >= since + REPLICATED_GRACE).then_some(cause)
}

/// The leader's cause. Without a leader, all replicas must have one.
async fn ask_replicas<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    question: Question,
    id: PartitionId,
    partition: &PartitionImage,
) -> Option<String> {
    let is_asked = |node: &&_| [**node, PartitionImage::NO_LEADER].contains(&partition.leader);
    let asked = partition.replicas.iter().filter(is_asked).map(|node| calls::ask(shard, *node, question, id));
    let causes: Option<Vec<_>> =
        join_all(asked).await.into_iter().map(|it| it.filter(|it| !it.is_empty())).collect();
    causes?.first().map(|cause| String::from_utf8_lossy(cause).into_owned())
}
