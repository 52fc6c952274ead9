//! A consumer of large batches takes little more from the disk than it gets.

use std::time::Duration;

use model::Offset;
use runtime::sim::{Latency, SimWorld};
use runtime::{Clock, Effects};
use storage::{LogConfig, LogManagerOptions};

use crate::support::{append_durably, batch, read_all, start};

const BYTES_PER_S: u64 = 10_000_000;

/// Write batches of these sizes in turn, restart, and read them. Returns the time for that, in percent of what their bytes take.
fn cold_read_percent(sizes: &[usize]) -> u128 {
    let world = SimWorld::new(1);
    world.disk("a").set_latency(Latency { min: Duration::ZERO, max: Duration::from_micros(10) });
    let percent = world.block_on(async {
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        let log = broker.log(0, &LogConfig::default()).await;
        let (mut bytes, mut batches) = (0, 0);
        for size in sizes.iter().cycle() {
            let batch = batch(batches, 4, size / 4, 1_000);
            append_durably(&log, &batch).await;
            (bytes, batches) = (bytes + batch.len() as u64, batches + 1);
            if bytes >= 3 * BYTES_PER_S {
                break;
            }
        }
        broker.stop().await;
        world.crash("a");

        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        let (log, clock) = (broker.log(0, &LogConfig::default()).await, broker.effects.clock());
        world.disk("a").limit_like_volume(1_000_000, BYTES_PER_S);
        let began = clock.now();
        assert_eq!(read_all(&log, Offset(0), 1 << 20).await.unwrap().len() as u64, batches);
        clock.now().since(began).as_millis() * u128::from(BYTES_PER_S) / 10 / u128::from(bytes)
    });
    world.end();
    percent
}

#[test]
fn each_byte_is_read_about_once() {
    // Small batches between large ones, such as transaction markers, leave the large ones without an index entry.
    for sizes in [&[300_000][..], &[600_000], &[1_000_000], &[600_000, 100], &[100, 100, 300_000, 20_000]] {
        let percent = cold_read_percent(sizes);
        assert!((90..=110).contains(&percent), "{sizes:?}: {percent} %");
    }
}
