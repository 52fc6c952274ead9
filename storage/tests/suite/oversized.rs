//! Batches that are larger than the memory of the shard that now has their log.

use model::Offset;
use runtime::Effects;
use runtime::sim::SimWorld;
use storage::{LogConfig, LogManagerOptions};

use crate::support::{append_durably, batch, start};

const LARGE: usize = 10 << 20;

#[test]
fn they_are_recovered_read_replayed_and_appended() {
    let world = SimWorld::new(1);
    let config = LogConfig { max_message_bytes: 2 * LARGE, ..LogConfig::default() };
    for (round, budget) in [(1, 64 << 20), (2, 8 << 20), (3, LARGE + (64 << 10))] {
        let node = world.node("a").with_buffers(budget);
        world.block_on(async {
            let options = LogManagerOptions { append_bytes_max: budget / 2, ..LogManagerOptions::default() };
            let broker = start(node.clone(), options).await.unwrap();
            let log = broker.log(0, &config).await;
            let _in_use = node.buffers().buffer(1 << 20).unwrap();
            for bytes in [LARGE, 1] {
                append_durably(&log, &batch(round, 1, bytes, 1_000)).await;
            }
            let read = log.read(Offset(0), 1, true, Offset(i64::MAX)).await.unwrap();
            assert!(read.size_bytes > LARGE);
            drop(read);
            let mut batches = 0;
            log.replay(Offset(0), |_| batches += 1).await.unwrap();
            assert_eq!(batches, 2 * round);
        });
        world.kill("a");
    }
    world.end();
}
