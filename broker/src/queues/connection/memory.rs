//! Charges incomplete messages and open transactions to the shard's request memory, as their bytes arrive.

use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use runtime::{Clock, Effects};

use super::Served;
use crate::transport::request_memory::{FREE_BYTES, RequestGrant};
use crate::transport::slow_arrivals::PATIENCE;

/// Why a connection holds memory for input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holding {
    /// The client has more to send.
    Arriving,
    /// Its last message waits in the gateway for credit.
    Waiting,
    /// The same, at a store that grants none.
    Blocked,
}

impl Holding {
    pub(crate) const fn new(lacks_credit: bool, is_blocked: bool) -> Self {
        match (lacks_credit, is_blocked) {
            (false, _) => Self::Arriving,
            (true, false) => Self::Waiting,
            (true, true) => Self::Blocked,
        }
    }
}

#[derive(Default)]
pub(crate) struct Charge {
    grant: Option<Box<RequestGrant>>,
    growing: Option<LocalBoxFuture<'static, Box<RequestGrant>>>,
}

impl Charge {
    pub(crate) const fn is_empty(&self) -> bool {
        self.grant.is_none() && self.growing.is_none()
    }

    /// Ready once the `bytes` that the connection holds are charged. The socket must not be read before.
    pub(crate) fn poll<E: Effects>(
        &mut self,
        context: &mut Context<'_>,
        served: &Rc<impl Served<E>>,
        bytes: usize,
        holding: impl Fn() -> Holding,
    ) -> Poll<()> {
        let (shard, arriving) = (served.shard(), &served.status().arriving);
        served.status().is_blocked.set(false);
        // The last message still waits in the gateway. That is not the client's slowness, but a block can last too long
        // to keep the memory from Kafka clients, who may need it to end the block.
        if let Some(grant) = self.grant.as_mut().filter(|grant| bytes <= grant.bytes())
            && holding() != Holding::Arriving
        {
            grant.arrived();
            let since = || arriving.get().unwrap_or((shard.effects.clock().now(), grant.bytes()));
            served.status().is_blocked.set(holding() == Holding::Blocked);
            arriving.set(served.status().is_blocked.get().then(since));
            return Poll::Ready(());
        }
        if bytes <= FREE_BYTES {
            *self = Self::default();
            arriving.set(None);
            return Poll::Ready(());
        }
        if self.growing.is_none() {
            let mut grant = self.grant.take().unwrap_or_else(|| Box::new(shard.request_memory.begin()));
            let since = arriving.get().filter(|_| bytes >= grant.bytes()).map(|(since, _)| since);
            arriving.set(Some((since.unwrap_or_else(|| shard.effects.clock().now()), bytes)));
            grant.shrink(bytes);
            if grant.grow(bytes).now_or_never().is_some() {
                self.grant = Some(grant);
            } else {
                self.growing = Some(Box::pin(grow(Rc::clone(served), grant, bytes)));
            }
        }
        if let Some(growing) = &mut self.growing {
            *self = Self { grant: Some(ready!(growing.poll_unpin(context))), growing: None };
        }
        Poll::Ready(())
    }
}

/// Wait for memory for as long as it takes, at the expense of connections that hold some and send too slowly.
async fn grow<E: Effects>(
    served: Rc<impl Served<E>>,
    mut grant: Box<RequestGrant>,
    bytes: usize,
) -> Box<RequestGrant> {
    let (clock, status) = (served.shard().effects.clock(), served.status());
    let (began, missing_bytes) = (clock.now(), bytes - grant.bytes());
    let arriving = status.arriving.get();
    loop {
        let granted = clock.finish_by(clock.now() + PATIENCE, pin!(grant.grow(bytes))).await;
        let waited = clock.now().since(began);
        status.arriving.set(arriving.map(|(since, bytes)| (since + waited, bytes)));
        if granted.is_some() {
            return grant;
        }
        served.connections().make_way_for_publisher(status.id, clock.now(), waited, missing_bytes);
    }
}
