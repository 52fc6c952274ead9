//! The topics, queues and subscriptions of the workload. A run has only those that its clients use.

use std::rc::Rc;

use net::protocol::ErrorCode;
use net::protocol::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use net::protocol::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use queue_types::Table;
use runtime::Effects;

use super::{Sink, Source, mqtt_sessions};
use crate::cluster::clients::{Client, SHARE_GROUP, name_of};
use crate::cluster::faults::client_name;
use crate::cluster::plan::{Item, LASTING, Plan};
use crate::cluster::progress::AtWork;
use crate::cluster::queues::channel::Channel;
use crate::cluster::stage::Stage;

/// A topic that is bound to [`EXCHANGE`] and also delivers to it, so that a loop would show.
pub(super) const EVENTS: &str = "events";
/// A schedule topic, and its target.
pub(super) const SCHEDULE: &str = "schedule";
pub(super) const DUE: &str = "due";
/// The topic of the share group, and that of its dead letters.
pub(super) const JOBS: &str = LASTING;
pub(super) const DEAD_LETTERS: &str = "dlq.orders";
/// An AMQP queue that is bound to [`EXCHANGE`].
pub(super) const BOUND: &str = "bound";
/// An AMQP queue that gets the records of [`JOBS`].
pub(super) const FED: &str = "fed";
pub(super) const EXCHANGE: &str = "amq.topic";
/// Matches the MQTT topics of all messages.
pub(super) const FILTER: &str = "data/#";
pub(super) const DELIVERY_LIMIT: i16 = 3;
pub(super) const LOCK_MS: u64 = 1_000;
const GROUP_RESOURCE: i8 = 32;

pub(super) fn partitions_of(topic: &str) -> i32 {
    if [JOBS, DUE].contains(&topic) { 2 } else { 1 }
}

/// Start to create what each client needs.
pub(in crate::cluster) fn set_up(stage: &Rc<Stage>, plan: &Plan, at_work: &AtWork) {
    for (number, item) in plan.items.clone() {
        let mut client = Client::new(stage, &client_name(number), plan.seed + number as u64);
        let task = format!("the setup of {} as {item:?}", client.name);
        client.effects.clone().spawn(at_work.clone().during(task, async move {
            while prepare(&mut client, &item).await.is_none() {
                client.pause(100).await;
            }
        }));
    }
}

async fn prepare(client: &mut Client, item: &Item) -> Option<()> {
    match *item {
        Item::Source(Source::Kafka { topic: SCHEDULE, .. }) => create(client, &[DUE, SCHEDULE]).await,
        Item::Sink(Sink::Topic(EVENTS)) => {
            create(client, &[EVENTS]).await?;
            declare(client, EVENTS, Table::new().with("x-queue-type", "stream")).await
        }
        Item::Source(Source::Kafka { topic, .. }) | Item::Sink(Sink::Topic(topic)) => {
            create(client, &[topic]).await
        }
        Item::Sink(Sink::Queue(FED)) => {
            create(client, &[JOBS]).await?;
            declare(client, FED, Table::new().with("x-millrace-topic", JOBS)).await
        }
        Item::Sink(Sink::Queue(queue)) => declare(client, queue, Table::new()).await,
        Item::Sink(Sink::ShareGroup) => {
            create(client, &[JOBS, DEAD_LETTERS]).await?;
            configure_group(client).await
        }
        Item::Sink(session) => mqtt_sessions::subscribe(client, session).await,
        _ => Some(()),
    }
}

async fn declare(client: &mut Client, queue: &str, arguments: Table) -> Option<()> {
    let mut channel = Channel::open(client).await?;
    channel.declare(queue, false, &arguments).await?;
    if queue == FED { Some(()) } else { channel.bind(queue, EXCHANGE, "data.#").await }
}

async fn create(client: &mut Client, names: &[&str]) -> Option<()> {
    for &name in names {
        let setting = match name {
            EVENTS => Some(("millrace.deliver.to.exchange", EXCHANGE)),
            SCHEDULE => Some(("millrace.deliver.to", DUE)),
            JOBS => Some(("millrace.queue.headers", "true")),
            DEAD_LETTERS => Some(("errors.deadletterqueue.group.enable", "true")),
            _ => None,
        };
        let config = setting.map(|(name, value)| CreatableTopicConfig { name, value: Some(value) });
        let topics = [CreatableTopic {
            name,
            num_partitions: partitions_of(name),
            replication_factor: client.stage.brokers.len().min(3).try_into().ok()?,
            configs: config.as_slice().into(),
            ..CreatableTopic::default()
        }];
        let request =
            CreateTopicsRequest { topics: topics[..].into(), timeout_ms: 5_000, validate_only: false };
        let broker = client.any_broker();
        let created = client.call(broker, 7, &request).await?.topics.pop()?;
        check(client, created.error_code, created.error_message.as_deref())?;
    }
    Some(())
}

async fn configure_group(client: &mut Client) -> Option<()> {
    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("millrace.share.retry.backoff.ms", if client.rng.bool() { "0" } else { "50" }),
        ("share.isolation.level", "read_committed"),
        ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let configs =
        configs.map(|(name, value)| AlterableConfig { name, config_operation: 0, value: Some(value) });
    let resources = [AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: SHARE_GROUP,
        configs: configs[..].into(),
    }];
    let request = IncrementalAlterConfigsRequest { resources: resources[..].into(), validate_only: false };
    // A broker responds when it has the change itself, so each is asked.
    for broker in client.stage.brokers.clone() {
        let altered = client.call(broker, 1, &request).await?.responses.pop()?;
        check(client, altered.error_code, altered.error_message.as_deref())?;
    }
    Some(())
}

fn check(client: &Client, code: i16, message: Option<&str>) -> Option<()> {
    client.stage.oracle.tell(|| format!("{} sets up: {} {message:?}", client.name, name_of(code)));
    [0, ErrorCode::TopicAlreadyExists.code()].contains(&code).then_some(())
}
