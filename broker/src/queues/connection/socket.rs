//! The task of a connection. It keeps one receive and one send in progress.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture, join, select};
use runtime::Effects;

use super::{Served, spool};
use crate::listeners::slots::Slot;
use crate::transport::Transport;
use crate::transport::connection_end::{discard, discard_for};

/// How long a client that ends the protocol has to close the socket first.
const LINGER: Duration = Duration::from_secs(3);

/// A protocol's side of a connection.
pub(crate) trait Drive<E: Effects> {
    type Served: Served<E>;
    /// Whether an idle connection frees the memory of its send, at the cost of an allocation for the next one.
    const FREES_IDLE_SEND: bool = false;

    fn served(&self) -> &Rc<Self::Served>;
    /// A receive has added `bytes` to the buffer. 0 is the end of the input.
    fn received(&mut self, bytes: usize, buffer: BytesMut);
    fn sent(&mut self, is_ok: bool);
    /// Handle all that has happened.
    fn turn(&mut self, context: &mut Context<'_>) -> Next;
    /// The last send has ended. Turns go on until the connection is drained. Returns whether the client had closed its side.
    fn leave_socket(&mut self) -> bool;
    /// Whether the client expects to close the socket, and may take the end of the stream for an error.
    fn lingers(&self) -> bool {
        false
    }
}

/// What to do with the socket after a turn.
pub(crate) struct Next {
    /// During a send, only if that [wants](spool::Spooling::wants) more.
    pub(crate) send: Option<Vec<Bytes>>,
    pub(crate) receive: Option<BytesMut>,
    pub(crate) has_ended: bool,
}

/// Serve a connection until its socket is closed and it holds nothing in the broker.
/// The arguments are boxed, because a future keeps two copies of them.
pub(crate) async fn serve<E: Effects>(mut parts: Box<(impl Drive<E>, impl Transport<E>, Slot)>) {
    exchange(&mut parts.0, &parts.1).await;
    Box::pin(close(&mut parts.0, parts.1)).await;
}

async fn close<E: Effects>(driver: &mut impl Drive<E>, transport: impl Transport<E>) {
    let (served, has_input_ended) = (Rc::clone(driver.served()), driver.leave_socket());
    let (served, lingers) = (&*served, driver.lingers());
    let closing = async move {
        if lingers && !has_input_ended {
            let is_over = || served.status().is_aborted.get() || served.shard().stopping();
            let over = poll_fn(|_| if is_over() { Poll::Ready(()) } else { Poll::Pending });
            select(Box::pin(discard_for(served.shard().effects.clock(), &transport, LINGER)), over).await;
        }
        if served.status().is_aborted.get() {
            return transport.abort();
        }
        transport.end_sending().await;
        if !has_input_ended {
            Box::pin(discard(served.shard().effects.clock(), &transport)).await;
        }
    };
    let releasing = poll_fn(|context| {
        driver.turn(context);
        if served.status().is_drained.get() { Poll::Ready(()) } else { Poll::Pending }
    });
    join(closing, releasing).await;
}

async fn exchange<E: Effects, D: Drive<E>>(driver: &mut D, transport: &impl Transport<E>) {
    let (mut receiving, mut sending) = (pin!(Fuse::terminated()), None::<Pin<Box<Fuse<_>>>>);
    poll_fn(move |context| {
        poll_send(driver, &mut sending, context);
        poll_receive(driver, receiving.as_mut(), context);
        let (next, mut has_completed) = (driver.turn(context), false);
        if let Some(parts) = next.send {
            if let Some(spooling) = driver.served().status().spooling() {
                spooling.add(parts);
                has_completed = true;
            } else {
                let send = spool::send(Rc::clone(driver.served()), transport, parts).fuse();
                sending.get_or_insert_with(|| Box::pin(Fuse::terminated())).set(send);
                has_completed |= poll_send(driver, &mut sending, context);
            }
        }
        if let Some(buffer) = next.receive {
            receiving.set(transport.recv(buffer).fuse());
            has_completed |= poll_receive(driver, receiving.as_mut(), context);
        }
        if has_completed {
            context.waker().wake_by_ref();
        }
        let is_sending = sending.as_ref().is_some_and(|send| !send.is_terminated());
        if D::FREES_IDLE_SEND && !is_sending {
            sending = None;
        }
        // This ends a send that is stuck. Its result still decides what happens to deliveries that need no acknowledgement.
        if driver.served().status().is_aborted.get() && is_sending {
            transport.abort();
        }
        if next.has_ended && !is_sending { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Returns whether the send has completed.
fn poll_send<E: Effects>(
    driver: &mut impl Drive<E>,
    sending: &mut Option<impl Future<Output = io::Result<usize>> + Unpin>,
    context: &mut Context<'_>,
) -> bool {
    let Some(Poll::Ready(result)) = sending.as_mut().map(|send| send.poll_unpin(context)) else {
        return false;
    };
    driver.sent(result.is_ok());
    let served = driver.served();
    match result {
        Ok(bytes) => {
            served.shard().stats.sent(bytes);
            served.status().sent_bytes.update(|total| total + bytes as u64);
        }
        Err(_) => served.status().is_aborted.set(true),
    }
    true
}

/// Returns whether the receive has completed.
fn poll_receive<E: Effects>(
    driver: &mut impl Drive<E>,
    receiving: Pin<&mut impl Future<Output = (io::Result<usize>, BytesMut)>>,
    context: &mut Context<'_>,
) -> bool {
    let Poll::Ready((result, buffer)) = receiving.poll(context) else { return false };
    let (bytes, served) = (result.unwrap_or(0), driver.served());
    served.shard().stats.received(bytes);
    served.status().received_bytes.update(|total| total + bytes as u64);
    driver.received(bytes, buffer);
    true
}
