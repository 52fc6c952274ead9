//! Follows work that the cluster does by itself, across restarts of brokers and elections of the controller.

use std::time::{Duration, Instant};

use client::Client;
use model::ErrorCode;

use super::Remote;

/// Counted from the first failure, because that attempt can itself have waited for an active controller.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Remote {
    /// Repeat `ask` on new connections until it succeeds. `client` is replaced by the last of them.
    ///
    /// # Errors
    /// The cluster's settings forbid the request, or it has been failing for [`OUTAGE_MAX`].
    pub(super) fn poll<T>(
        &self,
        client: &mut Client,
        mut ask: impl FnMut(&mut Client) -> client::Result<T>,
    ) -> client::Result<T> {
        let mut outcome = ask(client);
        let deadline = Instant::now() + OUTAGE_MAX;
        while outcome.as_ref().is_err_and(|it| !it.is(ErrorCode::PolicyViolation))
            && Instant::now() < deadline
        {
            std::thread::sleep(RETRY_PAUSE);
            outcome = self.connect().and_then(|connected| {
                *client = connected;
                ask(client)
            });
        }
        outcome
    }
}
