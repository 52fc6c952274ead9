//! Charges incomplete messages and open transactions to the shard's request memory, as their bytes arrive.

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ::amqp::Code;
use ::amqp::server::Connection;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Effects};

use super::requests::Services;
use crate::transport::request_memory::{FREE_BYTES, RequestGrant};
use crate::transport::slow_arrivals::PATIENCE;

/// A connection that gets no memory for this long is closed.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Charge {
    grant: Option<RequestGrant>,
    growing: Option<LocalBoxFuture<'static, RequestGrant>>,
}

impl Charge {
    /// Ready once all that the connection holds is charged. The socket must not be read before.
    pub(super) fn poll<E: Effects>(
        &mut self,
        context: &mut Context<'_>,
        services: &Rc<Services<E>>,
        protocol: &Connection,
    ) -> Poll<()> {
        let (shard, arriving, bytes) = (&services.shard, &services.handle.arriving, protocol.held_bytes());
        // The last message still waits in the gateway. That is not the client's slowness, but a block can last too long
        // to keep the memory from other clients.
        if let Some(grant) = self.grant.as_mut().filter(|grant| bytes <= grant.bytes())
            && protocol.is_open()
            && !services.client.may_publish()
        {
            grant.arrived();
            let since = || arriving.get().unwrap_or((shard.effects.clock().now(), grant.bytes()));
            arriving.set(protocol.is_blocked().then(since));
            return Poll::Ready(());
        }
        if bytes <= FREE_BYTES {
            *self = Self::default();
            arriving.set(None);
            return Poll::Ready(());
        }
        if self.growing.is_none() {
            let mut grant = self.grant.take().unwrap_or_else(|| shard.request_memory.begin());
            let since = arriving.get().filter(|_| bytes >= grant.bytes()).map(|(since, _)| since);
            arriving.set(Some((since.unwrap_or_else(|| shard.effects.clock().now()), bytes)));
            grant.shrink(bytes);
            if grant.grow(bytes).now_or_never().is_some() {
                self.grant = Some(grant);
            } else {
                self.growing = Some(Box::pin(grow(Rc::clone(services), grant, bytes)));
            }
        }
        if let Some(growing) = &mut self.growing {
            *self = Self { grant: Some(ready!(growing.poll_unpin(context))), growing: None };
        }
        Poll::Ready(())
    }
}

/// Wait for memory, at the expense of connections that hold some and send too slowly.
async fn grow<E: Effects>(services: Rc<Services<E>>, mut grant: RequestGrant, bytes: usize) -> RequestGrant {
    let (clock, handle) = (services.shard.effects.clock(), &services.handle);
    let (began, missing_bytes) = (clock.now(), bytes - grant.bytes());
    let arriving = handle.arriving.get();
    loop {
        let granted = clock.finish_by(clock.now() + PATIENCE, pin!(grant.grow(bytes))).await;
        let waited = clock.now().since(began);
        handle.arriving.set(arriving.map(|(since, bytes)| (since + waited, bytes)));
        if granted.is_some() {
            return grant;
        }
        if waited > WAIT_MAX {
            let text = format!("no memory for {bytes} bytes of incomplete or uncommitted messages");
            handle.close_with(Code::ResourceError.because(text));
        }
        services.connections.make_way(handle.session.connection_id, clock.now(), waited, missing_bytes);
    }
}
