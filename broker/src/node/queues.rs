//! Starts and stops what a node runs for queues.

use std::net::SocketAddr;
use std::rc::Rc;

use runtime::Effects;

use crate::amqp::Amqp;
use crate::config::{ListenerKind, QueueProtocol};
use crate::listeners::listener::listen_for;
use crate::mqtt::Mqtt;
use crate::node::shard::Shard;
use crate::queues::pipes::{self, Service};
use crate::queues::{gateway, relays, store, streams, topology};
use crate::shard::services::ShardServices;

/// Call it once on every shard. A broker without an AMQP listener still hosts stores for the others.
pub(super) fn start<E: Effects>(shard: &Rc<ShardServices<E>>) {
    topology::start(shard);
    store::start(shard);
    crate::queues::shares::start(shard);
    crate::queues::routes::start(shard);
    crate::queues::feeds::start(shard);
    pipes::register(shard, Service::Management, crate::management::answer_peer);
    pipes::register(shard, Service::Console, crate::console::answer_peer);
    pipes::register(shard, Service::Limits, crate::queues::limits::answer_peer);
    pipes::register(shard, Service::Streams, |shard, _, request| {
        Box::pin(streams::answer_peer(shard, request))
    });
}

/// Call it once on every shard. Relays reach this cluster through the front ends, with or without their listeners.
pub(super) fn start_relays<E: Effects>(shard: &Shard<E>) {
    let (services, connections) = (Rc::clone(&shard.services), Rc::clone(&shard.connections));
    let accept = move |kind, transport| match kind {
        relay::Kind::Shovel => connections.add_in_process::<Amqp, E>(&services, transport),
        _ => connections.add_in_process::<Mqtt, E>(&services, transport),
    };
    shard.services.effects.spawn(relays::supervise(Rc::clone(&shard.services), Rc::new(accept)));
}

/// Serve AMQP or MQTT on all shards, and return the bound address.
pub(super) async fn listen<E: Effects>(
    shard: &Rc<Shard<E>>,
    kind: &'static ListenerKind,
    mut address: SocketAddr,
) -> anyhow::Result<SocketAddr> {
    let (name, listen): (_, fn(&_, &_, _, _, _) -> _) = if kind.protocol == QueueProtocol::Mqtt {
        ("MQTT", listen_for::<Mqtt, E>)
    } else {
        ("AMQP", listen_for::<Amqp, E>)
    };
    for target in 0..shard.services.placement.shards() {
        let listening = shard.call(target, move |shard| async move {
            listen(&shard.services, &shard.connections, kind.name.into(), address, false)
        });
        // The first shard chooses a port for port 0, and the others join it.
        address = listening
            .await
            .map_err(|error| anyhow::anyhow!("cannot listen on {address} for {name}: {error}"))?;
    }
    Ok(address)
}

/// Close the AMQP and MQTT connections while the broker is still a member of its cluster, so that their acknowledgements can commit.
pub(super) async fn close_clients<E: Effects>(shard: &Rc<Shard<E>>) {
    shard
        .call_all(|shard| async move {
            relays::stop(&shard.services).await;
            shard.connections.drain_queue_clients(&shard.services).await
        })
        .await;
    shard.services.call_all(|shard| async move { gateway::stop(&shard).await }).await;
}

/// Call it before the logs are closed.
pub(super) async fn stop_stores<E: Effects>(shard: &Rc<Shard<E>>) {
    shard.services.call_all(|shard| async move { store::stop(&shard).await }).await;
}
