//! What `millrace backup` and the console send and receive, as JSON.

use serde::{Deserialize, Serialize};
use tiering::backup::{Choice, Summary};

/// To the active controller, which answers with a [`Progress`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    Begin { afresh: bool },
    Poll,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The number of the last attempt that has begun.
    pub(crate) number: u64,
    pub(crate) newest: Option<Summary>,
    /// An attempt is running or wanted.
    pub(crate) is_busy: bool,
    /// The attempts that have failed since the last point or request.
    pub(crate) failures: u32,
    /// Why the last attempt has given no complete point.
    pub(crate) cause: Option<String>,
}

/// To any broker.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Question {
    /// It returns a [`Status`], and needs no request to the bucket.
    Status,
    /// It returns a [`Listing`].
    List,
    /// It returns a [`Verified`]. A new token begins a verification, which ends soon after the last question about it.
    Verify { token: u64, choice: Choice },
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Status {
    pub(crate) has_bucket: bool,
    pub(crate) backup_interval_ms: u64,
    pub(crate) backup_age_ms: Option<u64>,
    /// These two are `None` if a broker does not respond.
    pub(crate) remote_bytes: Option<u64>,
    pub(crate) upload_lag_bytes: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    /// The newest ones.
    pub(crate) points: Vec<Summary>,
    pub(crate) left_out: usize,
    /// The URL that the cluster was restored from, and whether it is still read.
    pub(crate) source: Option<(String, bool)>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Verified {
    pub(crate) point: Option<Summary>,
    pub(crate) bytes: u64,
    /// The partitions that cannot be restored.
    pub(crate) damaged: u64,
    /// Later points would build on it.
    pub(crate) has_damaged_pack: bool,
    /// The names and causes of the first of them.
    pub(crate) causes: Vec<(String, String)>,
    /// Why the point itself cannot be read.
    pub(crate) error: Option<String>,
    pub(crate) has_ended: bool,
}

/// The instant of a point, in a form that `--restore-point` takes.
pub(crate) fn time_of(point: &Summary) -> String {
    // The formatter ends with the year 9999.
    let unix_ms = point.unix_ms.clamp(0, 253_402_300_799_999).unsigned_abs();
    humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms))
        .to_string()
}
