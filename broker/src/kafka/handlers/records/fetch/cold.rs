//! Reads the partitions of a fetch that need the disk, in the order of the request and only as far as the response has space.
//! If each shard read up to the fetch's limit, a broker with 64 cores would discard nearly all that it reads.

use std::rc::Rc;

use futures_util::future::join_all;
use runtime::Effects;

use crate::kafka::handlers::records::fetch::owners::Item;
use crate::mesh::fan_out::ByShard;
use crate::partitions::read::fetched::{Fetched, is_starved};
use crate::partitions::read::visit::{Poll, Stay, visit};
use crate::shard::services::ShardServices;

/// Less space than this part of a response is not worth another read.
const REST_SHARES: usize = 8;

/// Complete `fetched`, which has one answer for each partition, read from memory only. It never waits for memory.
pub(super) async fn read_cold<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    owners: ByShard<Item>,
    fetched: &mut [Fetched<E>],
    poll: Poll,
) {
    fetched.sort_by_key(|answer| answer.slot);
    fetched.iter_mut().filter(|answer| answer.is_cold).for_each(Fetched::leave);
    let mut items = Vec::from_iter(
        owners.into_iter().flat_map(|(owner, items)| items.into_iter().map(move |item| (owner, item))),
    );
    items.sort_by_key(|(_, item)| item.slot);
    let mut items = items.into_iter().peekable();
    let (mut left, mut held) = (poll.limits.max_bytes.max(1), vec![0; shard.placement.shards()]);
    while items.peek().is_some() && left > poll.limits.max_bytes / REST_SHARES {
        // These partitions fit together, however much they have.
        let (mut wave, mut wanted) = (ByShard::default(), 0);
        while let Some((owner, item)) =
            items.next_if(|(_, item)| left > 0 && (wanted == 0 || wanted + item.max_bytes <= left))
        {
            let Fetched { bytes, is_cold, .. } = fetched[item.slot];
            (left, held[owner]) = (left.saturating_sub(bytes), held[owner] + bytes);
            if is_cold && held[owner] <= shard.fetch_memory.allowance_bytes() / 2 {
                let max_bytes = item.max_bytes.min(left);
                wanted += max_bytes;
                wave.push(owner, Item { max_bytes, ..item });
            }
        }
        let visits = wave.groups().iter().map(|owner| visit(shard, owner, poll, Stay::Last, false));
        let mut lacks_memory = false;
        for (visited, (owner, items)) in join_all(visits).await.into_iter().zip(wave) {
            lacks_memory |= is_starved(&visited.fetched);
            for (answer, item) in visited.fetched.into_iter().zip(items) {
                (left, held[owner]) = (left.saturating_sub(answer.cost(&item)), held[owner] + answer.bytes);
                fetched[item.slot] = answer;
            }
        }
        if lacks_memory {
            return;
        }
    }
}
