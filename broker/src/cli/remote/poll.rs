//! Follows work that the cluster does by itself, across restarts of brokers and elections of the controller.

use std::time::{Duration, Instant};

use client::{Bootstrap, Client};
use model::ErrorCode;

use super::Remote;

/// Counted from the first failure, because that attempt can itself have waited for an active controller.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// How long an outage lasts before its cause is printed.
const REPORT_DELAY: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Remote {
    /// Repeat `ask` on new connections until it succeeds. `client` is replaced by the last of them.
    ///
    /// # Errors
    /// The cluster's settings or ACLs forbid the request, or it has been failing for [`OUTAGE_MAX`].
    pub(super) fn poll<T>(
        &self,
        client: &mut Client,
        mut ask: impl FnMut(&mut Client) -> client::Result<T>,
    ) -> client::Result<T> {
        let asked_at = Instant::now();
        let mut outcome = ask(client);
        let (failed_at, mut is_reported) = (Instant::now(), false);
        while let Err(error) = &outcome
            && !is_forbidden(error)
            && failed_at.elapsed() < OUTAGE_MAX
        {
            if !is_reported && asked_at.elapsed() >= REPORT_DELAY {
                self.on_delay(error);
                is_reported = true;
            }
            std::thread::sleep(RETRY_PAUSE);
            outcome = self.connect().and_then(|connected| {
                *client = connected;
                ask(client)
            });
        }
        outcome
    }
}

fn is_forbidden(error: &client::Error) -> bool {
    error.is(ErrorCode::PolicyViolation) || error.is(ErrorCode::ClusterAuthorizationFailed)
}
