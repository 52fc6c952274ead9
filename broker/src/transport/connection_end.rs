//! The end of a connection that was answered to the last request.
//!
//! A socket that is closed with bytes in it takes back what it has sent: the peer gets a reset, and with it may lose answers
//! that it has not read. So the broker sends the end of its stream, and reads on until the peer has closed its side, too.

use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use runtime::{Clock, Effects};

use crate::transport::Transport;

/// How long a peer may take to close its side.
pub(crate) const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);

/// How much it may still send.
const DISCARD_BYTES_MAX: usize = 64 << 20;

/// Bytes received at a time.
const BUFFER_BYTES: usize = 4 << 10;

/// Read what still arrives, to no purpose, until the peer has closed its side or has used up its time or its bytes.
pub(crate) async fn discard<E: Effects>(clock: &E::Clock, transport: &impl Transport<E>) {
    discard_for(clock, transport, DISCARD_TIME_MAX).await;
}

/// The same with another time limit.
pub(crate) async fn discard_for<E: Effects>(clock: &E::Clock, transport: &impl Transport<E>, time: Duration) {
    let deadline = clock.now() + time;
    let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
    let mut discarded = 0;
    while discarded < DISCARD_BYTES_MAX {
        match clock.finish_by(deadline, pin!(transport.recv(buffer))).await {
            Some((Ok(1..), filled)) => {
                discarded += filled.len();
                buffer = filled;
                buffer.clear();
            }
            Some((Ok(0) | Err(_), _)) | None => return,
        }
    }
}
