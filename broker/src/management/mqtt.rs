//! An operator's requests about MQTT sessions, retained messages and delayed messages.

use std::time::Duration;

use ::management::{DelayedMessage, DelayedMqtt, Error, Need, Result};
use futures_util::future::join_all;
use queue_types::mqtt::{DELAYED, MqttCommand, MqttOutcome, store_of};
use queue_types::{Outcome, Peeked, QueueRef, StoreId};
use runtime::{Clock, Effects};

use super::Shard;
use super::actions::Actor;
use super::cluster::ask_store;
use super::queries::Query;
use super::session::timed_out;
use crate::queues::gateway::Client;
use crate::queues::store;

const CANCEL_TIMEOUT: Duration = Duration::from_secs(20);

/// The delayed messages of a store, if it is serving on this shard.
pub(super) async fn delayed_in<E: Effects>(
    shard: &Shard<E>,
    store: StoreId,
    count: usize,
) -> Option<DelayedMqtt> {
    let describe = |peeked: &Peeked| {
        let ((envelope, payload), mut item) = (peeked.delivery.message.mqtt()?, DelayedMessage::default());
        item.topic = String::from_utf8_lossy(envelope.topic).into_owned();
        (item.qos, item.retain) = (envelope.qos, envelope.retain);
        (item.payload_bytes, item.due_in_ms) = (payload.len() as u64, peeked.due_in_ms?);
        Some(item)
    };
    let peeked = store::peek(shard, QueueRef { store, id: DELAYED }, count, true).await.ok()?;
    let mut delayed = DelayedMqtt::default();
    (delayed.messages, delayed.size_bytes) = store::delayed_mqtt(shard, store)?;
    delayed.items = peeked.iter().filter_map(describe).collect();
    Some(delayed)
}

impl<E: Effects> Actor<E> {
    /// The stores that MQTT may have used.
    fn mqtt_stores(&self) -> impl Iterator<Item = StoreId> {
        let image = self.shard.image();
        (0..if image.has_bridges() { store::count(&image) } else { 0 }).map(StoreId::Shared)
    }

    pub(super) async fn delayed_mqtt(&self, count: usize) -> Result<DelayedMqtt> {
        self.require(&Need::Monitor)?;
        let answers = join_all(self.mqtt_stores().map(async |store| {
            ask_store(&self.shard, store, &Query::DelayedMqtt(store, count), self.retry_until).await
        }));
        let stores: Option<Vec<DelayedMqtt>> = answers.await.into_iter().collect();
        let unavailable =
            "the leader of a queue store did not respond, or runs an earlier release; try again";
        Ok(DelayedMqtt::merge(stores.ok_or_else(|| Error::unavailable(unavailable))?, count))
    }

    pub(super) async fn cancel_delayed_mqtt(&self) -> Result<u64> {
        self.require(&Need::Administrator)?;
        self.user.audit(&self.shard, "mqtt.delayed.cancel", "", "");
        let clock = self.shard.effects.clock();
        let deadline = clock.now() + CANCEL_TIMEOUT;
        // A client is lost with any of its stores, so each store has its own.
        let answers = join_all(self.mqtt_stores().map(async |store| {
            let client = Client::new(&self.shard);
            clock.finish_by(deadline, client.purge(QueueRef { store, id: DELAYED })).await?.ok()
        }))
        .await;
        let cancelled = answers.iter().flatten().sum();
        match answers.iter().filter(|answer| answer.is_none()).count() {
            0 => Ok(cancelled),
            stores => Err(Error::unavailable(format!(
                "cancelled {cancelled} messages, but {stores} queue stores did not respond, and may still cancel theirs; try again"
            ))),
        }
    }

    pub(super) async fn mqtt(&self, command: MqttCommand) -> Result<Vec<MqttOutcome>> {
        let subject = match &command {
            MqttCommand::ListSessions { .. } => None,
            MqttCommand::ListRetained { filter, .. } => {
                ::mqtt::topic::check_filter(filter).map_err(|error| Error::bad_request(error.text))?;
                None
            }
            MqttCommand::ReadRetained { filter: topic, .. } => {
                ::mqtt::topic::check_filter(topic).map_err(|error| Error::bad_request(error.text))?;
                if topic.contains(['+', '#']) {
                    return Err(Error::bad_request("a topic has no wildcards"));
                }
                self.user.check_mqtt_subscribe(&self.shard, topic, None)?;
                Some(("mqtt.retained.read", topic.as_bytes()))
            }
            MqttCommand::EndSession { client_id } => Some(("mqtt.session.delete", client_id.as_bytes())),
            MqttCommand::Retain(message) => Some(("mqtt.retained.delete", message.parts().0.routing_key)),
            _ => return Err(Error::bad_request("only MQTT clients make this request")),
        };
        let is_removal = matches!(command, MqttCommand::EndSession { .. } | MqttCommand::Retain(_));
        self.require(if is_removal { &Need::Administrator } else { &Need::Monitor })?;
        let count = store::count(&self.shard.image());
        if count == 0 || !self.shard.image().has_bridges() {
            return Ok(vec![MqttOutcome::Stale]);
        }
        let stores = match subject {
            Some((request, name)) => {
                self.user.audit(&self.shard, request, "", &String::from_utf8_lossy(name));
                vec![store_of(name, count)]
            }
            None => (0..count).map(StoreId::Shared).collect(),
        };
        let (client, mut outcomes) = (Client::new(&self.shard), Vec::new());
        let answers: Vec<_> =
            stores.into_iter().map(|store| client.call(store, command.clone().into())).collect();
        for answer in answers {
            if let Some(Outcome::Mqtt(outcome)) = answer.await.map_err(|_| timed_out())? {
                outcomes.push(outcome);
            }
        }
        Ok(outcomes)
    }
}
