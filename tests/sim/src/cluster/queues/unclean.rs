//! An unclean election of one partition, whose new leader has missed some of the traffic.
//!
//! **Invariant**: all other invariants hold for the messages that are sent after the old leader has failed. Earlier ones may be lost or repeated,
//! but must not stay in a queue.

use std::rc::Rc;
use std::time::Duration;

use amqp::Method;
use broker::metadata::PartitionImage;
use futures_util::future::join_all;
use model::{NodeId, PartitionId};
use net::protocol::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use queue_types::Table;
use runtime::Clock;

use super::channel::Channel;
use super::drills::{DELIVERY_TIME_MAX, confirming, wait};
use super::{QUEUE_TOPIC, TOPOLOGY_TOPIC, binder};
use crate::cluster::clients::{Admin, AdminStep, Client};
use crate::cluster::nodes::Node;

const MIN_ISR: &str = "min.insync.replicas";
const DURABILITY: &str = "durability";
/// Kafka's number for that type of election.
const UNCLEAN: i8 = 1;
/// How often the clients are woken before the loss, and again after it.
const BURSTS: usize = 4;
/// The body of the messages that the drill sends before the loss, and after it.
const EARLIER: &str = "earlier";
const LATER: &str = "later";
/// The stream that gets the dead letters of the drill.
const STREAM: &str = "unclean";

/// The partition that loses records.
struct Victim {
    topic: &'static str,
    index: i32,
}

/// Give a partition of `topic` two replicas, and let each be down while the other leads. The third broker keeps its clients and the quorum.
pub(super) async fn lose_records(
    client: &mut Client,
    brokers: &[Rc<Node>],
    topic: &'static str,
) -> Option<()> {
    let count = client.stage.rule.borrow().image().topic(topic)?.partitions.len();
    let victim = Victim { topic, index: client.rng.usize(0..count).try_into().ok()? };
    let mut shuffled = brokers.to_vec();
    client.rng.shuffle(&mut shuffled);
    let [old, new, witness, ..] = &shuffled[..] else { return None };
    // A new cluster has one voter at first.
    while !witness.knows_three_voters() {
        wait(client, 50).await;
    }
    let queues = if topic == QUEUE_TOPIC { 2 * count } else { usize::from(topic == TOPOLOGY_TOPIC) };
    let queues = Vec::from_iter((0..queues).map(|number| format!("unclean-{number}")));
    let dying =
        Vec::from_iter(queues.iter().filter(|_| topic == QUEUE_TOPIC).map(|it| format!("{it}.dying")));
    let dying = if declare_dying(client, witness.id, &dying).await.is_some() { dying } else { Vec::new() };
    send_singly(client, witness.id, &dying, EARLIER).await;
    let replicas = victim.state(client).replicas;
    // With `majority-fsync`, one replica of two acknowledges nothing, so there would be nothing to lose.
    let is_by_majority = victim.state(client).record().compares_logs();
    if is_by_majority {
        admin(client).carry_out(&AdminStep::Set(topic, DURABILITY, "quorum-fsync")).await;
        victim.until(client, |it| !it.record().compares_logs()).await;
    }
    victim.place(client, "1", &[old.id, new.id]).await;
    // The queues of a store are declared while it is whole. Those of the topology are to be lost.
    let kept = queues.iter().filter(|_| topic == QUEUE_TOPIC);
    let consumers = join_all(kept.map(|queue| subscribe(client, witness.id, queue))).await;

    loop {
        hold_down(new);
        // The controller may give an internal topic its third replica back first.
        victim.until(client, |it| it.replicas.len() > 2 || (it.isr == [old.id] && it.leader == old.id)).await;
        if victim.state(client).replicas.len() == 2 {
            break;
        }
        new.is_held_down.set(false);
        victim.place(client, "1", &[old.id, new.id]).await;
    }
    join_all(queues.iter().map(|queue| send(client, witness.id, queue, EARLIER))).await;
    send_singly(client, witness.id, &dying, EARLIER).await;
    wake_clients(client).await;
    hold_down(old);
    client.stage.ledger.borrow_mut().excuse_all();
    client.stage.traffic.borrow_mut().excuse_all();
    new.is_held_down.set(false);
    // With a fourth broker, the controller may have replaced the replica that was down by a copy that has everything.
    let is_lost = victim.elect_successor(client, old.id).await == new.id;
    old.is_held_down.set(false);

    // The next election should hide the loss from whatever notices it late.
    wake_clients(client).await;
    if is_by_majority {
        admin(client).carry_out(&AdminStep::Set(topic, DURABILITY, "majority-fsync")).await;
    }
    victim.place(client, "2", &replicas).await;
    for (queue, consumer) in queues.iter().zip(consumers) {
        check_consumer(client, witness.id, queue, consumer).await;
    }
    check_stream(client, witness.id, send_singly(client, witness.id, &dying, LATER).await).await;
    for queue in queues.iter().filter(|_| is_lost && topic == TOPOLOGY_TOPIC) {
        check_declaration(client, witness.id, queue).await;
    }
    // The bridge workload expects all queues to end up empty.
    for queue in &queues {
        while delete(client, witness.id, queue).await.is_none() {
            wait(client, 200).await;
        }
    }
    // The old leader has to be a whole replica again, although it may have freed records that only the lost ones made obsolete.
    let first = [old.id].into_iter().chain(replicas.into_iter().filter(|it| *it != old.id));
    victim.place(client, "2", &Vec::from_iter(first)).await;
    admin(client).carry_out(&AdminStep::ElectPreferred).await;
    wake_clients(client).await;
    Some(())
}

