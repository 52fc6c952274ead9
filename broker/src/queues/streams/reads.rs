//! Lets the consumers of a shard that are at the same offset share one read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture, WeakShared};
use model::{ErrorCode, Offset};
use replication::lane::PartitionKey;
use runtime::{Clock, Effects};

use crate::partitions::leader_calls::LEADER_WAIT_MAX;
use crate::partitions::{ReadFrom, ReadRecords, read};
use crate::shard::services::ShardServices;

/// A leader handles 1,024 requests of a connection at once, so waiting reads could block all others. Beyond this many, reads poll instead.
const WAITING_MAX: usize = 512;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

type Outcome = Result<ReadRecords, ErrorCode>;
type Position = (PartitionKey, Offset);

#[derive(Default)]
struct InFlight(RefCell<BTreeMap<Position, WeakShared<LocalBoxFuture<'static, Outcome>>>>);

/// Takes a read off the list when it ends.
struct Listed(Rc<InFlight>, Position);

impl Drop for Listed {
    fn drop(&mut self) {
        self.0.0.borrow_mut().remove(&self.1);
    }
}

/// Read committed records, and wait a while if there are none. A read that is joined keeps its own `max_bytes`.
pub(super) async fn read_shared<E: Effects>(shard: &Rc<ShardServices<E>>, wanted: ReadFrom) -> Outcome {
    let (all, position) = (shard.extension(InFlight::default), (wanted.key, wanted.offset));
    let running = all.0.borrow().get(&position).and_then(WeakShared::upgrade);
    if let Some(running) = running {
        return running.await;
    }
    let wait = if all.0.borrow().len() < WAITING_MAX { LEADER_WAIT_MAX } else { Duration::ZERO };
    let (here, listed) = (Rc::clone(shard), Listed(Rc::clone(&all), position));
    let reading = async move {
        let (clock, _listed) = (here.effects.clock(), listed);
        let found = read(&here, wanted, clock.now() + wait).await?;
        if wait.is_zero() && found.batches.is_empty() {
            clock.sleep(POLL_INTERVAL).await;
        }
        Ok(found)
    };
    let reading = reading.boxed_local().shared();
    all.0.borrow_mut().extend(reading.downgrade().map(|weak| (position, weak)));
    // It occupies the leader even if its consumers leave, so it stays on the list until then.
    shard.effects.spawn(reading.clone().map(drop));
    reading.await
}
