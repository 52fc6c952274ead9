//! Before the controller changes a broker's TLS store settings, that broker tries them, because only it has the files.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use model::{ErrorCode, NodeId};
use replication::link::LeaderRequest;
use runtime::Effects;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::config::tls_stores::{parse_key, stored};
use crate::config::{AlterOp, BrokerScope, Scope, Security, Settings, alter_broker};
use crate::metadata::ControllerError;
use crate::metadata::decide::ConfigChange;
use crate::partitions::brokers;
use crate::peers::Traffic;
use crate::peers::api_keys::TLS_STORES_API_KEY;
use crate::shard::services::ShardServices;

const REQUEST: LeaderRequest = LeaderRequest::Client {
    api_key: TLS_STORES_API_KEY,
    api_version: 0,
    correlation_id: 0,
    client_id: None,
    is_of_broker: true,
};

/// It travels as JSON. The response is a `Result<(), String>`.
#[derive(Serialize, Deserialize)]
struct Trial {
    /// The broker's dynamic settings after the change.
    dynamic: Settings,
    /// The listeners that the change affects, each with whether it gets a value.
    listeners: BTreeMap<String, bool>,
}

impl Trial {
    fn run(&self, security: &Security) -> Result<(), String> {
        for (listener, gets_value) in &self.listeners {
            if *gets_value && !security.uses_tls(listener) {
                return Err(format!("it has no TLS listener named {listener}"));
            }
            security
                .check_stores(listener, &self.dynamic)
                .map_err(|error| format!("listener {listener}: {error}"))?;
        }
        // Setting the same path again changes no metadata.
        security.request_reload();
        Ok(())
    }
}

/// Refuse a change after which a broker could not use its stores.
pub(super) async fn check<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    change: &ConfigChange,
) -> Result<(), ControllerError> {
    let current = shard.image().broker_configs(Some(node));
    let (changes, kept, replaced) = match change {
        ConfigChange::Incremental(changes) => (changes, current, Settings::new()),
        ConfigChange::Replace(changes) => (changes, Settings::new(), current),
    };
    let mut listeners = BTreeMap::<String, bool>::new();
    let named = changes.iter().map(|it| (it.name.as_str(), it.op != AlterOp::Delete));
    for (key, gets_value) in named.chain(stored(&replaced).map(|(key, _)| (key, false))) {
        if let Some((listener, _)) = parse_key(key) {
            *listeners.entry(listener.to_uppercase()).or_default() |= gets_value;
        }
    }
    if listeners.is_empty() {
        return Ok(());
    }
    let dynamic = alter_broker(&shard.config(), BrokerScope::ThisBroker, &kept, changes)
        .map_err(|error| ControllerError::of_config(Scope::Broker, &error))?;
    let trial = Trial { dynamic, listeners };
    let body = Bytes::from(json!(trial).to_string());
    let response = if node == shard.identity.node_id {
        answer(shard, body).await
    } else {
        brokers::ask_on(shard, Traffic::Control, node, REQUEST, vec![body])
            .await
            .map(|it| it.1)
            .unwrap_or_default()
    };
    let cause = match serde_json::from_slice::<Result<(), String>>(&response) {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(cause)) => cause,
        // The settings may be what keeps the broker out of the cluster, so they can be deleted without it.
        Err(_) if !trial.listeners.values().any(|gets_value| *gets_value) => return Ok(()),
        Err(_) => "it does not respond, or runs an older release".to_owned(),
    };
    Err(ControllerError::new(
        ErrorCode::InvalidRequest,
        format!("Broker {node} keeps its TLS stores: {cause}"),
    ))
}

/// Run a trial on this broker. The response is empty if that is not possible.
pub(crate) async fn answer<E: Effects>(shard: &Rc<ShardServices<E>>, body: Bytes) -> Bytes {
    let security = Arc::clone(shard.config().security());
    let run = move || serde_json::to_vec(&serde_json::from_slice::<Trial>(&body).ok()?.run(&security)).ok();
    shard.effects.compute(run).await.ok().flatten().unwrap_or_default().into()
}