fn admin(client: &mut Client) -> Admin {
    Admin::new(Client::new(&client.stage, &client.name, client.rng.u64(..)))
}

fn hold_down(broker: &Node) {
    broker.is_held_down.set(true);
    broker.kill();
}

async fn wake_clients(client: &Client) {
    for _ in 0..BURSTS {
        client.stage.fault_is_near.notify_all();
        wait(client, 300).await;
    }
}

impl Victim {
    fn state(&self, client: &Client) -> PartitionImage {
        let image = client.stage.rule.borrow().image();
        let partition = image.topic(self.topic).and_then(|topic| topic.partition(PartitionId(self.index)));
        partition.expect("these workloads delete no topic").clone()
    }

    async fn until(&self, client: &Client, holds: impl Fn(&PartitionImage) -> bool) {
        while !holds(&self.state(client)) {
            wait(client, 50).await;
        }
    }

    /// Move it to these brokers, and wait until all of them are in sync.
    async fn place(&self, client: &mut Client, min_isr: &'static str, replicas: &[NodeId]) {
        let (mut admin, ids) = (admin(client), replicas.iter().map(|it| it.0).collect());
        admin.carry_out(&AdminStep::Set(self.topic, MIN_ISR, min_isr)).await;
        let reassign = AdminStep::Reassign(self.topic, self.index, Some(ids));
        let is_placed = |it: &PartitionImage| {
            it.replicas == replicas && it.isr.len() == replicas.len() && it.moves.is_none()
        };
        // Every 10 s the controller gives an internal topic its replicas back, which may happen between two looks. A retry after the
        // same interval would miss in the same way.
        let clock = client.stage.world.clock();
        loop {
            admin.carry_out(&reassign).await;
            let again = clock.now() + Duration::from_secs(5);
            self.until(client, |it| is_placed(it) || (it.moves.is_none() && clock.now() > again)).await;
            if is_placed(&self.state(client)) {
                return;
            }
        }
    }

    /// Request unclean elections until another broker than `old` leads, and return that broker.
    async fn elect_successor(&self, client: &mut Client, old: NodeId) -> NodeId {
        let partitions = [self.index];
        let topics = [TopicPartitions { topic: self.topic, partitions: partitions[..].into() }];
        let request = ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: Some(topics[..].into()),
            timeout_ms: 5_000,
        };
        while [old, PartitionImage::NO_LEADER].contains(&self.state(client).leader) {
            let broker = client.any_broker();
            client.call(broker, 2, &request).await;
            wait(client, 100).await;
        }
        client.stage.oracle.tell(|| format!("{}-{} is now {:?}", self.topic, self.index, self.state(client)));
        self.state(client).leader
    }
}

