//! What a broker says to others while it is in no cluster: that it is new. It listens where clients will find it later.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use replication::link::{Identity, JoinReply, JoinRequest, LinkError, Purpose, decode, encode};
use runtime::sync::Semaphore;
use runtime::{Clock, Effects, ListenOptions, Listener, Net};

use super::founding::Address;
use crate::config::SecuredListener;
use crate::peers::{PeerConnection, PeerError};
use crate::transport::Channel;

/// Brokers that are answered at a time; more wait.
const ASKED_MAX: usize = 16;

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// The pause after the system refused to accept a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Answer whoever asks, until this is dropped. `first` identifies the first node of this node's list.
///
/// # Errors
/// The address cannot be listened on.
pub(super) async fn say_new<E: Effects>(
    effects: &E,
    address: SocketAddr,
    security: ListenerSecurity,
    me: Identity,
    first: &Address,
) -> anyhow::Result<Infallible> {
    let backlog = i32::try_from(ASKED_MAX).unwrap_or(i32::MAX);
    let options = ListenOptions { reuse_port: true, backlog, v6_only: false };
    let socket = effects.net().listen(address, options);
    let socket = socket.with_context(|| format!("cannot listen on {address}"))?;
    let (me, first, places) = (Rc::new(me), Rc::new(first.clone()), Semaphore::new(ASKED_MAX));
    loop {
        let place = places.acquire(1).await;
        let stream = match socket.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections");
                effects.clock().sleep(PAUSE).await;
                continue;
            }
        };
        let (effects, me, first, security) =
            (effects.clone(), Rc::clone(&me), Rc::clone(&first), security.clone());
        effects.clone().spawn(async move {
            let clock = effects.clock().clone();
            let answered = pin!(answer(effects, stream, security, &me, &first));
            if let Some(Err(error)) = clock.finish_by(clock.now() + PATIENCE, answered).await {
                tracing::debug!(%error, "closed a connection because this node has not joined a cluster yet");
            }
            drop(place);
        });
    }
}

async fn answer<E: Effects>(
    effects: E,
    stream: <E::Net as Net>::Stream,
    (secured, delay): ListenerSecurity,
    me: &Identity,
    first: &Address,
) -> Result<(), PeerError> {
    let server = secured.as_ref().map(|listener| &listener.server);
    let channel = match server.and_then(|it| it.tls.as_ref()) {
        Some(tls) => Channel::accept(effects.clone(), stream, tls, &Semaphore::new(1)).await?,
        None => Channel::new(effects.clone(), stream),
    };
    let sasl = server.and_then(|it| it.sasl.as_ref()).map(|sasl| (sasl, delay));
    let connection =
        PeerConnection::greet_after_login(effects, Rc::new(channel), me, Purpose::Join, sasl).await?;
    let _asked: (JoinRequest, _) = decode(connection.recv().await?).map_err(LinkError::from)?;
    connection.send(vec![encode(&JoinReply::New { first: first.clone() })]).await?;
    // It has read that when it closes its side.
    let _closed = connection.recv().await;
    Ok(())
}

/// What the listener requires, and the delay after a failed login.
type ListenerSecurity = (Option<Arc<SecuredListener>>, Duration);
