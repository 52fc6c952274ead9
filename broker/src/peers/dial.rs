//! Opens a connection to another broker, at whichever address of its host name answers first.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::NodeId;
use net::FrameDecoder;
use replication::link::{Identity, Purpose};
use runtime::{Clock, Effects, Net};
use security::ClientSecurity;

use super::{FRAME_BYTES_MAX, PeerConnection, PeerError, READ_BYTES};
use crate::transport::Channel;

/// The timeout for the lookup, the connection, the login and the hello together.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an attempt runs alone before the next address is tried as well (RFC 8305).
const ATTEMPT_DELAY_MAX: Duration = Duration::from_millis(250);

/// Connect to the broker at `host`, which has to be `expected` if that is known. The name is looked up each time, and all of its
/// addresses are tried.
///
/// # Errors
/// [`PeerError`], also after a timeout. The error is `ConnectionRefused` only if every address refused the connection: the
/// controller takes that as proof that the broker has stopped.
pub async fn dial<E: Effects>(
    effects: &E,
    me: &Identity,
    purpose: Purpose,
    (host, port): (&str, u16),
    expected: Option<NodeId>,
) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
    dial_secured(effects, me, purpose, (host, port), expected, None).await
}

/// The same with TLS and SASL as `security` says.
pub(super) async fn dial_secured<E: Effects>(
    effects: &E,
    me: &Identity,
    purpose: Purpose,
    (host, port): (&str, u16),
    expected: Option<NodeId>,
    security: Option<&ClientSecurity>,
) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
    let clock = effects.clock();
    let deadline = clock.now() + DIAL_TIMEOUT;
    let addresses = match host.parse::<IpAddr>() {
        Ok(ip) => vec![SocketAddr::new(ip, port)],
        Err(_) => {
            let resolved = clock.finish_by(deadline, pin!(effects.net().resolve(host, port))).await;
            resolved.ok_or_else(|| timed_out(format!("the DNS lookup of {host} timed out")))??
        }
    };
    // The last address still gets half of the remaining time.
    let count = u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let delay = (deadline.since(clock.now()) / 2 / count).min(ATTEMPT_DELAY_MAX);
    let (mut untried, mut attempts, mut errors) =
        (addresses.into_iter(), FuturesUnordered::new(), Vec::new());
    loop {
        attempts.extend(
            untried.next().map(|address| attempt(effects, me, purpose, (host, address), expected, security)),
        );
        let wait_until = if untried.len() > 0 { clock.now() + delay } else { deadline };
        match clock.finish_by(wait_until, attempts.next()).await {
            Some(Some(Ok(connection))) => return Ok(connection),
            Some(Some(Err(error))) => errors.push(error),
            None if untried.len() > 0 => {}
            None | Some(None) => break,
        }
    }
    let unanswered = || timed_out("the connection attempt timed out".to_owned());
    errors.extend((!attempts.is_empty()).then(unanswered));
    Err(errors.into_iter().min_by_key(rank).unwrap_or_else(unanswered))
}

async fn attempt<E: Effects>(
    effects: &E,
    me: &Identity,
    purpose: Purpose,
    (host, address): (&str, SocketAddr),
    expected: Option<NodeId>,
    security: Option<&ClientSecurity>,
) -> Result<PeerConnection<E, Channel<E>>, PeerError> {
    let stream = effects.net().connect(address).await?;
    let channel = match security.and_then(|it| it.tls.as_ref()) {
        Some(tls) => Box::pin(Channel::connect(effects.clone(), stream, tls, host)).await?,
        None => Channel::new(effects.clone(), stream),
    };
    let mut connection = PeerConnection {
        effects: effects.clone(),
        transport: Rc::new(channel),
        decoder: RefCell::new(FrameDecoder::new(FRAME_BYTES_MAX, READ_BYTES)),
        peer: me.clone(),
        receives: Cell::new(0),
        arriving_bytes: Cell::new(0),
    };
    if let Some(sasl) = security.and_then(|it| it.sasl.as_ref()) {
        Box::pin(connection.log_in(sasl)).await?;
    }
    connection.send(vec![me.hello(purpose)]).await?;
    let hello = connection.recv().await?;
    (connection.peer, _) = me.greeted(expected, hello)?;
    Ok(connection)
}

/// Of the errors from several addresses, the one with the lowest rank is reported.
fn rank(error: &PeerError) -> u8 {
    match error {
        PeerError::Link(_) | PeerError::Frame(_) => 0,
        PeerError::Io(error) if error.kind() != io::ErrorKind::ConnectionRefused => 1,
        PeerError::Io(_) => 2,
    }
}

fn timed_out(message: String) -> PeerError {
    io::Error::new(io::ErrorKind::TimedOut, message).into()
}
