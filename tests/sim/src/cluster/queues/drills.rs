//! Scripts in which a client and a fault wait for each other. Most run beside the other clients, before the other faults.
//! A drill that loses a connection just ends.

use std::rc::Rc;
use std::time::Duration;

use amqp::Method;
use futures_util::future::{join, join_all};
use model::NodeId;
use queue_types::{Properties, Table};
use runtime::Clock;

use super::bridges::BridgeDrill;
use super::channel::Channel;
use super::{QUEUE_TOPIC, StoreFault, binder, unclean};
use crate::cluster::clients::Client;
use crate::cluster::nodes::Node;

const QUEUE: &str = "drill";
const MESSAGES: u64 = 8;
pub(super) const DELIVERY_TIME_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Drill {
    /// Bind a queue while a broker is cut off from the others, and then publish through that broker.
    BindWhileCutOff {
        exclusive: bool,
    },
    /// Consume on a connection whose publish is blocked.
    ConsumeWhileBlocked,
    /// Move a store to a broker whose routing table lacks one of its queues.
    LeadWithOldTable,
    /// Let retry timers fire while a mark waits for a page.
    RetryWhileMarking,
    /// Elect a replica that has missed some traffic, in one partition of this topic.
    LoseRecords(&'static str),
    Bridge(BridgeDrill),
}

impl Drill {
    /// Whether it runs before the other clients start.
    pub(crate) const fn runs_alone(self) -> bool {
        matches!(self, Self::Bridge(BridgeDrill::PassLock(_)))
    }

    pub(super) async fn run(self, mut client: Client, brokers: Vec<Rc<Node>>) {
        let stage = Rc::clone(&client.stage);
        stage.oracle.tell(|| format!("{self:?} begins"));
        stage.disturb();
        let done = match self {
            Self::BindWhileCutOff { exclusive } => bind_while_cut_off(&mut client, &brokers, exclusive).await,
            Self::ConsumeWhileBlocked => consume_while_blocked(&mut client, &brokers).await,
            Self::LeadWithOldTable => lead_with_old_table(&client, &brokers).await,
            Self::RetryWhileMarking => retry_while_marking(&mut client, &brokers).await,
            Self::LoseRecords(topic) => unclean::lose_records(&mut client, &brokers, topic).await,
            Self::Bridge(drill) => drill.run(&mut client, &brokers).await,
        };
        stage.world.heal();
        stage.stores.borrow_mut().faults.links.heal();
        stage.stores.borrow_mut().faults.memory_bytes.clear();
        stage.oracle.tell(|| format!("{self:?} ends, complete={}", done.is_some()));
    }
}

/// Wait for `ms`, and the time of a few requests.
pub(super) async fn wait(client: &Client, ms: u64) {
    client.stage.world.clock().sleep(Duration::from_millis(ms + 3 * client.stage.request_ms)).await;
}

pub(super) async fn confirming(client: &Client, broker: NodeId) -> Option<Channel> {
    let mut channel = Channel::open_at(client, broker).await?;
    channel.call(&Method::ConfirmSelect { nowait: false }).await?;
    Some(channel)
}

/// Declare a queue through `broker`, publish one message to it, and delete it. `None` unless the message is confirmed.
pub(crate) async fn publish_one(client: &Client, broker: NodeId) -> Option<()> {
    let mut channel = confirming(client, broker).await?;
    binder::bind(&client.stage, &mut channel, "one", false).await?;
    binder::publish(&mut channel, "one").await?.then_some(())?;
    binder::check_and_delete(&client.stage, &mut channel, "one", true).await
}

/// Declare the drill's queue and publish to it.
async fn fill(client: &mut Client, arguments: &Table, count: u64) -> Option<Channel> {
    let mut channel = Channel::open(client).await?;
    channel.declare(QUEUE, false, arguments).await?;
    (0..count).for_each(|_| channel.publish("", QUEUE, &Properties::default(), b""));
    // Its reply follows the commit of the publishes.
    channel.declare(QUEUE, false, arguments).await?;
    Some(channel)
}

async fn bind_while_cut_off(client: &mut Client, brokers: &[Rc<Node>], exclusive: bool) -> Option<()> {
    let mut others = brokers.to_vec();
    client.rng.shuffle(&mut others);
    let (client, alone) = (&*client, others.pop().filter(|_| brokers.len() >= 3)?);
    let (mut owner, mut publisher) =
        (Channel::open_at(client, others[0].id).await?, confirming(client, alone.id).await?);
    let (stage, world) = (&client.stage, &client.stage.world);
    wait(client, 50).await;
    for other in &others {
        world.partition(&alone.name, &other.name);
        world.partition(&other.name, &alone.name);
    }
    binder::bind(stage, &mut owner, QUEUE, exclusive).await?;
    let heal = async {
        wait(client, 0).await;
        world.heal();
    };
    let (is_confirmed, ()) = join(binder::publish(&mut publisher, QUEUE), heal).await;
    binder::check_and_delete(stage, &mut owner, QUEUE, is_confirmed?).await
}

/// A store without memory delivers one message at a time, so each delivery needs the settlement of the one before.
async fn consume_while_blocked(client: &mut Client, brokers: &[Rc<Node>]) -> Option<()> {
    let mut channel = fill(client, &Table::new(), MESSAGES).await?;
    client.stage.stores.borrow_mut().faults.memory_bytes.extend(brokers.iter().map(|it| (it.id, 0)));
    wait(client, 300).await;
    // On one channel, a settlement may wait for an earlier publish.
    channel.number = 2;
    channel.call(&Method::ChannelOpen).await?;
    channel.consume(QUEUE, 0, true).await?;
    channel.number = 1;
    channel.publish("", QUEUE, &Properties::default(), b"");
    for count in 0..MESSAGES {
        if channel.receive(DELIVERY_TIME_MAX).await?.is_none() {
            let what = format!("{} gets only {count} of {MESSAGES} messages", channel.socket.name);
            client.stage.oracle.broke("blocked queues drain", what);
        }
    }
    Some(())
}

/// The declarations wait for that broker, but the other brokers already route to their queues.
async fn lead_with_old_table(client: &Client, brokers: &[Rc<Node>]) -> Option<()> {
    let (stage, image) = (&client.stage, client.stage.rule.borrow().image());
    let (gateway, stores) =
        (image.topic("__topology")?.partitions.iter().next()?.leader, image.topic(QUEUE_TOPIC)?);
    let (leader, successor) = stores.partitions.iter().find_map(|store| {
        let leader = brokers.iter().find(|it| it.id == store.leader)?;
        let successor = *store.replicas.iter().find(|it| **it != store.leader)?;
        (leader.id != gateway && successor != gateway).then_some((leader, successor))
    })?;
    let users = (0..2 * stores.partitions.len()).map(async |number| {
        let (owner, publisher) = join(Channel::open_at(client, gateway), confirming(client, gateway)).await;
        let (mut owner, mut publisher, queue) = (owner?, publisher?, format!("{QUEUE}-{number}"));
        let publish = async {
            wait(client, 50).await;
            publisher.publish_mandatory(&queue, queue.as_bytes());
            Some(matches!(publisher.reply("a publish").await?.method(), Method::BasicAck { .. }))
        };
        let (declared, is_confirmed) = join(owner.declare(&queue, false, &Table::new()), publish).await;
        binder::check_and_delete(stage, &mut owner, &queue, declared.and(is_confirmed)?).await
    });
    let fail_over = async {
        stage.stores.borrow_mut().faults.without_topology.insert(successor);
        wait(client, 200 + 4 * stage.request_ms).await;
        leader.stop();
        wait(client, 1_000).await;
        stage.stores.borrow_mut().faults.without_topology.clear();
    };
    join(fail_over, join_all(users)).await.1.into_iter().collect()
}

/// The messages move from the timers back to their queue, and are read only after the mark.
async fn retry_while_marking(client: &mut Client, brokers: &[Rc<Node>]) -> Option<()> {
    let arguments = Table::new().with("x-delayed-retry-type", "all").with("x-delayed-retry-min", 600);
    let mut channel = fill(client, &arguments, 2 * MESSAGES).await?;
    for _ in 0..MESSAGES {
        channel.send(&Method::BasicGet { queue: QUEUE, no_ack: false });
        channel.reply("a get").await.filter(|it| it.method() != Method::BasicGetEmpty)?;
    }
    channel.send(&Method::BasicNack { tag: MESSAGES, multiple: true, requeue: true });
    channel.declare(QUEUE, false, &arguments).await?;
    join_all(brokers.iter().map(|it| StoreFault::HoldReads { for_ms: 700 }.happen(&client.stage, it.id)))
        .await;
    wait(client, 300).await;
    channel.consume(QUEUE, 0, true).await?;
    for _ in 0..2 * MESSAGES {
        channel.reply("a consumer of retried messages").await?;
    }
    Some(())
}
