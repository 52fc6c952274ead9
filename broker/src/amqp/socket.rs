//! The task of a connection. It keeps one receive and one send in progress.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture, join};
use runtime::Effects;

use super::driver::Driver;
use crate::listeners::slots::Slot;
use crate::transport::Transport;
use crate::transport::connection_end::discard;

/// Serve a connection until its socket is closed and it holds nothing in the broker.
pub(super) async fn serve<E: Effects>(mut driver: Box<Driver<E>>, transport: impl Transport<E>, _slot: Slot) {
    exchange(&mut driver, &transport).await;
    let (clock, is_aborted) = (driver.clock().clone(), driver.is_aborted());
    let closing = Box::pin(async move {
        if is_aborted {
            transport.abort();
        } else {
            transport.end_sending().await;
            discard(&clock, &transport).await;
        }
    });
    join(closing, driver.release()).await;
}

async fn exchange<E: Effects>(driver: &mut Driver<E>, transport: &impl Transport<E>) {
    let services = &*Rc::clone(&driver.services);
    let (mut receiving, mut sending) = (pin!(Fuse::terminated()), pin!(Fuse::terminated()));
    poll_fn(|context| {
        if let Poll::Ready(result) = sending.as_mut().poll(context) {
            driver.sent(result);
        }
        if let Poll::Ready((result, buffer)) = receiving.as_mut().poll(context) {
            driver.received(result, buffer);
        }
        let next = driver.turn(context);
        if let Some(parts) = next.send {
            sending.set(transport.send_while(parts, move || services.watch_stalled_send()).fuse());
            if let Poll::Ready(result) = sending.as_mut().poll(context) {
                driver.sent(result);
                context.waker().wake_by_ref();
            }
        }
        if let Some(buffer) = next.receive {
            receiving.set(transport.recv(buffer).fuse());
            if let Poll::Ready((result, buffer)) = receiving.as_mut().poll(context) {
                driver.received(result, buffer);
                context.waker().wake_by_ref();
            }
        }
        // This ends a send that is stuck. Its result still decides what happens to no-ack deliveries.
        if driver.is_aborted() && !sending.is_terminated() {
            transport.abort();
        }
        if next.has_ended && sending.is_terminated() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
