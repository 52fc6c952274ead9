//! Removes the state of share-partitions whose group or offsets were deleted or reset.
//!
//! A state epoch reaches the coordinator before the store. So a stored state whose epoch the coordinator lacks afterwards is obsolete.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use queue_types::{ShareCommand, ShareKey, StoreId};
use runtime::{Clock, Effects};

use super::ask_store;
use super::calls::current_epoch;
use crate::queues::store;
use crate::shard::services::ShardServices;

const INTERVAL: Duration = Duration::from_secs(60);

type Obsolete = BTreeSet<(ShareKey, u64)>;

pub(super) async fn run<E: Effects>(shard: Rc<ShardServices<E>>) {
    while !shard.image().has_bridges() {
        shard.current.image_changed().await;
    }
    let mut before = Obsolete::new();
    while !shard.stopping() {
        shard.effects.clock().sleep(INTERVAL).await;
        let found = Box::pin(find_obsolete(&shard)).await;
        // Two passes must agree, in case a coordinator answered just after it was replaced.
        for (key, epoch) in found.intersection(&before) {
            ask_store(&shard, key, ShareCommand::Remove(*epoch)).await;
        }
        before = found;
    }
}

async fn find_obsolete<E: Effects>(shard: &Rc<ShardServices<E>>) -> Obsolete {
    let mut found = Obsolete::new();
    for id in (0..store::count(&shard.image())).map(StoreId::Shared) {
        let mut page = store::shares(shard, id, None);
        while let Some((last, _)) = page.last() {
            for (key, status) in &page {
                if current_epoch(shard, key).await.is_some_and(|epoch| epoch != status.epochs.state) {
                    found.insert((key.clone(), status.epochs.state));
                }
            }
            page = store::shares(shard, id, Some(last));
        }
    }
    found
}
