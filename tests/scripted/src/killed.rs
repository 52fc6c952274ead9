//! Proves that a simulated broker that is killed leaves no memory behind: thousands of them live in one process.

use std::rc::Rc;

use crate::harness::{Broker, Client, in_world};
use crate::records::create_topic;

#[test]
fn nothing_holds_a_broker_that_was_killed_with_a_connection_open() {
    in_world(30, async |world| {
        let broker = Broker::start(world.node("broker"), 1, &[]).await;
        let mut client = Client::connect(&world.node("client"), broker.address).await;
        create_topic(&mut client, "t", 1).await;
        let left = Rc::downgrade(&broker.shard);
        drop(broker);
        world.kill("broker");
        assert_eq!(left.strong_count(), 0);
    });
}
