//! The exchanges, queues and bindings of the workload.

use amqp::{Method, TableBuf};
use queue_types::Table;

use super::channel::Channel;
use crate::cluster::clients::Client;

pub(super) const WORK: &str = "work";
/// Has priorities, and delays requeued messages.
pub(super) const RANKED: &str = "ranked";
/// Has a single active consumer, so its order can be checked.
pub(super) const SERIAL: &str = "serial";
/// Has priorities, and is read only at the end.
pub(super) const ARCHIVE: &str = "archive";
/// Its messages have a TTL.
pub(super) const BRIEF: &str = "brief";
/// Refuses messages when it is full.
pub(super) const BOUNDED: &str = "bounded";
/// Bound to the delayed exchange of the same name.
pub(super) const LATER: &str = "later";
/// Both get every dead letter. The second is often full.
pub(super) const DEAD: [&str; 2] = ["dead", "dead-small"];
pub(super) const QUEUES: [&str; 9] = [WORK, SERIAL, RANKED, ARCHIVE, BRIEF, BOUNDED, LATER, DEAD[0], DEAD[1]];

/// The queues that one message goes to. The first names the routing key, and is the only one with dead letters.
pub(super) const ROUTES: [&[&str]; 5] = [&[WORK, SERIAL], &[RANKED, ARCHIVE], &[BRIEF], &[BOUNDED], &[LATER]];
pub(super) const PRIORITY_MAX: u8 = 2;

pub(super) fn exchange_of(route: &[&str]) -> &'static str {
    if route[0] == LATER { LATER } else { "amq.topic" }
}

fn arguments(queue: &str) -> Table {
    let bounded =
        |length: i32| Table::new().with("x-max-length", length).with("x-overflow", "reject-publish");
    let arguments = match queue {
        SERIAL => Table::new().with("x-single-active-consumer", true),
        WORK => Table::new().with("x-queue-type", "quorum").with("x-delivery-limit", -1),
        RANKED => Table::new()
            .with("x-max-priority", i32::from(PRIORITY_MAX))
            .with("x-delayed-retry-type", "all")
            .with("x-delayed-retry-min", 300),
        ARCHIVE => Table::new().with("x-max-priority", i32::from(PRIORITY_MAX)),
        BOUNDED => bounded(10),
        _ if queue == DEAD[1] => bounded(30),
        _ => Table::new(),
    };
    if ROUTES.iter().any(|route| route[0] == queue) {
        arguments.with("x-dead-letter-exchange", "amq.fanout")
    } else {
        arguments
    }
}

/// Declare everything, however many connections that takes.
pub(in crate::cluster) async fn declare_all(mut client: Client) {
    while declare(&mut client).await.is_none() {
        client.pause(200).await;
    }
}

async fn declare(client: &mut Client) -> Option<()> {
    let mut channel = Channel::open(client).await?;
    let delayed = TableBuf::new(&Table::new().with("x-delayed-type", "direct"));
    channel
        .call(&Method::ExchangeDeclare {
            exchange: LATER,
            kind: "x-delayed-message",
            passive: false,
            durable: true,
            auto_delete: false,
            internal: false,
            nowait: false,
            arguments: delayed.view(),
        })
        .await?;
    for queue in QUEUES {
        channel.declare(queue, false, &arguments(queue)).await?;
        match ROUTES.iter().find(|route| route.contains(&queue)) {
            Some(route) => channel.bind(queue, exchange_of(route), route[0]).await?,
            None => channel.bind(queue, "amq.fanout", "").await?,
        }
    }
    channel.close().await
}
