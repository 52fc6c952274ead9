//! Proves that `__consumer_offsets` is compacted, so that it does not grow with every commit, and that every group still has what
//! it has committed last, long ago or just now, behind a clean stop and behind a power cut.

use std::time::Duration;

use runtime::Clock;
use runtime::sim::SimWorld;

use crate::damaged_groups::{commit, committed};
use crate::groups::find;
use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

const SETTINGS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.segment.bytes", "1048576"),
    ("log.cleaner.backoff.ms", "1000"),
];

/// Commits of one group, of 4 KB each: several segments.
const COMMITS: i64 = 900;

fn bytes_on_disk(world: &SimWorld) -> usize {
    let disk = world.disk("broker");
    let is_log = |path: &std::path::PathBuf| {
        let path = path.to_string_lossy();
        path.contains("__consumer_offsets-0/") && path.ends_with(".log")
    };
    disk.files().into_iter().filter(is_log).filter_map(|path| disk.read(path)).map(|file| file.len()).sum()
}

#[test]
fn offsets_are_compacted_and_the_last_of_each_group_stays() {
    in_world(71, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &SETTINGS).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 1).await;
        assert_eq!(find(&mut client, 4, "busy").await, 0);
        assert_eq!(commit(&mut client, "early", 7, "").await, 0);
        let note = "x".repeat(4_000);
        for offset in 1..=COMMITS {
            assert_eq!(commit(&mut client, "busy", offset, &note).await, 0);
        }
        let clock = world.clock();
        clock.sleep_until(clock.now() + Duration::from_secs(90)).await;
        let left = bytes_on_disk(&world);
        assert!(left < 1_500_000, "{left} bytes");
        broker.stop().await;
        for life in 0..2 {
            world.kill("broker");
            let broker = Broker::start(world.node("broker"), 1, &SETTINGS).await;
            let mut client = Client::connect(&world.node("client"), broker.address).await;
            assert_eq!(committed(&mut client, "early").await, (0, 7), "life {life}");
            assert_eq!(committed(&mut client, "busy").await, (0, COMMITS + life), "life {life}");
            assert_eq!(commit(&mut client, "busy", COMMITS + life + 1, "").await, 0);
            world.crash("broker");
        }
    });
}
