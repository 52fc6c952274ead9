//! The paths that public items had in release 0.1.0. Programs that were written against it keep compiling. In this crate
//! only `ShardServices` uses them, for three released fields that hold Kafka's state.

pub use crate::metrics as admin;
pub use crate::metrics::stats;

/// Split into [`crate::kafka`], [`crate::partitions`] and [`crate::shard`].
pub mod api {
    pub use crate::kafka::handlers::cluster::{
        add_raft_voter, alter_partition_reassignments, alter_replica_log_dirs, api_versions,
        describe_cluster, describe_log_dirs, describe_quorum, elect_leaders, get_telemetry_subscriptions,
        list_partition_reassignments, push_telemetry, remove_raft_voter, unregister_broker, update_features,
    };
    pub use crate::kafka::handlers::configs::{
        alter_client_quotas, alter_configs, describe_client_quotas, describe_configs,
        incremental_alter_configs, list_config_resources,
    };
    pub use crate::kafka::handlers::groups::{
        consumer_group_describe, consumer_group_heartbeat, delete_groups, describe_groups, find_coordinator,
        heartbeat, join_group, leave_group, list_groups, offset_commit, offset_delete, offset_fetch,
        sync_group,
    };
    pub use crate::kafka::handlers::offered;
    pub use crate::kafka::handlers::records::{
        delete_records, list_offsets, offset_for_leader_epoch, produce,
    };
    pub use crate::kafka::handlers::security::{
        create_acls, delete_acls, describe_acls, describe_user_scram_credentials,
    };
    pub use crate::kafka::handlers::share::{
        alter_share_group_offsets, delete_share_group_offsets, describe_share_group_offsets,
        share_acknowledge, share_fetch, share_group_describe, share_group_heartbeat,
    };
    pub use crate::kafka::handlers::topics::{
        create_partitions, create_topics, delete_topics, describe_topic_partitions, metadata,
        metadata_answers,
    };
    pub use crate::kafka::handlers::transactions::{
        add_offsets_to_txn, add_partitions_to_txn, describe_producers, describe_transactions, end_txn,
        init_producer_id, list_transactions, txn_offset_commit, write_txn_markers,
    };
    pub use crate::kafka::{dispatch, reply, request};
    pub use crate::listeners::session;
    pub use crate::partitions::{lag, response_records};
    pub use crate::shard::{services, shard_message};
    pub use crate::transport::request_memory;

    /// Split into [`crate::kafka::handlers::records::fetch`] and [`crate::shard::memory`].
    pub mod fetch {
        pub use crate::kafka::handlers::records::fetch::*;
        pub use crate::shard::memory;
    }

    /// Moved to [`crate::listeners::rates`].
    pub mod throttle {
        pub use crate::listeners::rates::{pace_connection, refuse_connection};
    }
}

/// Split into [`crate::listeners`] and [`crate::transport`].
pub mod clients {
    pub use crate::listeners::connections;
    pub use crate::transport::slow_arrivals;

    /// Moved to [`crate::kafka::listening`].
    pub mod listener {
        pub use crate::kafka::listening::listen;
    }
}
