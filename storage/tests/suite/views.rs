//! Proves that a replica's view, once it is told to be written, outlives power cuts, truncation and a damaged file, never
//! falls, goes with its log, and that those of many logs take as many writes as that of one.

use std::rc::Rc;

use model::{LeaderEpoch, Offset};
use runtime::sim::{OpKind, SimEffects, SimWorld};
use storage::{CutCommitted, Log, LogConfig, LogManagerOptions, StorageError};

use crate::support::{Broker, DIR, append_durably, batch, start};

const FILE: &str = "leader-epoch-view-checkpoint";

async fn broker(world: &SimWorld) -> Broker {
    start(world.node("a"), LogManagerOptions::default()).await.unwrap()
}

async fn log(broker: &Broker, partition: i32) -> Rc<Log<SimEffects>> {
    broker.log(partition, &LogConfig::default()).await
}

async fn write(broker: &Broker, log: &Rc<Log<SimEffects>>, view: i32) {
    broker.manager.write_views([(&**log, LeaderEpoch(view))]).await.unwrap();
}

#[test]
fn a_view_is_there_behind_a_power_cut_and_never_falls() {
    let world = SimWorld::new(1);
    world.block_on(async {
        let broker = broker(&world).await;
        let (first, other) = (log(&broker, 0).await, log(&broker, 1).await);
        assert_eq!(first.view(), LeaderEpoch::NONE);
        append_durably(&first, &batch(1, 1, 10, 0)).await;
        write(&broker, &first, 7).await;
        write(&broker, &first, 3).await;
        first.truncate_to(Offset(0), CutCommitted::Allow).await.unwrap();
        assert_eq!((first.view(), other.view()), (LeaderEpoch(7), LeaderEpoch::NONE));
    });
    world.crash("a");
    let damaged = world.block_on(async {
        let broker = broker(&world).await;
        let first = log(&broker, 0).await;
        assert_eq!((first.view(), first.log_end_offset()), (LeaderEpoch(7), Offset(0)));
        // A new log of the same name has seen no leader.
        broker.manager.delete_log(first.topic_partition()).await.unwrap();
        write(&broker, &first, 9).await;
        let again = log(&broker, 0).await;
        assert_eq!(again.view(), LeaderEpoch::NONE);
        write(&broker, &again, 1).await;
        [FILE.to_owned(), format!("{FILE}.copy")].map(|name| format!("{DIR}/{name}"))
    });
    world.crash("a");
    assert!(world.disk("a").corrupt(&damaged[0], 8));
    world.block_on(async {
        assert_eq!(log(&broker(&world).await, 0).await.view(), LeaderEpoch(1), "from the copy");
    });
    world.crash("a");
    damaged.iter().for_each(|file| assert!(world.disk("a").corrupt(file, 9)));
    world.block_on(async {
        let refused = start(world.node("a"), LogManagerOptions::default()).await.err();
        assert!(matches!(refused, Some(StorageError::Mismatch { .. })), "{refused:?}");
    });
    world.end();
}

#[test]
fn those_of_many_logs_are_written_together() {
    let world = SimWorld::new(2);
    world.block_on(async {
        let broker = broker(&world).await;
        let mut logs = Vec::new();
        for partition in 0..50 {
            logs.push(log(&broker, partition).await);
        }
        let before = world.disk("a").changes(OpKind::Any);
        write(&broker, &logs[0], 1).await;
        let one = world.disk("a").changes(OpKind::Any) - before;
        let views = logs.iter().map(|log| (&**log, LeaderEpoch(2)));
        broker.manager.write_views(views).await.unwrap();
        assert_eq!(world.disk("a").changes(OpKind::Any) - before, 2 * one);
    });
    world.end();
}
