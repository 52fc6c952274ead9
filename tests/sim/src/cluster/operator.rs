//! Whoever runs the brokers: told that a partition is offline, they have the disk mended and start its broker again.
//!
//! Source: docs/internals/storage-format.md, Faults: what passes by itself is tried again, and for the rest a partition stays offline, with its
//! files as they are.

use std::rc::Rc;
use std::time::Duration;

use runtime::Clock;

use super::nodes::Node;
use super::stage::Stage;

/// Look at a broker once, after the last fault. A short run does not wait if all partitions are online.
pub(super) async fn tend(stage: Rc<Stage>, node: Rc<Node>, is_short: bool) {
    let clock = stage.world.clock();
    let passed = clock.now() + PASSING_TIME_MAX;
    if is_short {
        clock.sleep(Duration::from_secs(1)).await;
        if node.running().is_some() && node.offline().is_empty() {
            return;
        }
    }
    clock.sleep_until(passed).await;
    until_running(&stage, &node).await;
    let offline = node.offline();
    if !offline.is_empty() {
        stage.oracle.tell(|| format!("the operator restarts {}: {offline:?}", node.name));
        node.stop();
        // Until it has stopped, it serves a damaged log as if that ended at the damage.
        until_running(&stage, &node).await;
    }
}

async fn until_running(stage: &Stage, node: &Node) {
    let clock = stage.world.clock();
    while node.running().is_none() {
        clock.sleep_until(clock.now() + Duration::from_millis(50)).await;
    }
}

/// The longest pause before a log is tried again that could not be opened for a while, and the time that takes.
const PASSING_TIME_MAX: Duration = Duration::from_secs(10);
