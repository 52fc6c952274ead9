//! Where this broker is, for the others of the quorum. They send to the address that is on record: one that comes back with another hears
//! nothing until it has told them.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use replication::link::{LeaderReply, LeaderRequest, LinkError, Purpose, decode, encode};
use runtime::{Clock, Effects};

use crate::config::Listener;
use crate::controller::Controller;
use crate::peers::{PeerConnection, PeerError};
use crate::shard::services::ShardServices;
use crate::transport::Channel;

/// The pause before the others are told again.
const PAUSE: Duration = Duration::from_millis(200);

/// How long one of them has to answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// After the active controller has accepted the address so often without getting through, the node warns and slows down.
const ATTEMPTS_BEFORE_WARNING: u32 = 25;

/// Have the others know where this broker is: its listeners are at `bound`. Yield its host when that is on record, and known here.
pub(super) async fn make_known<E: Effects>(
    services: &Rc<ShardServices<E>>,
    controller: &Rc<Controller<E>>,
    bound: &[SocketAddr],
) -> Option<String> {
    let (clock, node) = (services.effects.clock(), services.identity.node_id);
    let (mut is_refused, mut accepted) = (false, 0_u32);
    while !services.stopping() && !controller.leads() {
        let others = controller.endpoints_beside(node);
        if others.is_empty() {
            break;
        }
        let reached = select_ok(others.iter().map(|other| Box::pin(connect(services, other)))).await;
        if matches!(reached, Err(PeerError::Link(LinkError::OtherCluster { .. }))) {
            controller.set_refused(true);
        }
        if let Ok((connection, _)) = reached {
            let address = own_address(services, controller.endpoint_of(node), &connection, bound);
            connection.end();
            // An observer tells it with its registration. A member that hears no leader may have been replaced.
            let is_known =
                controller.endpoint_of(node).as_ref() == Some(&address) && controller.leader().is_some();
            if is_known || controller.is_observer() {
                return Some(address.0);
            }
            let tell = |other| {
                let address = address.clone();
                Box::pin(async move {
                    tell(services, other, address)
                        .await
                        .ok()
                        .filter(|reply| *reply != LeaderReply::NotController)
                        .ok_or(())
                })
            };
            let reply = clock.finish_by(clock.now() + PATIENCE, select_ok(others.iter().map(tell))).await;
            if let Some(Ok((LeaderReply::Refused { code, .. }, _))) = &reply {
                controller.note_refusal(*code);
            } else if let Some(Ok(_)) = reply {
                accepted = accepted.saturating_add(1);
                if accepted == ATTEMPTS_BEFORE_WARNING {
                    let (host, port) = &address;
                    tracing::warn!(
                        host,
                        port,
                        "this node reaches the active controller, but gets no metadata from it; check that the other nodes can connect to this address, or set --advertise"
                    );
                }
            }
            if let Some(Ok((LeaderReply::Refused { reason, .. }, _))) = reply
                && !std::mem::replace(&mut is_refused, true)
            {
                tracing::error!(reason, "the cluster refuses to take this node back");
            }
        }
        clock.sleep(if accepted < ATTEMPTS_BEFORE_WARNING { PAUSE } else { PATIENCE }).await;
    }
    controller.endpoint_of(node).map(|(host, _)| host)
}

async fn connect<E: Effects>(
    services: &ShardServices<E>,
    (host, port): &(String, u16),
) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
    let controller = services.controller.as_ref().expect("shard 0 has the controller");
    controller
        .dialer
        .dial(&services.effects, &services.identity, Purpose::Requests, (host, *port), None)
        .await
}

/// Where others reach this broker, as far as its settings say; else by which way it reaches them.
fn own_address<E: Effects>(
    services: &ShardServices<E>,
    recorded: Option<(String, u16)>,
    connection: &PeerConnection<E, Channel<E>>,
    bound: &[SocketAddr],
) -> (String, u16) {
    let config = services.config();
    let is_recorded = |listener: &Listener| {
        let port = config.advertised_for(&listener.name).unwrap_or(listener).port;
        recorded.as_ref().is_some_and(|(_, recorded)| *recorded == port)
    };
    // A member that joined through its inter-broker listener stays there: its controller listener was never put to the test.
    let controller =
        config.quorum().listener.as_ref().filter(|_| !config.listeners().iter().any(is_recorded));
    let port = controller.map_or(bound[0].port(), |listener| listener.port);
    let socket = bound[config.opened_listeners().position(|it| Some(it) == controller).unwrap_or(0)];
    match controller.or(config.listeners().first()).and_then(|listener| config.advertised_for(&listener.name))
    {
        Some(told) => (told.host.clone(), told.port),
        None => (host_of(socket, connection.local_addr().ip()), port),
    }
}

/// The host of a listener without an advertised address. `source` is where this node's connections to the others come from.
pub(super) fn host_of(socket: SocketAddr, source: IpAddr) -> String {
    let ip = if socket.ip().is_unspecified() { source } else { socket.ip() };
    ip.to_canonical().to_string()
}

/// Tell one of the others, who may be the active controller.
async fn tell<E: Effects>(
    services: &ShardServices<E>,
    other: &(String, u16),
    (host, port): (String, u16),
) -> Result<LeaderReply, PeerError> {
    let connection = connect(services, other).await?;
    let request = LeaderRequest::Readdress {
        node: services.identity.node_id,
        directory: services.identity.directory,
        host,
        port,
    };
    connection.send(vec![encode(&(0_u64, request)), Bytes::new()]).await?;
    let ((_, reply), _): ((u64, LeaderReply), _) =
        decode(connection.recv().await?).map_err(LinkError::from)?;
    connection.end();
    Ok(reply)
}
