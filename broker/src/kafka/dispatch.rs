//! The way of every request of every API to its handler and back, so that no handler can forget a step. One that only the active
//! controller can answer goes there, if that is another broker ([`forwarding`]), and else:
//!
//! 1. its version is one that is offered ([`admit`]),
//! 2. it is read within the limits of its API, and what an answer to so much takes is granted ([`request_limits`]),
//! 3. it is refused if the ACLs deny it as a whole ([`access`](super::access)), or else its handler answers it,
//! 4. what it has used of its client's quotas is noted, and the answer says for how long the client is throttled ([`throttle`]),
//! 5. the errors in the answer are counted.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use net::protocol::{ApiKey, ErrorCounts, RepairedText, Request};
use runtime::Effects;
use runtime::sync::Permit;

use super::forwarding;
use super::request_limits;
use super::throttle;
use crate::kafka::handlers::cluster::api_versions;
use crate::kafka::reply::Reply;
use crate::kafka::request::{CloseReason, RequestContext};
use crate::shard::services::ShardServices;

/// How far a request has come when the next one of its connection may begin.
pub enum Handled<E: Effects> {
    /// To its end.
    Replied(Reply<E>),
    /// A Produce: what it does is done, in order; the acknowledgement is waited for.
    Started(Started<E>),
}

/// A Produce whose batches are appended here or on their way to other shards.
pub struct Started<E: Effects> {
    /// Yields the reply, or `None` for `acks=0`.
    pub(super) pending: LocalBoxFuture<'static, Result<Option<Reply<E>>, CloseReason>>,
    /// Some of it is on the way, and keeps the frame that it arrived in.
    pub in_transit: bool,
}

/// Handle a request, up to where the next one may begin. Whoever waits for long for others lets go of `body`.
///
/// # Errors
/// The request is malformed or not offered; the connection must be closed.
pub async fn dispatch<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    body: Bytes,
) -> Result<Handled<E>, CloseReason> {
    if forwarding::is_for_controller(context, &body)
        && let Some(reply) = Box::pin(forwarding::forward(shard, context, &body)).await
    {
        return Ok(Handled::Replied(reply));
    }
    dispatch_here(shard, context, body).await
}

/// The same on this broker, whoever is the active controller.
///
/// # Errors
/// As [`dispatch`].
pub(super) async fn dispatch_here<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    body: Bytes,
) -> Result<Handled<E>, CloseReason> {
    let mut handled =
        if context.api_key == ApiKey::ApiVersions && !api_versions::VERSIONS.contains(&context.api_version) {
            Reply::unsupported_api_versions(context).map(Handled::Replied)
        } else if shard.current.has_client_quotas() {
            Box::pin(throttle::handle(shard, context, body)).await
        } else {
            crate::kafka::handlers::handle(shard, context, body).await
        };
    if let Ok(Handled::Replied(reply)) = &mut handled {
        complete(shard, context, reply);
    }
    handled
}

/// Wait for the end of a request that was started.
///
/// # Errors
/// It failed and has no reply; the connection must be closed.
pub async fn finish<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    mut started: Started<E>,
) -> Result<Option<Reply<E>>, CloseReason> {
    poll_fn(|task| started.poll_finish(shard, context, task)).await
}

impl<E: Effects> Started<E> {
    /// Poll for the result of [`finish`].
    #[inline]
    pub(super) fn poll_finish(
        &mut self,
        shard: &ShardServices<E>,
        context: &RequestContext,
        task: &mut Context<'_>,
    ) -> Poll<Result<Option<Reply<E>>, CloseReason>> {
        let mut outcome = self.pending.as_mut().poll(task);
        match &mut outcome {
            Poll::Ready(Ok(Some(reply))) => complete(shard, context, reply),
            Poll::Ready(Err(CloseReason::FailedWithoutReply(code))) => {
                count_errors(shard, context, &ErrorCounts::one(*code));
            }
            Poll::Ready(Ok(None) | Err(_)) | Poll::Pending => {}
        }
        outcome
    }
}

/// Read a request of an API that offers `versions`, and wait for the memory that its answer takes.
///
/// # Errors
/// The version is not offered, the request is malformed, or it asks for too much.
pub(super) async fn admit<'a, E: Effects, R: Request<'a>>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    versions: RangeInclusive<i16>,
    body: &'a Bytes,
    repaired: &'a RepairedText,
) -> Result<(R, Vec<Permit>), CloseReason> {
    let RequestContext { api_key, api_version, .. } = *context;
    if !versions.contains(&api_version) {
        return Err(CloseReason::Unsupported { name: api_key.name(), version: api_version });
    }
    let elements_max = request_limits::elements_max(&shard.request_memory, api_key);
    let (request, elements) = R::decode_within(api_version, body, elements_max, repaired)?;
    let granted = match request_limits::bytes_to_grant(&shard.request_memory, api_key, elements, body.len())?
    {
        0 => Vec::new(),
        bytes => request_limits::grant(&shard.request_memory, api_key, bytes).await,
    };
    Ok((request, granted))
}

/// Do for every answer what no handler does.
fn complete<E: Effects>(shard: &ShardServices<E>, context: &RequestContext, reply: &mut Reply<E>) {
    let throttle_time = context.throttle_time.get();
    if !throttle_time.is_zero() {
        reply.set_throttle_time(throttle_time);
    }
    count_errors(shard, context, reply.errors());
}

fn count_errors<E: Effects>(shard: &ShardServices<E>, context: &RequestContext, errors: &ErrorCounts) {
    for (code, count) in errors.iter() {
        shard.stats.answered_error(context.api_key, code, count);
        let session = &context.session;
        tracing::debug!(peer = %session.peer_addr, client = %session, api = context.api_key.name(), %code, count, "answered with an error");
    }
}
