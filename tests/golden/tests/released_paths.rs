//! Compiles only while every public item of release 0.1.0 that has moved is reachable at its old path.
#![allow(unused_imports, reason = "naming the items is the test")]

use broker::admin::{
    AdminServer as _, ApiStats as _, ClusterStats as _, ErrorStats as _, FollowerStats as _, GroupLag as _,
    LatencyHistogram as _, OfflineStats as _, PartitionStats as _, Readiness as _, ReplicationStats as _,
    Sample as _, ShardStats as _, StatsBoard as _, StatsSource as _, TOPICS_MAX as _, TopicStats as _,
    render_metrics as _,
};
use broker::api::add_offsets_to_txn::{VERSIONS as _, handle as _};
use broker::api::add_partitions_to_txn::{VERSIONS as _, handle as _};
use broker::api::add_raft_voter::{VERSIONS as _, handle as _};
use broker::api::alter_client_quotas::{VERSIONS as _, handle as _};
use broker::api::alter_configs::{VERSIONS as _, handle as _};
use broker::api::alter_partition_reassignments::{VERSIONS as _, handle as _};
use broker::api::alter_replica_log_dirs::{VERSIONS as _, handle as _};
use broker::api::alter_share_group_offsets::{VERSIONS as _, handle as _};
use broker::api::api_versions::{VERSIONS as _, handle as _};
use broker::api::consumer_group_describe::{VERSIONS as _, handle as _};
use broker::api::consumer_group_heartbeat::{VERSIONS as _, handle as _};
use broker::api::create_acls::{VERSIONS as _, handle as _};
use broker::api::create_partitions::{VERSIONS as _, handle as _};
use broker::api::create_topics::{VERSIONS as _, handle as _};
use broker::api::delete_acls::{VERSIONS as _, handle as _};
use broker::api::delete_groups::{VERSIONS as _, handle as _};
use broker::api::delete_records::{VERSIONS as _, handle as _};
use broker::api::delete_share_group_offsets::{VERSIONS as _, handle as _};
use broker::api::delete_topics::{VERSIONS as _, handle as _};
use broker::api::describe_acls::{VERSIONS as _, handle as _};
use broker::api::describe_client_quotas::{VERSIONS as _, handle as _};
use broker::api::describe_cluster::{VERSIONS as _, handle as _};
use broker::api::describe_configs::{Described as _, VERSIONS as _, handle as _};
use broker::api::describe_groups::{VERSIONS as _, handle as _};
use broker::api::describe_log_dirs::{VERSIONS as _, handle as _};
use broker::api::describe_producers::{VERSIONS as _, handle as _};
use broker::api::describe_quorum::{VERSIONS as _, handle as _};
use broker::api::describe_share_group_offsets::{VERSIONS as _, handle as _};
use broker::api::describe_topic_partitions::{VERSIONS as _, handle as _};
use broker::api::describe_transactions::{VERSIONS as _, handle as _};
use broker::api::describe_user_scram_credentials::{VERSIONS as _, handle as _};
use broker::api::dispatch::{Handled as _, Started as _, dispatch as _, finish as _};
use broker::api::elect_leaders::{VERSIONS as _, handle as _};
use broker::api::end_txn::{VERSIONS as _, handle as _};
use broker::api::fetch::elements::{ElementsGrant as _, FetchElements as _};
use broker::api::fetch::memory::{FetchMemory as _, Patience as _, Reservation as _};
use broker::api::fetch::owners::{Asked as _, Item as _, Owners as _};
use broker::api::fetch::session::{
    FetchScope as _, FetchSession as _, FetchSessions as _, FetchWish as _, PartitionKey as _,
    SessionPartition as _, SessionRequest as _, Trouble as _,
};
use broker::api::fetch::{VERSIONS as _, handle as _};
use broker::api::find_coordinator::{VERSIONS as _, handle as _};
use broker::api::get_telemetry_subscriptions::{VERSIONS as _, handle as _};
use broker::api::heartbeat::{VERSIONS as _, handle as _};
use broker::api::incremental_alter_configs::{VERSIONS as _, handle as _};
use broker::api::init_producer_id::{VERSIONS as _, handle as _};
use broker::api::join_group::VERSIONS as _;
use broker::api::lag::watch as _;
use broker::api::leave_group::{VERSIONS as _, handle as _};
use broker::api::list_config_resources::{VERSIONS as _, handle as _};
use broker::api::list_groups::{VERSIONS as _, handle as _};
use broker::api::list_offsets::{VERSIONS as _, handle as _};
use broker::api::list_partition_reassignments::{VERSIONS as _, handle as _};
use broker::api::list_transactions::{VERSIONS as _, handle as _};
use broker::api::metadata::VERSIONS as _;
use broker::api::metadata_answers::{AnswerSource as _, AnswerVariant as _, MetadataAnswers as _};
use broker::api::offset_commit::{VERSIONS as _, handle as _};
use broker::api::offset_delete::{VERSIONS as _, handle as _};
use broker::api::offset_fetch::{VERSIONS as _, handle as _};
use broker::api::offset_for_leader_epoch::{VERSIONS as _, handle as _};
use broker::api::produce::{Appends as _, Outcome as _, VERSIONS as _};
use broker::api::push_telemetry::{VERSIONS as _, handle as _};
use broker::api::remove_raft_voter::{VERSIONS as _, handle as _};
use broker::api::reply::{ExternalPart as _, FilePart as _, Reply as _};
use broker::api::request::{CloseReason as _, RequestContext as _};
use broker::api::request_memory::{FREE_BYTES as _, RequestGrant as _, RequestMemory as _};
use broker::api::response_records::{RecordSource as _, ResponseRecords as _};
use broker::api::services::{Current as _, ShardServices as _};
use broker::api::session::{Principal as _, Session as _};
use broker::api::shard_message::ShardMessage as _;
use broker::api::share_acknowledge::{VERSIONS as _, handle as _};
use broker::api::share_fetch::VERSIONS as _;
use broker::api::share_group_describe::{VERSIONS as _, handle as _};
use broker::api::share_group_heartbeat::{VERSIONS as _, handle as _};
use broker::api::sync_group::VERSIONS as _;
use broker::api::throttle::{pace_connection as _, refuse_connection as _};
use broker::api::txn_offset_commit::{VERSIONS as _, handle as _};
use broker::api::unregister_broker::{VERSIONS as _, handle as _};
use broker::api::update_features::{VERSIONS as _, handle as _};
use broker::api::write_txn_markers::{VERSIONS as _, handle as _};
use broker::clients::connections::{Connections as _, close_idle as _};
use broker::clients::listener::listen as _;
use broker::clients::slow_arrivals::{Arrival as _, PATIENCE as _, too_slow as _};
use broker::stats::Stats as _;
use broker::stats::clients::ClientMetrics as _;
use broker::stats::otlp::samples as _;
use broker::transport::{Plain as _, Transport as _};

/// Compiles only while `ShardServices` has exactly its released fields, which a struct literal needs.
#[expect(dead_code, reason = "compiling is the test")]
fn shard_services_has_its_released_fields<E: runtime::Effects>(
    services: &broker::api::services::ShardServices<E>,
) {
    let broker::api::services::ShardServices {
        index: _,
        effects: _,
        identity: _,
        placement: _,
        loggers: _,
        logs: _,
        replicas: _,
        coordinators: _,
        calls: _,
        sessions: _,
        fetch_elements: _,
        fetch_memory: _,
        request_memory: _,
        records: _,
        growth: _,
        metadata_answers: _,
        lines: _,
        producer_ids: _,
        failure_lines: _,
        quota_usage: _,
        stats: _,
        controller: _,
        current: _,
    } = services;
}
