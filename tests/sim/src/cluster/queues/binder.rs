//! A client that binds a new queue at one broker, and at once publishes to it at another.
//!
//! **Invariant**: a confirmed message is in every queue that was bound before it was published.

use amqp::Method;
use queue_types::{Properties, Table};

use super::channel::Channel;
use crate::cluster::clients::Client;
use crate::cluster::oracle::Promise;

pub(super) async fn session(client: &mut Client) -> Option<()> {
    let (mut owner, mut publisher) = (Channel::open(client).await?, Channel::open(client).await?);
    publisher.call(&Method::ConfirmSelect { nowait: false }).await?;
    let stage = client.stage.clone();
    while !stage.is_healed() {
        let exclusive = client.rng.bool();
        let queue = &format!("{}-{}", if exclusive { "exclusive" } else { "durable" }, client.rng.u64(..));
        owner.declare(queue, exclusive, &Table::new()).await?;
        stage.oracle.promises.give(Promise::Topic);
        owner.bind(queue, "amq.direct", queue).await?;
        stage.oracle.promises.give(Promise::Change);
        stage.oracle.tell(|| format!("{} has bound {queue}", owner.name));
        publisher.publish("amq.direct", queue, &Properties::default(), queue.as_bytes());
        let is_confirmed = matches!(publisher.reply("a publish").await?.method(), Method::BasicAck { .. });
        client.pause(100).await;
        owner.send(&Method::BasicGet { queue, no_ack: true });
        if owner.reply("a get").await?.body != queue.as_bytes() && is_confirmed {
            stage
                .oracle
                .broke("bindings", format!("{queue} lacks the message that {} published", publisher.name));
        }
        owner.call(&Method::QueueDelete { queue, if_unused: false, if_empty: false, nowait: false }).await?;
    }
    Some(())
}
