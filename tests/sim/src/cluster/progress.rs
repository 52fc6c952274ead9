//! **Invariant**: once faults are over, every broker serves and every client comes to its end in time. A broker on a good disk
//! does not fail.
//!
//! Source: docs/internals/memory.md (nobody waits for another that waits); liveness as in tests/model's `heal.rs`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use runtime::Clock;

use super::nodes::Node;
use super::oracle::Broken;
use super::stage::Stage;

/// Look at why a broker is about to be started again.
pub(super) fn check_fault(stage: &Stage, node: &Node) {
    if let Some(why) = node.failure().filter(|_| stage.is_disk_good()) {
        stage.oracle.broke("progress", format!("{} has failed on a good disk: {why}", node.name));
    }
}

/// Who is still at work.
#[derive(Debug, Default, Clone)]
pub(super) struct AtWork(Rc<RefCell<BTreeSet<String>>>);

impl AtWork {
    /// Count as at work from this call on until `work` ends.
    pub(super) fn during(self, who: String, work: impl Future<Output = ()>) -> impl Future<Output = ()> {
        self.0.borrow_mut().insert(who.clone());
        async move {
            work.await;
            self.0.borrow_mut().remove(&who);
        }
    }

    /// Wait until nobody is at work any more.
    pub(super) async fn ended(&self, stage: &Stage, nodes: &[Rc<Node>]) -> Result<(), Broken> {
        let clock = stage.world.clock();
        let deadline = clock.now() + PATIENCE;
        while !self.0.borrow().is_empty() {
            if clock.now() >= deadline {
                let troubles: Vec<String> =
                    nodes.iter().flat_map(|node| node.trouble().into_iter().chain(node.offline())).collect();
                let what = format!(
                    "{:?} still at work after {PATIENCE:?} without faults; {troubles:?}",
                    self.0.borrow()
                );
                return Err(Broken { invariant: "progress", what });
            }
            if let Some(request) = stage.stuck.take() {
                super::health::require_problem(stage, nodes, &request).await?;
            }
            clock.sleep_until(clock.now() + Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

/// How long clients may take once faults are over. Members of groups wait for those that are gone, more than once.
const PATIENCE: Duration = Duration::from_secs(120);
