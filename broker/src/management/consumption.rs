//! The consumer utilisation of queues, and the timestamps of their oldest messages.

use std::collections::BTreeMap;
use std::time::Duration;

use ::management::Consumption;
use futures_util::future::join_all;
use queue_types::QueueRef;
use runtime::{Clock, Effects};

use super::queries::Query;
use super::{Shard, cluster};
use crate::queues::pipes::Place;
use crate::queues::store;

/// The queues whose messages a store has not read in this time are left out of its answer.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The utilisation and the timestamp of the first queues of a query.
type Answer = Vec<(f64, Option<u64>)>;

pub(super) async fn gather<E: Effects>(
    shard: &Shard<E>,
    mut queues: Vec<QueueRef>,
    reads_heads: bool,
) -> BTreeMap<QueueRef, Consumption> {
    queues.sort_unstable_by_key(|queue| queue.store);
    let answers = queues.chunk_by(|left, right| left.store == right.store).map(|queues| async move {
        let query = Query::Consumption(queues.to_vec(), reads_heads);
        let answer: Option<Answer> = cluster::ask(shard, Place::Store(queues[0].store), &query).await;
        queues.iter().zip(answer.unwrap_or_default())
    });
    let mut all = BTreeMap::<_, Consumption>::new();
    for (queue, figures) in join_all(answers).await.into_iter().flatten() {
        let entry = all.entry(*queue).or_default();
        (entry.utilisation, entry.head_timestamp) = figures;
    }
    all
}

/// Runs on the shard of the queues' store. It reads one queue at a time, because messages can be large.
pub(super) async fn measure<E: Effects>(
    shard: &Shard<E>,
    queues: Vec<QueueRef>,
    reads_heads: bool,
) -> Answer {
    let (clock, mut answer) = (shard.effects.clock(), Answer::new());
    let measure_all = async {
        for queue in queues {
            let timestamp = if reads_heads { store::head_timestamp(shard, queue).await.ok()? } else { None };
            answer.push((store::utilisation(shard, queue)?, timestamp));
        }
        Some(())
    };
    clock.finish_by(clock.now() + READ_TIMEOUT, Box::pin(measure_all)).await;
    answer
}
