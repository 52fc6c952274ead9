//! An operator's requests about MQTT sessions and retained messages.

use ::management::{Error, Need, Result};
use queue_types::mqtt::{MqttCommand, MqttOutcome, store_of};
use queue_types::{Outcome, StoreId};
use runtime::Effects;

use super::actions::Actor;
use super::session::timed_out;
use crate::queues::gateway::Client;
use crate::queues::store;

impl<E: Effects> Actor<E> {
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
