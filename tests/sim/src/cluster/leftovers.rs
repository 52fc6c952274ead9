//! **Invariant**: when clients are gone, a broker has no request and no records on their way, and no more files open than logs may
//! have; no partition is offline; it stops when it is told to. One without others has no connection either: those of a broker that has
//! lost power are the kernel's to end.
//!
//! Source: docs/internals/memory.md; docs/internals/architecture.md, Shutdown and restart.

use std::rc::Rc;
use std::time::Duration;

use runtime::Clock;

use super::nodes::Node;
use super::oracle::Broken;
use super::plan::Workload;
use super::stage::Stage;

/// Look at a broker that nobody uses any more, then stop it.
pub(super) async fn check(stage: &Stage, node: &Rc<Node>, workload: Workload) -> Result<(), Broken> {
    let broken = |what: String| Broken { invariant: "leftovers", what: format!("{}: {what}", node.name) };
    let clock = stage.world.clock();
    // Waits of requests whose client is gone may last for as long as those asked for.
    let quiet = match workload {
        Workload::Kafka => QUIET,
        Workload::Queues => AMQP_QUIET,
        Workload::Bridges => BRIDGES_QUIET,
    };
    clock.sleep_until(clock.now() + quiet).await;
    let Some(shard) = node.running() else { return Err(broken(node.trouble().unwrap_or_default())) };
    let offline = node.offline();
    if !offline.is_empty() {
        return Err(broken(format!("offline: {offline:?}")));
    }
    let is_alone = stage.brokers.len() == 1;
    let left = shard.call_all(move |shard| async move {
        let services = &shard.services;
        let (fetched, arriving) = (services.fetch_memory.used_bytes(), services.request_memory.used_bytes());
        (if is_alone { shard.connections.count() } else { 0 }, fetched, arriving)
    });
    for (index, left) in left.await.into_iter().enumerate() {
        if left != (0, 0, 0) {
            return Err(broken(format!(
                "shard {index} still has {} connections, {} bytes for them and {} from them",
                left.0, left.1, left.2
            )));
        }
    }
    drop(shard);
    let open = stage.world.disk(&node.name).open_files();
    let descriptors = node.descriptors();
    if open > descriptors / 2 {
        return Err(broken(format!("{open} files are open, half of {descriptors} are for logs")));
    }
    node.is_held_down.set(true);
    node.stop();
    let deadline = clock.now() + STOP_TIME_MAX;
    while !node.has_stopped() {
        if clock.now() >= deadline {
            return Err(broken(format!("it does not stop: {:?}", node.trouble())));
        }
        clock.sleep_until(clock.now() + Duration::from_millis(10)).await;
    }
    // The process ends, and with it what it has open.
    node.kill();
    Ok(())
}

/// As long as any request of a plan may wait, and more.
const QUIET: Duration = Duration::from_secs(12);
/// Share requests and MQTT disconnects wait for their store, also after the client has gone. A gateway takes some seconds to notice
/// that a link has failed silently.
const BRIDGES_QUIET: Duration = Duration::from_secs(5);
/// No AMQP request waits after its client has gone.
const AMQP_QUIET: Duration = Duration::from_millis(500);
/// A stop waits up to 12 s for other brokers to take over, answers what was taken for 2 s, then closes the logs, then waits a second for
/// clients.
const STOP_TIME_MAX: Duration = Duration::from_secs(30);
