//! The broker's settings for tiered storage.

use super::definition::Definition;
use super::definition::Rule::{AtLeast, OneOf};
use super::definition::ValueType::{Boolean, Int, Long, String};
use super::remote::{ANY_OPTION, CREDENTIALS, URL};

/// Rows in alphabetical order; a test says so.
#[rustfmt::skip]
pub(super) static REMOTE: &[Definition] = &[
    Definition::broker("follower.fetch.last.tiered.offset.enable", Boolean, "true", "Whether a new replica of a tiered partition copies only the records that are not in the bucket. Otherwise it copies the leader's whole local log.").cluster_wide(),
    Definition::broker("log.local.retention.bytes", Long, "-2", "The default of a topic's local.retention.bytes.").rule(AtLeast(-2)).cluster_wide(),
    Definition::broker("log.local.retention.ms", Long, "-2", "The default of a topic's local.retention.ms.").rule(AtLeast(-2)).cluster_wide(),
    Definition::broker("log.remote.copy.lag.bytes", Long, "-1", "The default of a topic's remote.copy.lag.bytes.").rule(AtLeast(-1)).cluster_wide(),
    Definition::broker("log.remote.copy.lag.ms", Long, "0", "The default of a topic's remote.copy.lag.ms.").rule(AtLeast(-1)).cluster_wide(),
    Definition::broker(CREDENTIALS, String, "static", "With static, the bucket's credentials come only from millrace.remote.option.*. With platform, they may also come from the provider's environment variables, and from instance or workload identity.").rule(OneOf(&["static", "platform"])),
    Definition::broker(ANY_OPTION, String, "", "An option of the bucket, such as endpoint, region, access_key_id or secret_access_key.").secret(),
    Definition::broker(URL, String, "", "The bucket for tiered storage: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///DIRECTORY for a directory that all brokers share. Set it on every node.").high(),
    Definition::broker("remote.fetch.max.wait.ms", Int, "500", "How long a fetch without any records waits for the bucket, even if its client has asked for a shorter wait.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.list.offsets.request.timeout.ms", Long, "30000", "Maximum time that a search for a timestamp or a leader epoch waits for the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.copy.max.bytes.per.second", Long, "9223372036854775807", "Maximum rate at which a broker uploads records to the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.fetch.max.bytes.per.second", Long, "9223372036854775807", "Maximum rate at which a broker reads records from the bucket.").rule(AtLeast(1)).cluster_wide(),
    Definition::broker("remote.log.manager.task.interval.ms", Long, "30000", "How often tiered partitions are checked for segments to upload or delete.").rule(AtLeast(1)).low(),
];
