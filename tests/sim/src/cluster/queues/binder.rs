//! A client that binds a new queue at one broker, and at once publishes to it at another.
//!
//! **Invariant**: a confirmed message is in every queue that was bound before it was published.

use amqp::Method;
use queue_types::{Properties, Table};

use super::channel::Channel;
use super::rest;
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;
use crate::cluster::stage::Stage;

pub(super) async fn session(client: &mut Client, pause_ms: u64) -> Option<()> {
    let (mut owner, mut publisher) = (Channel::open(client).await?, Channel::open(client).await?);
    publisher.call(&Method::ConfirmSelect { nowait: false }).await?;
    while !client.stage.is_healed() {
        let exclusive = client.rng.bool();
        let queue = &format!("{}-{}", if exclusive { "exclusive" } else { "durable" }, client.rng.u64(..));
        bind(&client.stage, &mut owner, queue, exclusive).await?;
        let is_confirmed = publish(&mut publisher, queue).await?;
        client.pause(100).await;
        check_and_delete(&client.stage, &mut owner, queue, is_confirmed).await?;
        rest(client, pause_ms).await;
    }
    Some(())
}

/// Declare a queue and bind it by its name.
pub(super) async fn bind(stage: &Stage, owner: &mut Channel, queue: &str, exclusive: bool) -> Option<()> {
    owner.declare(queue, exclusive, &Table::new()).await?;
    stage.oracle.promises.give(Promise::Topic);
    owner.bind(queue, "amq.direct", queue).await?;
    stage.oracle.promises.give(Promise::Change);
    stage.oracle.tell(|| format!("{} has bound {queue}", owner.socket.name));
    Some(())
}

/// Send a queue its name. Returns whether that was confirmed.
pub(super) async fn publish(publisher: &mut Channel, queue: &str) -> Option<bool> {
    publisher.publish("amq.direct", queue, &Properties::default(), queue.as_bytes());
    Some(matches!(publisher.reply("a publish").await?.method(), Method::BasicAck { .. }))
}

pub(super) async fn check_and_delete(
    stage: &Stage,
    owner: &mut Channel,
    queue: &str,
    is_confirmed: bool,
) -> Option<()> {
    owner.send(&Method::BasicGet { queue, no_ack: true });
    if owner.reply("a get").await?.body != queue.as_bytes() && is_confirmed {
        stage.oracle.broke("bindings", format!("{queue} lacks its confirmed message"));
    }
    owner.delete(queue).await
}
