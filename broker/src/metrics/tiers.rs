//! The metrics of tiered storage and backups, which only a broker with a bucket has.

use tiering::Traffic;

use super::exposition::Exposition;
use super::exposition::Kind::{Counter, Gauge};

/// The tiered partitions that one shard leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TierStats {
    pub(crate) remote_bytes: u64,
    pub(crate) lag_bytes: u64,
    /// That of the cluster's newest complete recovery point.
    pub(crate) backup_age_ms: Option<u64>,
}

pub(super) fn render(shards: &[TierStats], traffic: &Traffic, requests: &bucket::Stats) -> String {
    let mut page = Exposition::default();
    let (stored, lag) =
        (shards.iter().map(|it| it.remote_bytes).sum(), shards.iter().map(|it| it.lag_bytes).sum());
    #[rustfmt::skip]
    let totals = [
        ("millrace_remote_bytes", Gauge, "Bytes in the bucket, of the partitions that this broker leads.", stored),
        ("millrace_remote_upload_lag_bytes", Gauge, "Bytes of their closed segments that are not fully uploaded.", lag),
        ("millrace_remote_uploaded_bytes_total", Counter, "Bytes of records sent to the bucket.", traffic.uploads.bytes()),
        ("millrace_remote_read_bytes_total", Counter, "Bytes of records requested from the bucket for consumers.", traffic.downloads.bytes()),
    ];
    for (name, kind, help, value) in totals {
        page.family(name, kind, help);
        page.sample(name, &[], value);
    }
    let age = "millrace_backup_age_seconds";
    page.family(
        age,
        Gauge,
        "Age of the cluster's newest complete recovery point. It has no value before the first.",
    );
    shards.first().and_then(|it| it.backup_age_ms).inspect(|ms| page.sample(age, &[], ms / 1_000));
    let (all, failed) = ("millrace_remote_requests_total", "millrace_remote_request_errors_total");
    page.family(all, Counter, "Requests to the bucket, without their immediate retries.");
    requests.counts().for_each(|(operation, count, _)| page.sample(all, &[("operation", &operation)], count));
    page.family(failed, Counter, "Requests to the bucket that have failed.");
    requests
        .counts()
        .for_each(|(operation, _, count)| page.sample(failed, &[("operation", &operation)], count));
    page.finish()
}
