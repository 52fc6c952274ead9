//! SyncGroup: a member gets its assignment, the leader brings everyone's.

use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use net::protocol::ErrorCode;
use net::protocol::sync_group::{SyncGroupRequest, SyncGroupResponse};
use runtime::Effects;

use crate::coordination::groups::{Request, SyncRequest};
use crate::kafka::answer_room::charge_told;
use crate::kafka::request::RequestContext;
use crate::partitions::groups::{ask, code_of};
use crate::shard::services::ShardServices;

/// All stable versions of Kafka 4.4.
pub const VERSIONS: RangeInclusive<i16> = 0..=5;

/// From this version on members say which protocol they joined with (KIP-559).
const VERSION_PROTOCOL: i16 = 5;

/// What a request says, in memory of its own.
pub(crate) fn read(request: &SyncGroupRequest<'_>) -> SyncRequest {
    SyncRequest {
        group_id: request.group_id.to_owned(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_owned(),
        group_instance_id: request.group_instance_id.map(str::to_owned),
        protocol_type: request.protocol_type.map(str::to_owned),
        protocol_name: request.protocol_name.map(str::to_owned),
        assignments: request
            .assignments
            .iter()
            .map(|assigned| (assigned.member_id.to_owned(), Bytes::copy_from_slice(assigned.assignment)))
            .collect(),
    }
}

/// Answer one request.
pub(crate) async fn handle<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    sync: SyncRequest,
) -> SyncGroupResponse {
    let names_protocol = sync.protocol_type.is_some() && sync.protocol_name.is_some();
    if context.api_version >= VERSION_PROTOCOL && !names_protocol {
        let error_code = ErrorCode::InconsistentGroupProtocol.code();
        return SyncGroupResponse { error_code, ..SyncGroupResponse::default() };
    }
    let group_id = sync.group_id.clone();
    let synced = ask(shard, &group_id, Request::Sync(sync)).await.into_sync();
    charge_told(shard, context, synced.assignment.len()).await;
    SyncGroupResponse {
        throttle_time_ms: 0,
        error_code: code_of(synced.error),
        protocol_type: synced.protocol_type,
        protocol_name: synced.protocol_name,
        assignment: synced.assignment,
    }
}