async fn delete(client: &Client, broker: NodeId, queue: &str) -> Option<()> {
    let mut channel = Channel::open_at(client, broker).await?;
    channel.delete(queue).await
}

/// A consumer that acknowledges nothing.
async fn subscribe(client: &Client, broker: NodeId, queue: &str) -> Option<Channel> {
    let mut channel = Channel::open_at(client, broker).await?;
    channel.declare(queue, false, &Table::new()).await?;
    channel.consume(queue, 0, false).await?;
    Some(channel)
}

/// Declare a queue and publish to it. Returns whether that was confirmed.
async fn send(client: &Client, broker: NodeId, queue: &str, body: &str) -> Option<bool> {
    let mut channel = confirming(client, broker).await?;
    channel.declare(queue, false, &Table::new()).await?;
    channel.publish_mandatory(queue, body.as_bytes());
    Some(matches!(channel.reply("a publish").await?.method(), Method::BasicAck { .. }))
}

/// Declare queues whose messages become dead letters in [`STREAM`] at once.
async fn declare_dying(client: &Client, broker: NodeId, queues: &[String]) -> Option<()> {
    queues.first()?;
    let mut channel = Channel::open_at(client, broker).await?;
    channel.declare(STREAM, false, &Table::new().with("x-queue-type", "stream")).await?;
    let arguments = Table::new()
        .with("x-message-ttl", 0)
        .with("x-dead-letter-exchange", "")
        .with("x-dead-letter-routing-key", STREAM);
    for queue in queues {
        channel.declare(queue, false, &arguments).await?;
    }
    Some(())
}

/// Publish to each queue, with pauses, and return how many were confirmed. Each dead letter is then a batch of its own, so one after the
/// loss would have the sequence numbers of a lost one.
async fn send_singly(client: &Client, broker: NodeId, queues: &[String], body: &str) -> usize {
    let channel = if queues.is_empty() { None } else { confirming(client, broker).await };
    let Some(mut channel) = channel else { return 0 };
    let mut confirmed = 0;
    for queue in queues {
        channel.publish_mandatory(queue, body.as_bytes());
        let Some(reply) = channel.reply("a publish").await else { break };
        confirmed += usize::from(matches!(reply.method(), Method::BasicAck { .. }));
        wait(client, 50).await;
    }
    confirmed
}

/// The dead letters from after the loss reach their stream.
async fn check_stream(client: &Client, broker: NodeId, mut missing: usize) -> Option<()> {
    if missing == 0 {
        return None;
    }
    let mut channel = Channel::open_at(client, broker).await?;
    channel.consume_with(STREAM, 1_000, false, &Table::new().with("x-stream-offset", "first")).await?;
    while missing > 0 {
        let Some(received) = channel.receive(DELIVERY_TIME_MAX).await? else {
            client
                .stage
                .oracle
                .broke("nothing is lost", format!("{missing} dead letters are not in the stream"));
            return None;
        };
        missing -= usize::from(received.body == LATER.as_bytes());
    }
    Some(())
}

/// A consumer from before the loss gets a new message, unless it is disconnected.
async fn check_consumer(
    client: &Client,
    broker: NodeId,
    queue: &str,
    consumer: Option<Channel>,
) -> Option<()> {
    let mut consumer = consumer?;
    send(client, broker, queue, queue).await.filter(|is_confirmed| *is_confirmed)?;
    loop {
        match consumer.receive(DELIVERY_TIME_MAX).await? {
            Some(received) if received.body == queue.as_bytes() => return Some(()),
            Some(_) => {}
            None => {
                client.stage.oracle.broke("all is delivered", format!("the consumer of {queue} is stuck"));
                return None;
            }
        }
    }
}

/// A queue whose declaration was lost can be declared again, and has only its new message.
async fn check_declaration(client: &Client, broker: NodeId, queue: &str) -> Option<()> {
    let (mut owner, mut publisher) =
        (Channel::open_at(client, broker).await?, confirming(client, broker).await?);
    binder::bind(&client.stage, &mut owner, queue, false).await?;
    let is_confirmed = binder::publish(&mut publisher, queue).await?;
    binder::check_and_delete(&client.stage, &mut owner, queue, is_confirmed).await
}
