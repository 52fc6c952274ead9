//! Reports transactions that stay open for longer than any coordinator allows.
//!
//! That happens when the partition has lost the marker, or `__transaction_state` has lost the transaction. Only the operator can end it,
//! because it may have been committed in other partitions.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use model::Offset;
use replication::lane::PartitionKey;
use runtime::{Clock, Effects, Monotonic};

use crate::health::{Kind, Raised};
use crate::shard::services::ShardServices;

/// The pause between two checks, and the time that a coordinator gets to abort a transaction after its timeout.
const INTERVAL: Duration = Duration::from_mins(1);

/// The oldest open transaction of a partition.
struct Open {
    first_offset: Offset,
    since: Monotonic,
    problem: Option<Raised>,
}

/// Check the partitions that this shard leads, until the broker stops.
pub(crate) async fn watch<E: Effects>(shard: Rc<ShardServices<E>>) {
    let (clock, mut known) = (shard.effects.clock(), BTreeMap::<PartitionKey, Open>::new());
    while !shard.stopping() {
        clock.sleep(INTERVAL).await;
        let timeout =
            Duration::from_millis(shard.config().transaction_timeout_ms_max().unsigned_abs().into());
        let (now, mut earlier) = (clock.now(), std::mem::take(&mut known));
        let check = shard.replicas.for_each(|partition| {
            let first_offset = partition.last_stable_offset();
            if !partition.leads() || !partition.takes_clients() || first_offset >= partition.high_watermark() {
                return;
            }
            let same = earlier.remove(&partition.key()).filter(|it| it.first_offset == first_offset);
            let mut open = same.unwrap_or(Open { first_offset, since: now, problem: None });
            if open.problem.is_none() && now >= open.since + timeout + INTERVAL {
                let cause = format!("the transaction at offset {first_offset} is older than transaction.max.timeout.ms");
                tracing::warn!(partition = %partition.name, "{cause}; read_committed consumers cannot pass it");
                let problems = shard.replicas.problems();
                open.problem = Some(problems.raise_scoped(Kind::HangingTransaction, &partition.name, cause));
            }
            known.insert(partition.key(), open);
        });
        check.await;
    }
}
