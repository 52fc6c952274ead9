//! How a broker makes itself known to the cluster.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context;
use model::{NodeId, Uuid};
use runtime::{Clock, Effects};
use storage::LogDirs;

use crate::config::BrokerConfig;
use crate::controller::Controller;
use crate::metadata::decide::{OwnDirectories, ServeAlone};
use crate::metadata::{BrokerImage, Endpoint};
use crate::shard::services::ShardServices;

/// Register this node, which has no other beside it, and have it lead what is its to lead.
///
/// # Errors
/// The metadata log did not take it.
pub(super) async fn serve_alone<E: Effects>(
    effects: &E,
    config: &Arc<BrokerConfig>,
    node: NodeId,
    dirs: &LogDirs,
    controller: &Controller<E>,
) -> anyhow::Result<()> {
    let here = OwnDirectories { node, working: dirs.working().map(|dir| dir.directory_id()).collect() };
    let broker = BrokerImage {
        id: node,
        incarnation: Uuid::random(|| effects.random()),
        directories: here.working.clone(),
        endpoints: endpoints(config),
        rack: config.rack().map(str::to_owned),
        ..BrokerImage::default()
    };
    let command = ServeAlone { broker, was_clean: dirs.all().iter().all(|dir| dir.was_flushed()) };
    loop {
        let now_ms = effects.clock().unix_ms();
        let served = controller.change_at_start(here.clone(), config, command.clone(), now_ms).await;
        if served.context("this broker could not be registered")? {
            return Ok(());
        }
    }
}

/// Put the registration on record that this start has made, in the background.
pub(super) fn record<E: Effects>(services: &Rc<ShardServices<E>>, controller: &Rc<Controller<E>>) {
    let Some(broker) = controller.image().broker(services.identity.node_id).cloned() else { return };
    let (services, controller) = (Rc::clone(services), Rc::clone(controller));
    services.effects.clone().spawn(async move {
        let command = ServeAlone { broker: BrokerImage::clone(&broker), was_clean: true };
        let recorded = controller.change(&services, command, false, None).await;
        if let Err(error) = recorded
            && !services.stopping()
        {
            tracing::warn!(%error, "cannot write this broker's registration to the metadata log");
        }
    });
}

/// Where clients reach the listeners, as far as the settings say: a listener for all addresses has none of its own.
fn endpoints(config: &BrokerConfig) -> Vec<Endpoint> {
    let listeners = config.listeners().iter();
    let told = listeners.map(|listener| config.advertised_for(&listener.name).unwrap_or(listener));
    let is_address =
        |host: &str| host.parse().is_ok_and(|address: std::net::IpAddr| address.is_unspecified());
    told.filter(|listener| !listener.host.is_empty() && !is_address(&listener.host) && listener.port != 0)
        .map(|listener| Endpoint {
            listener: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: 0,
        })
        .collect()
}
