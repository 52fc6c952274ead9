//! Keeps the retention of a stream's topic in line with the stream's arguments and policies.
//!
//! A topic that a stream has created records the values last applied in [`STREAM_RETENTION`]. So the mark appears and disappears together
//! with the topic, and a value that an operator has set stays until the policy for it changes.

use std::rc::Rc;

use ::topology::{Name, RoutingTable};
use runtime::{Clock, Effects, yield_now};

use super::arguments::{Retention, retention};
use crate::config::{AlterOp, Alteration, STREAM_RETENTION};
use crate::metadata::decide::{AlterTopicConfigs, ConfigChange};
use crate::metadata::{ControllerError, MetadataImage, TopicImage};
use crate::shard::controller_requests::{across_elections, configure_elsewhere};
use crate::shard::services::ShardServices;

type Settings = Vec<(&'static str, String)>;

/// Whether a stream queue has created this topic, as opposed to a Kafka client.
pub(crate) fn is_owned(topic: &TopicImage) -> bool {
    applied(topic).is_some()
}

fn applied(topic: &TopicImage) -> Option<&str> {
    topic.configs.get(STREAM_RETENTION).map(String::as_str).filter(|values| !values.is_empty())
}

/// The settings that differ from the `applied` values, followed by the new mark if there are any.
pub(super) fn difference(applied: &str, wanted: Retention) -> Settings {
    let mut applied = applied.split(',');
    let settings = wanted.into_iter().map(|(key, value)| (key, value.to_string()));
    let mut settings: Settings = settings.filter(|(_, value)| applied.next() != Some(value)).collect();
    if !settings.is_empty() {
        settings.push((STREAM_RETENTION, wanted.map(|(_, value)| value.to_string()).join(",")));
    }
    settings
}

/// As in RabbitMQ, a stream's policy takes precedence over its arguments.
fn outdated(table: &RoutingTable, image: &MetadataImage, topic: &Name) -> Option<Settings> {
    let (applied, queue) = (applied(image.topic(topic)?)?, table.stream_of(topic)?);
    let mut arguments = queue.spec.arguments.clone();
    for (key, value) in table.vhost(&queue.vhost)?.effective_policy(queue).iter() {
        arguments.insert(format!("x-{key}"), value.clone());
    }
    Some(difference(applied, retention(&arguments).ok()?)).filter(|settings| !settings.is_empty())
}

/// Update the topics of all streams, each from the `newest` table at that moment. Returns false if that has to be tried again.
pub(crate) async fn apply_policies<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    newest: impl Fn() -> RoutingTable,
) -> bool {
    let (table, mut is_complete) = (newest(), true);
    for topic in table.stream_topics() {
        yield_now().await;
        let Some(settings) = outdated(&newest(), &shard.image(), topic) else { continue };
        if let Err(error) = Box::pin(configure(shard, topic, settings)).await {
            is_complete = false;
            if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
                tracing::warn!(
                    topic = &**topic,
                    error = error.message,
                    left_out,
                    "failed to apply a policy to a stream; retrying"
                );
            }
        }
    }
    is_complete
}

/// Set some settings of a topic.
pub(crate) async fn configure<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    settings: Settings,
) -> Result<(), ControllerError> {
    across_elections(shard, || Box::pin(configure_once(shard, topic, settings.clone()))).await
}

async fn configure_once<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    topic: &str,
    settings: Settings,
) -> Result<(), ControllerError> {
    if let Some(outcome) = configure_elsewhere(shard, topic, &settings).await {
        return outcome;
    }
    let changes = settings.into_iter().map(|(key, value)| Alteration {
        name: key.to_owned(),
        op: AlterOp::Set,
        value: Some(value),
    });
    let command =
        AlterTopicConfigs { name: topic.to_owned(), change: ConfigChange::Incremental(changes.collect()) };
    let changed = shard.call_controller(move |shard, controller| async move {
        controller.check_active()?;
        controller.change(&shard, command, false, None).await
    });
    changed.await
}
