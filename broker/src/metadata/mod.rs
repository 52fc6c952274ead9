//! What the cluster knows about itself: brokers, topics, partitions, configs, quotas and producer ids.
//!
//! Pure: the immutable [`MetadataImage`] that every shard has, the records that change it, and what a command makes of it
//! ([`decide`]). The controller on shard 0 proposes the records to the metadata log and publishes the images.

mod access;
mod alike_names;
pub(crate) mod backup;
mod broker;
mod carried;
pub mod client_quotas;
mod control;
pub mod decide;
mod delta;
mod entries;
mod error;
mod features;
mod image;
pub(crate) mod mirrors;
mod partition;
mod queue_topics;
mod records;
mod removed_topics;
mod replica_counts;
mod snapshot;
mod tiers;
mod topic_name;

pub(crate) use access::{AccessChange, AccessImage, StoredUser};
pub use broker::{BrokerImage, Endpoint, SupportedFeature};
pub use control::{QuorumMember, VoterRecords};
pub(crate) use control::{is_term_start, leader_change};
pub use decide::{CreatedTopic, NewTopic, TopicAssignment};
pub use delta::MetadataDelta;
pub(crate) use entries::{Entry, EntryKind};
pub use error::ControllerError;
pub(crate) use features::{
    BRIDGES_LEVEL, LaterRelease, MIXED_GROUPS_LEVEL, RECOVERY_LEVEL, VERSION_HOLD, all_features,
    hold_as_feature,
};
pub use features::{FEATURES, Feature};
pub use image::{ImageBuilder, MetadataImage, TopicImage};
pub use partition::PartitionImage;
pub(crate) use queue_topics::{QUEUE_TOPIC, TOPOLOGY_TOPIC, is_queue_topic, new_queue_topics};
pub use records::MetadataRecord;
pub(crate) use records::{abort_transaction, encode_batch};
pub(crate) use records::{registrations_in, settings_in};
pub use snapshot::{Snapshot, SnapshotId};
pub use topic_name::{
    CLUSTER_METADATA, GROUP_TOPIC, INTERNAL_TOPICS, TRANSACTION_TOPIC, is_internal, is_reserved,
    validate_topic_name,
};
