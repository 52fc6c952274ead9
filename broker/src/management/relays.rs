//! Collects the status of shovels and MQTT bridges from the brokers that run them, and restarts one.

use ::management::{Error, Need, Result};
use relay::{RelayId, Status};
use runtime::Effects;

use super::Shard;
use super::actions::Actor;
use super::cluster::ask_brokers;
use super::queries::Query;
use crate::queues::relays;

/// The relays of this broker, as JSON.
pub(super) async fn of_broker<E: Effects>(shard: &Shard<E>) -> String {
    let all = shard.call_all(|shard| async move { relays::statuses(&shard) }).await.concat();
    serde_json::to_string(&all).expect("it has no maps")
}

pub(super) async fn restart_here<E: Effects>(shard: &Shard<E>, id: RelayId) -> bool {
    shard.call_all(move |shard| async move { relays::restart(&shard, &id) }).await;
    true
}

impl<E: Effects> Actor<E> {
    pub(super) async fn relays(&self) -> Result<Vec<(RelayId, Status)>> {
        self.require(&Need::Monitor)?;
        let answers = ask_brokers::<E, String>(&self.shard, &Query::Relays, false).await;
        Ok(answers
            .values()
            .flatten()
            .flat_map(|json| serde_json::from_str::<Vec<_>>(json).unwrap_or_default())
            .collect())
    }

    pub(super) async fn restart_relay(&self, id: RelayId) -> Result<()> {
        self.require(&Need::Administrator)?;
        self.user.audit(&self.shard, &format!("{}.restart", id.0.component()), &id.1, &id.2);
        let answers = ask_brokers::<E, bool>(&self.shard, &Query::RestartRelay(id), false).await;
        let silent = answers.iter().find(|(_, answer)| answer.is_none());
        silent.map_or(Ok(()), |(node, _)| {
            Err(Error::unavailable(format!("broker {node} did not respond; try again")))
        })
    }
}
