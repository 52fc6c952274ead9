//! A consumer that is restarted again and again. Each process knows only the bootstrap servers: it may ask a broker that is cut off,
//! continues at its committed offsets, and resets its position as `auto.offset.reset` says.
//!
//! **Invariant**: a new process is never given an old committed offset, a latest offset below a record that was already read, or
//! OFFSET_OUT_OF_RANGE for an offset that the log has. The exception is in [`Stage::may_lag`](crate::cluster::stage::Stage::may_lag).
//!
//! Source: `broker::replicas::lease`.

use std::time::Duration;

use super::member::{commit, committed};
use super::reader::{FetchStyle, Position, Reader, log_end};
use super::{Client, Target};
use crate::cluster::plan::LASTING;
use crate::cluster::stage::within;

/// How long a process runs at most while a cluster has faults.
const LIFETIME: Duration = Duration::from_secs(2);

/// What such a consumer does.
#[derive(Debug, Clone)]
pub(crate) struct RestarterPlan {
    /// A group of its own.
    pub(crate) group: &'static str,
    pub(crate) partition: i32,
    /// It starts at the end of the partition if nothing is committed, and asks for its lag at every start.
    pub(crate) starts_at_end: bool,
}

/// Run one process after the other until faults are over, and one more that commits.
pub(crate) async fn restart_repeatedly(mut supervisor: Client, plan: RestarterPlan) {
    loop {
        let is_last = supervisor.stage.is_healed();
        let mut process = Client::new(&supervisor.stage, &supervisor.name, supervisor.rng.u64(..));
        // A process that waits for a broker that is cut off is restarted too, so that the next one meets the new leader.
        let consumed = if is_last || supervisor.stage.brokers.len() == 1 {
            consume(&mut process, &plan).await
        } else {
            within(&supervisor.effects, LIFETIME, consume(&mut process, &plan)).await.flatten()
        };
        if consumed == Some(true) && is_last {
            return;
        }
        drop(process);
        supervisor.pause(200).await;
    }
}

/// Read a little and commit; return whether the commit was accepted.
async fn consume(client: &mut Client, plan: &RestarterPlan) -> Option<bool> {
    let RestarterPlan { group, partition, starts_at_end } = *plan;
    let coordinator = client.find(Target::Group(group)).await?;
    let (_, mut offset) = *committed(client, coordinator, group, LASTING, &[partition]).await?.first()?;
    let style =
        FetchStyle { version: 11, max_wait_ms: 50, min_bytes: 1, max_bytes: 100_000, read_committed: false };
    let mut reader = Reader::new(LASTING, style, false);
    let topic = reader.meet(client).await?;
    if starts_at_end {
        let (key, leader) = (topic.key(partition), *topic.leaders.get(&partition)?);
        let read_end = client.stage.oracle.read_end(key);
        let is_exempt = client.stage.loses_ends || client.stage.may_lag(leader, key);
        let latest = log_end(client, leader, LASTING, partition).await?;
        if latest < read_end && !is_exempt {
            let what = format!("{leader} says that {key:?} ends at {latest}; it was read up to {read_end}");
            client.stage.oracle.broke("stale reads", what);
        }
        if offset < 0 {
            offset = latest;
        }
    }
    reader.positions.insert(partition, Position::at(offset.max(0)));
    for _ in 0..client.rng.u8(1..4) {
        reader.fetch(client).await?;
    }
    commit(client, coordinator, (group, "", -1), &reader).await
}
