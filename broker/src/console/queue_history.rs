//! Samples a shard's queues for their charts, and answers the console's questions about them. The console applies the ACLs.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ::console::Result;
use ::console::statistics::{QueueHistories, QueueSample};
use runtime::{Clock, Effects};

use super::{Shard, decode, encode, off_shard};
use crate::queues::store;

/// The step of a history.
const INTERVAL_MS: i64 = 10_000;

/// A shard's histories. Only worker threads lock them.
#[derive(Clone, Default)]
struct Histories(Arc<Mutex<QueueHistories>>);

impl Histories {
    fn of<E: Effects>(shard: &Shard<E>) -> Self {
        Self::clone(&shard.extension(Self::default))
    }

    fn lock(&self) -> MutexGuard<'_, QueueHistories> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Take a sample at the start of each step, until the broker stops.
pub(crate) async fn record_queues<E: Effects>(shard: Shard<E>) {
    let clock = shard.effects.clock();
    let (mut sampled, mut is_used) = (clock.now(), false);
    // The buffer is reused, so the shard allocates nothing while the number of queues is stable.
    let mut queues = Vec::new();
    while !shard.stopping() {
        let (now, unix_s) = (clock.now(), clock.unix_ms() / 1_000);
        is_used |= store::stats(&shard).queues > 0;
        if is_used {
            store::visit_queue_stats(&shard, &mut |queue, it| queues.push(QueueSample::new(queue, &it)))
                .await;
            let histories = Histories::of(&shard);
            let record = move || {
                histories.lock().record(unix_s, now.since(sampled), &queues);
                queues.shrink_to(2 * queues.len());
                queues.clear();
                queues
            };
            // A failure leaves a gap in the charts.
            queues = shard.effects.compute(record).await.unwrap_or_default();
        }
        sampled = now;
        // The margin keeps a sample in its step if the two clocks drift.
        let pause_ms = INTERVAL_MS - clock.unix_ms().rem_euclid(INTERVAL_MS) + 50;
        clock.sleep(Duration::from_millis(pause_ms.unsigned_abs())).await;
    }
}

pub(super) async fn answer<E: Effects>(shard: &Shard<E>, question: &[u8]) -> Result<Vec<u8>> {
    let queue = decode(question)?;
    let parts = shard.call_all(|shard| async move { Histories::of(&shard) }).await;
    off_shard(shard, move || encode(&Vec::from_iter(parts.iter().map(|it| it.lock().history(queue))))).await
}
