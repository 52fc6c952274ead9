//! Moves the read cache's memory to the shards and log directories that need it (docs/internals/memory.md#the-read-cache).

mod division;

use std::rc::Rc;
use std::time::Duration;

use runtime::{Clock, Effects};
use storage::CacheUsage;

use self::division::Division;
use super::shard::Shard;

/// For the whole broker. Each 2 MiB can take two of the 65,530 memory mappings that Linux allows a process by default.
pub(super) const CACHED_APPENDS_MAX: u64 = 32 << 30;

const INTERVAL: Duration = Duration::from_millis(250);

/// Run on shard 0 until the broker stops.
pub(super) async fn run<E: Effects>(shard: Rc<Shard<E>>) {
    let Some(mut division) = Division::new(&survey(&shard).await) else { return };
    while !shard.services.stopping() {
        let caches = survey(&shard).await;
        let mut free = division.unassigned(&caches);
        for (index, wanted) in division.changes(&caches) {
            let size = wanted.min(caches[index].size.saturating_add(free));
            let (directories, appends_max) = (shard.services.logs.all().len(), division.appends_max(size));
            let reached = shard.call(index / directories, move |shard| async move {
                let directory = &shard.services.logs.all()[index % directories];
                let reached = directory.resize_cache(size).await;
                directory.cache_appends(appends_max);
                reached
            });
            free = free + caches[index].size - reached.await;
        }
        shard.services.effects.clock().sleep(INTERVAL).await;
    }
}

/// All caches, by shard and then by directory.
async fn survey<E: Effects>(shard: &Rc<Shard<E>>) -> Vec<CacheUsage> {
    let each = shard.call_all(|shard| async move {
        Vec::from_iter(shard.services.logs.all().iter().map(|it| it.cache_usage()))
    });
    each.await.concat()
}
