//! The broker's settings for tiered storage and backups.

use super::definition::Definition;
use super::definition::Rule::{AtLeast, OneOf};
use super::definition::ValueType::{Boolean, Int, List, Long, String};
use super::remote::{
    ANY_OPTION, BACKUP_INTERVAL, CREDENTIALS, RESTORE_BROKERS, RESTORE_EXCLUDE, RESTORE_FROM, RESTORE_POINT,
    URL,
};

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static REMOTE: &[Definition] = &[
    Definition::broker("follower.fetch.last.tiered.offset.enable", Boolean, "true", "Whether a new replica of a tiered partition copies only the records that are not in the bucket. Otherwise it copies the leader's whole local log.").cluster_wide(),
    Definition::broker("log.local.retention.bytes", Long, "-2", "The default of a topic's local.retention.bytes.").rule(AtLeast(-2)).cluster_wide(),
    Definition::broker("log.local.retention.ms", Long, "-2", "The default of a topic's local.retention.ms.").rule(AtLeast(-2)).cluster_wide(),
    Definition::broker("log.remote.copy.lag.bytes", Long, "-1", "The default of a topic's remote.copy.lag.bytes.").rule(AtLeast(-1)).cluster_wide(),
    Definition::broker("log.remote.copy.lag.ms", Long, "0", "The default of a topic's remote.copy.lag.ms.").rule(AtLeast(-1)).cluster_wide(),
    Definition::broker("millrace.backup.hold.max.ms", Int, "20", "Maximum time for which a broker delays acknowledgements for a recovery point. It needs about one round trip to the active controller. A broker that is further away is left out, and the point is partial.").rule(AtLeast(1)).cluster_wide().low(),
    Definition::broker(BACKUP_INTERVAL, Long, "0", "Time between two recovery points of the whole cluster in the bucket of millrace.remote.url. With 0, only `millrace backup now` takes one.").rule(AtLeast(0)).cluster_wide().high(),
    Definition::broker("millrace.backup.retention.ms", Long, "86400000", "How long a recovery point is kept. The newest complete one is always kept.").rule(AtLeast(0)).cluster_wide(),
    Definition::broker(CREDENTIALS, String, "static", "With static, the bucket's credentials come only from millrace.remote.option.*. With platform, they may also come from the provider's environment variables, and from instance or workload identity.").rule(OneOf(&["static", "platform"])),
    Definition::broker(ANY_OPTION, String, "", "An option of the bucket, such as endpoint, region, access_key_id or secret_access_key.").secret(),
    Definition::broker(URL, String, "", "The bucket for tiered storage and backups: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///DIRECTORY for a directory that all brokers share. Set it on every node.").high(),
    Definition::broker(RESTORE_BROKERS, Int, "0", "How many brokers a restore waits for. With 0, it waits for those in --join, or else for as many as the point's cluster had. A single broker does not wait.").rule(AtLeast(0)),
    Definition::broker(RESTORE_EXCLUDE, List, "", "The topics that a restore leaves out, for example because their copies are damaged."),
    Definition::broker(RESTORE_FROM, String, "", "The URL of a bucket from which a new cluster is restored, as with --restore-from. It is only read, with the same options and credentials as millrace.remote.url. It has no effect once the restore is complete."),
    Definition::broker(RESTORE_POINT, String, "", "The recovery point to restore, as with --restore-point: its number, or a time for the last complete point up to then. The default is the newest complete point."),
    Definition::broker("remote.fetch.max.wait.ms", Int, "500", "How long a fetch without any records waits for the bucket, even if its client has asked for a shorter wait.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.list.offsets.request.timeout.ms", Long, "30000", "Maximum time that a search for a timestamp or a leader epoch waits for the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.copy.max.bytes.per.second", Long, "9223372036854775807", "Maximum rate at which a broker uploads records to the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.fetch.max.bytes.per.second", Long, "9223372036854775807", "Maximum rate at which a broker reads records from the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.task.interval.ms", Long, "30000", "How often tiered partitions are checked for segments to upload or delete.").rule(AtLeast(1)).low(),
];
