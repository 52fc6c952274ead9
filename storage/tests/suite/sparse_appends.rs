//! Proves that many logs that are written now and then leave the disk to what is written, and still come to rest.

use runtime::sim::SimWorld;
use runtime::{Clock, Effects};
use storage::{LogConfig, LogManagerOptions};

use crate::support::{append_durably, batch, pause, start};

const LOGS: usize = 400;

/// Checkpoints in a second at most, with so few logs.
const CHECKPOINTS_PER_S: u64 = 16;

#[test]
fn logs_that_are_written_now_and_then_are_checkpointed_in_turn() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let broker = start(world.node("a"), LogManagerOptions::default()).await.unwrap();
        let mut logs = Vec::new();
        for partition in 0..LOGS {
            logs.push(broker.log(i32::try_from(partition).unwrap(), &LogConfig::default()).await);
        }
        let checkpoints = || broker.manager.stats().checkpoints;
        let effects = &broker.effects;
        // Each is idle for two seconds, and then not any more.
        for round in 0..10 {
            for log in &logs {
                let before = checkpoints();
                append_durably(log, &batch(round, 1, 10, 1_000)).await;
                pause(effects, 5).await;
                assert!(checkpoints() <= before + 1, "beside appends they are spread out");
            }
        }
        let seconds = effects.clock().now().as_millis() / 1_000;
        assert!(checkpoints() <= CHECKPOINTS_PER_S * (seconds + 1), "{} in {seconds} s", checkpoints());
        assert!(checkpoints() > 100, "some are looked after all the time: {}", checkpoints());
        pause(effects, 30_000).await;
        let at_rest = checkpoints();
        broker.stop().await;
        assert_eq!(checkpoints(), at_rest, "the stop found some that had not had their turn");
    });
    world.end();
}
