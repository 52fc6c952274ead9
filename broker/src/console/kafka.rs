//! Handles a Kafka request of a console's user as if that user had connected and sent it.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use ::console::{Error, Result};
use bytes::Bytes;
use net::protocol::{RequestHeader, Segment};
use runtime::{Clock, Effects};

use super::questions::{ANSWER_BYTES_MAX, STATUS_BYTES, too_large};
use super::{Asker, Shard, off_shard};
use crate::access::Client;
use crate::kafka::dispatch::{Handled, dispatch, finish};
use crate::kafka::reply::{ExternalPart, Reply};
use crate::kafka::request::RequestContext;
use crate::listeners::session::Session;
use crate::shard::controller_requests::FRAME_SIZE_BYTES;

/// A larger response is copied on a worker thread.
const COPY_ON_SHARD_BYTES_MAX: usize = 64 << 10;
/// There is no connection to mute, so the response to a throttled user is delayed instead, by up to this time.
const THROTTLE_DELAY_MAX: Duration = Duration::from_secs(2);

/// Waiting fetches need distinct connection ids. These count down, and those of real connections count up.
struct NextConnectionId(Cell<u64>);

pub(super) async fn answer<E: Effects>(shard: &Shard<E>, asker: &Asker, frame: Bytes) -> Result<Vec<u8>> {
    let client = asker.client().ok_or_else(|| Error::forbidden("a Kafka request needs a user"))?;
    let (header, body) = RequestHeader::decode(frame.get(FRAME_SIZE_BYTES..).unwrap_or_default())
        .map_err(Error::bad_request)?;
    shard.replicas.up_to_date().await;
    let context = RequestContext::new(&Rc::new(session(shard, client)?), &header);
    let reply = match dispatch(shard, &context, frame.slice_ref(body)).await.map_err(Error::bad_request)? {
        Handled::Replied(reply) => Some(reply),
        Handled::Started(produce) => finish(shard, &context, produce).await.map_err(Error::bad_request)?,
    };
    let response = flatten(shard, reply.ok_or_else(|| Error::bad_request("acks=0 is not supported"))?).await;
    if let Some(end) = context.session.take_mute() {
        let clock = shard.effects.clock();
        clock.sleep_until(end.min(clock.now() + THROTTLE_DELAY_MAX)).await;
    }
    response
}

/// A session on the inter-broker listener, which every broker has, so that metadata lists them all.
fn session<E: Effects>(shard: &Shard<E>, client: Client<'_>) -> Result<Session> {
    let image = shard.image();
    let endpoint = image.broker(shard.identity.node_id).and_then(|broker| broker.endpoints.first());
    let endpoint = endpoint.ok_or_else(|| Error::unavailable("the broker has not registered yet"))?;
    let local = SocketAddr::new(endpoint.host.parse().unwrap_or(Ipv4Addr::LOCALHOST.into()), endpoint.port);
    let next = shard.extension(|| NextConnectionId(Cell::new(u64::MAX >> 1)));
    let id = next.0.replace(next.0.get() - 1);
    let mut session = Session::new(id, endpoint.listener.as_str().into(), local, client.address);
    let login = session.login.get_mut();
    login.principal = client.principal.clone();
    // As with TLS, a fetch must return records in memory instead of file ranges.
    login.is_encrypted = true;
    Ok(session)
}

async fn flatten<E: Effects>(shard: &Shard<E>, reply: Reply<E>) -> Result<Vec<u8>> {
    let length = reply.bytes();
    if length > ANSWER_BYTES_MAX {
        return Err(too_large());
    }
    let ((segments, external), mut pieces) = (reply.into_parts(), Vec::new());
    for segment in segments {
        match segment {
            Segment::Bytes(bytes) => pieces.push(bytes),
            Segment::External { token, .. } => {
                match usize::try_from(token).ok().and_then(|it| external.get(it)) {
                    Some(ExternalPart::Records(records)) => pieces.extend_from_slice(&records.pieces),
                    Some(ExternalPart::Memory(_)) => {}
                    Some(ExternalPart::File(_)) | None => {
                        return Err(Error::internal("the records are not in memory"));
                    }
                }
            }
        }
    }
    let copy = move || {
        let mut response = Vec::with_capacity(length + STATUS_BYTES);
        pieces.iter().for_each(|piece| response.extend_from_slice(piece));
        Ok(response)
    };
    if length <= COPY_ON_SHARD_BYTES_MAX { copy() } else { off_shard(shard, copy).await }
}
