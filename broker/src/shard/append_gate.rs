//! Holds back the appends to one partition while it moves to another shard or log directory, so that producers get no errors and their order is kept.
//!
//! A request takes a pass before it looks up the owners of its partitions, and keeps it until its batches are appended. Closing the gate
//! waits for all passes that were given out before. Later requests wait if they name the partition.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use model::{PartitionId, TopicId};
use runtime::sync::Notify;
use runtime::{Clock, Effects, Monotonic};

use crate::mutant::{Mutant, planted};
use crate::shard::services::ShardServices;

/// How long closing the gate waits for earlier requests.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(250);
const DRAIN_PAUSE: Duration = Duration::from_micros(200);

/// How long a request is held back. After that it gets a retriable error until the move has ended.
const HOLD_TIME_MAX: Duration = Duration::from_secs(5);

/// Held by a request that may have chosen an owner for a batch.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pass(Arc<()>);

/// The gate of one shard.
#[derive(Default)]
pub(crate) struct AppendGate {
    /// New requests get clones of this.
    pass: RefCell<Pass>,
    /// The passes of before the last closing, until all are returned.
    earlier: RefCell<Vec<Pass>>,
    closed: Cell<Option<((TopicId, PartitionId), Monotonic)>>,
    opened: Notify,
    /// A move has the gates of all shards. Used on shard 0 only.
    is_taken: Cell<bool>,
}

impl AppendGate {
    pub(crate) fn pass(&self) -> Pass {
        self.pass.borrow().clone()
    }

    /// Wait while the gate is closed for this partition.
    pub(crate) async fn passed(&self, clock: &impl Clock, pass: &Pass, key: (TopicId, PartitionId)) {
        while let Some((_, until)) = self.closed.get().filter(|(closed, _)| *closed == key)
            && Arc::ptr_eq(&pass.0, &self.pass.borrow().0)
            && clock.now() < until
            && !planted(Mutant::HoldsNoAppends)
        {
            clock.finish_by(until, pin!(self.opened.notified())).await;
        }
    }

    /// Close the gate for a partition. Return whether all earlier requests have appended their batches in time.
    async fn close(&self, clock: &impl Clock, key: (TopicId, PartitionId)) -> bool {
        let began = clock.now();
        self.earlier.borrow_mut().push(self.pass.take());
        self.closed.set(Some((key, began + HOLD_TIME_MAX)));
        loop {
            self.earlier.borrow_mut().retain(|pass| Arc::strong_count(&pass.0) > 1);
            let is_drained = self.earlier.borrow().is_empty();
            if is_drained || clock.now().since(began) >= DRAIN_TIME_MAX {
                return is_drained;
            }
            clock.sleep(DRAIN_PAUSE).await;
        }
    }

    fn open(&self) {
        self.closed.set(None);
        self.opened.notify_all();
    }
}

/// Close the gates of all shards for a partition. Return whether all earlier requests have appended their batches in time. Either way,
/// [`open_gates`] must follow.
///
/// `None` if another move has the gates. That move may need new metadata, which is applied only after a move of a deleted partition has
/// ended. So a caller that waits must keep checking that its own move is still wanted.
pub(crate) async fn close_gates<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    key: (TopicId, PartitionId),
) -> Option<bool> {
    if shard.call(0, |first| async move { first.current.append_gate.is_taken.replace(true) }).await {
        return None;
    }
    let close = move |shard: Rc<ShardServices<E>>| async move {
        shard.current.append_gate.close(shard.effects.clock(), key).await
    };
    Some(!shard.call_all(close).await.contains(&false))
}

pub(crate) async fn open_gates<E: Effects>(shard: &Rc<ShardServices<E>>) {
    shard.call_all(|shard| async move { shard.current.append_gate.open() }).await;
    shard.call(0, |first| async move { first.current.append_gate.is_taken.set(false) }).await;
}
