//! **Invariant**: at any moment a shard uses no more memory for data than it has been given, and every log keeps what it asserts
//! of itself (`Log::check_invariants`). The totals for the metrics have missed no change.
//!
//! Source: docs/internals/memory.md: the budget, and one `socket.request.max.bytes` at most beyond it.

use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects};

use super::nodes::Node;
use super::queues::check_log_starts;
use super::stage::Stage;

/// Look at a broker every now and then, as long as the run lasts.
pub(super) async fn watch(stage: Rc<Stage>, node: Rc<Node>) {
    let clock = stage.world.clock();
    loop {
        clock.sleep_until(clock.now() + INTERVAL).await;
        let Some(shard) = node.running() else { continue };
        let (stage, budget, name) = (Rc::clone(&stage), node.memory_bytes(), node.name.clone());
        // Part of the broker's life, so that it does not wait for one that is gone.
        shard.services.effects.clone().spawn(async move {
            let used = shard.call_all(|shard| async move {
                let services = &shard.services;
                services.replicas.check_census().await;
                services.replicas.take_census().await;
                services.logs.stats_with_sizes().await;
                let logs = services.logs.all().iter().flat_map(|manager| manager.logs());
                logs.for_each(|log| log.check_invariants());
                check_log_starts(services);
                // `cache_shares` asserts that the caches of all shards add up.
                let cache: u64 = services.logs.all().iter().map(|it| it.cache_usage().size).sum();
                let used = services.effects.buffers().used_bytes()
                    + services.fetch_memory.copied_bytes()
                    + services.request_memory.used_bytes();
                (used, usize::try_from(cache).unwrap_or(0))
            });
            for (used, cache) in used.await {
                if used > budget + cache + REQUEST_BYTES_MAX {
                    stage.oracle.broke("memory", format!("a shard of {name} uses {used} bytes of {budget}"));
                }
            }
        });
    }
}

const INTERVAL: Duration = Duration::from_millis(100);
/// `socket.request.max.bytes` of every run.
const REQUEST_BYTES_MAX: usize = 4 << 20;
