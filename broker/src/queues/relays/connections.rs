//! Makes the connections that a relay asks for, and moves their bytes.
//!
//! They are polled within the relay's task, after each of its turns. So they wait for the relay without a waker of their own.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use anyhow::{anyhow, ensure};
use bytes::BytesMut;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, select};
use relay::{ENDS_MAX, End, Relay, Remote};
use runtime::{Effects, yield_now};
use security::ClientSecurity;

use crate::shard::services::ShardServices;
use crate::transport::{Channel, InProcess, Transport, outgoing};

/// The space for a receive follows the traffic within these bounds.
const RECEIVE_BYTES_MIN: usize = 4 << 10;
const RECEIVE_BYTES_MAX: usize = 128 << 10;

type Failure = anyhow::Result<Infallible>;

pub(super) struct Connections<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    accept: &'a dyn Fn(InProcess),
    relay: &'a RefCell<Relay>,
    /// Each with its number.
    open: [Option<(usize, LocalBoxFuture<'a, Failure>)>; ENDS_MAX],
}

impl<'a, E: Effects> Connections<'a, E> {
    pub(super) fn new(
        shard: &'a ShardServices<E>,
        accept: &'a dyn Fn(InProcess),
        relay: &'a RefCell<Relay>,
    ) -> Self {
        Self { shard, accept, relay, open: Default::default() }
    }

    /// Wakes the task if the relay needs another turn.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        let Self { shard, accept, relay, .. } = *self;
        for (end, open) in self.open.iter_mut().enumerate() {
            open.take_if(|(number, _)| relay.borrow().connection(end).is_none_or(|it| it.0 != *number));
            if let (None, Some((number, endpoint))) = (&open, relay.borrow().connection(end)) {
                let serving = match endpoint.remote.clone() {
                    Some(remote) => {
                        async move { exchange(&connect(shard, remote).await?.0, relay, end).await }
                            .boxed_local()
                    }
                    None => {
                        let (own, other) = InProcess::pair();
                        accept(other);
                        async move { exchange::<E>(&own, relay, end).await }.boxed_local()
                    }
                };
                *open = Some((number, serving));
            }
            if let Some(Poll::Ready(Err(error))) = open.as_mut().map(|it| it.1.poll_unpin(context)) {
                *open = None;
                relay.borrow_mut().lose(end, format!("{error:#}"));
                context.waker().wake_by_ref();
            }
        }
    }
}

/// Ends the operations in progress when it is dropped.
struct Socket<E: Effects>(Channel<E>);

impl<E: Effects> Drop for Socket<E> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn connect<E: Effects>(shard: &ShardServices<E>, remote: Remote) -> anyhow::Result<Socket<E>> {
    let effects = shard.effects.clone();
    let stream =
        outgoing::connect(&effects, &shard.config().link_allowed_hosts(), &remote.host, remote.port).await?;
    let Some(settings) = remote.tls else { return Ok(Socket(Channel::new(effects, stream))) };
    let security = effects.compute(move || ClientSecurity::from_portable(&settings)).await??;
    let tls = security.tls.ok_or_else(|| anyhow!("the TLS settings are missing"))?;
    let channel = Box::pin(Channel::connect(effects, stream, &tls, &remote.server_name)).await;
    channel.map(Socket).map_err(|error| {
        anyhow!(
            "TLS failed: {}; check the port, the host name and --ca-file",
            error.to_string().trim_start_matches("TLS: ")
        )
    })
}

/// Each side yields after it has touched the relay, which gives the relay and other tasks a turn.
async fn exchange<E: Effects>(transport: &impl Transport<E>, relay: &RefCell<Relay>, end: End) -> Failure {
    let receiving = async {
        let (mut input, mut count) = (BytesMut::new(), 0);
        loop {
            poll_fn(|_| if relay.borrow().wants_input(end) { Poll::Ready(()) } else { Poll::Pending }).await;
            if input.is_empty() && input.try_reclaim(4 * RECEIVE_BYTES_MAX) {
                input = BytesMut::new();
            }
            input.reserve(usize::clamp(2 * count, RECEIVE_BYTES_MIN, RECEIVE_BYTES_MAX));
            let received: io::Result<usize>;
            (received, input) = transport.recv(input).await;
            count = received?;
            ensure!(count > 0, "the broker has closed the connection");
            relay.borrow_mut().receive(end, &mut input);
            yield_now().await;
        }
    };
    let sending = async {
        loop {
            let output = poll_fn(|context| {
                let parts = relay.borrow_mut().take_output(end);
                if parts.is_empty() {
                    return Poll::Pending;
                }
                context.waker().wake_by_ref();
                Poll::Ready(parts)
            });
            transport.send_while(output.await, pending).await?;
        }
    };
    select(pin!(receiving), pin!(sending)).await.factor_first().0
}
