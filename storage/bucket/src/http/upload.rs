//! When to give up on the response to a large request.
//!
//! While the body is being sent, the kernel ends a connection that makes no progress for 30 s, because reqwest sets `TCP_USER_TIMEOUT`.
//! Afterwards the body may still be in the socket's buffer or in a proxy, where its progress cannot be seen.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use object_store::PutPayload;
use object_store::client::{HttpError, HttpRequestBody};
use tokio::sync::oneshot;

/// A shorter body passes through any buffer quickly.
const LARGE_BYTES_MIN: usize = 128 << 10;

/// The library sends an object's content as a payload, and its own documents as plain bytes.
pub(super) fn is_large(body: &HttpRequestBody) -> bool {
    body.as_bytes().is_none() && body.content_length() >= LARGE_BYTES_MIN
}

/// The same body, and a receiver that is closed when the socket has taken all of it.
pub(super) async fn watch(
    mut body: HttpRequestBody,
) -> Result<(HttpRequestBody, oneshot::Receiver<()>), HttpError> {
    struct Last {
        bytes: Bytes,
        _unsent: oneshot::Sender<()>,
    }

    impl AsRef<[u8]> for Last {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    let (mut pieces, (unsent, sent)) = (Vec::new(), oneshot::channel());
    while let Some(frame) = body.frame().await {
        pieces.extend(frame?.into_data());
    }
    let last = pieces.pop().map(|bytes| Bytes::from_owner(Last { bytes, _unsent: unsent }));
    Ok((PutPayload::from_iter(pieces.into_iter().chain(last)).into(), sent))
}

/// Four times the longest recent wait for a response. So a slow link costs a failed attempt or two, and a hung server is still noticed
/// quickly on a fast one.
#[derive(Debug, Default)]
pub(super) struct LearnedTimeout(Mutex<Duration>);

impl LearnedTimeout {
    pub(super) fn get(&self) -> Duration {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call this whether the response has arrived or not.
    pub(super) fn note(&self, waited: Duration) {
        let mut timeout = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *timeout = (*timeout * 7 / 8).max(waited * 4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_rises_at_once_and_falls_slowly() {
        let timeout = LearnedTimeout::default();
        for (waited, expected) in [(30, 120), (30, 120), (0, 105), (100, 400), (1, 350)] {
            timeout.note(Duration::from_secs(waited));
            assert_eq!(timeout.get(), Duration::from_secs(expected));
        }
    }
}
