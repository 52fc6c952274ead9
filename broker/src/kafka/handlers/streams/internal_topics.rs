//! Creates repartition and changelog topics with a CreateTopics request in a member's name, so that its ACLs and quotas apply and
//! the audit log names it.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use net::protocol::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};
use net::protocol::records::streams_group_topology::TopicInfo;
use net::protocol::{ApiKey, ErrorCode, Segment, Writer, decode_response_frame, encode_message};
use runtime::Effects;

use crate::kafka::forwarding::forward;
use crate::kafka::handlers::topics::create_topics;
use crate::kafka::request::RequestContext;
use crate::metadata::decide::PARTITIONS_PER_REQUEST_MAX;
use crate::partitions::groups::call;
use crate::shard::controller_requests::FRAME_SIZE_BYTES;
use crate::shard::services::ShardServices;

const VERSION: i16 = 7;
const TIMEOUT_MS: i32 = 20_000;
const TOPICS_PER_REQUEST_MAX: usize = 100;

/// Create the topics in the background, because a heartbeat must not wait for the controller. The group learns the result.
pub(super) fn start_creation<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    heartbeat: &RequestContext,
    group_id: &str,
    topics: Vec<TopicInfo>,
) {
    let session = Rc::new(heartbeat.session.for_one_request());
    session.login.borrow_mut().principal.clone_from(&heartbeat.session.user());
    let context =
        RequestContext { session, api_key: ApiKey::CreateTopics, api_version: VERSION, ..heartbeat.clone() };
    let (services, group_id) = (Rc::clone(shard), group_id.to_owned());
    shard.effects.spawn(async move {
        let (error, id) = (Box::pin(create(&services, &context, &topics)).await.err(), group_id.clone());
        let reported = call(&services, &group_id, move |groups, token| {
            groups.acknowledge(token);
            groups.streams_topics_created(&id, error);
        });
        let _next_coordinator_retries = reported.await;
    });
}

async fn create<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    topics: &[TopicInfo],
) -> Result<(), String> {
    let largest = topics.iter().map(|it| it.partitions.unsigned_abs() as usize).fold(1, usize::max);
    for topics in topics.chunks((PARTITIONS_PER_REQUEST_MAX / largest).clamp(1, TOPICS_PER_REQUEST_MAX)) {
        let configs: Vec<_> = topics.iter().map(configs).collect();
        let topics: Vec<_> =
            topics.iter().zip(&configs).map(|(topic, configs)| creatable(topic, configs)).collect();
        let request =
            CreateTopicsRequest { topics: topics[..].into(), timeout_ms: TIMEOUT_MS, validate_only: false };
        let response = match forward(shard, context, &encoded(&request)?).await {
            Some(reply) => decoded(&joined(reply.into_parts().0))?,
            None => create_topics::handle(shard, context, request).await,
        };
        first_failure(response).map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn configs(topic: &TopicInfo) -> Vec<CreatableTopicConfig<'_>> {
    topic
        .topic_configs
        .iter()
        .map(|it| CreatableTopicConfig { name: &it.key, value: Some(&it.value) })
        .collect()
}

fn creatable<'a>(topic: &'a TopicInfo, configs: &'a [CreatableTopicConfig<'a>]) -> CreatableTopic<'a> {
    CreatableTopic {
        name: &topic.name,
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs.into(),
        ..Default::default()
    }
}

fn encoded(request: &CreateTopicsRequest<'_>) -> Result<Bytes, String> {
    let mut writer = Writer::new(BytesMut::new(), VERSION, true);
    encode_message(request, VERSION, &mut writer)
        .and_then(|()| writer.finish())
        .map(joined)
        .map_err(|error| error.to_string())
}

fn decoded(frame: &[u8]) -> Result<CreateTopicsResponse, String> {
    let decoded = decode_response_frame(VERSION, frame.get(FRAME_SIZE_BYTES..).unwrap_or_default());
    decoded.map(|(_, response)| response).map_err(|error| error.to_string())
}

fn joined(segments: Vec<Segment>) -> Bytes {
    let parts = segments.into_iter().filter_map(|segment| match segment {
        Segment::Bytes(bytes) => Some(bytes),
        Segment::External { .. } => None,
    });
    parts.flatten().collect()
}

fn first_failure(response: CreateTopicsResponse) -> Option<String> {
    response.topics.into_iter().find_map(|topic| {
        let reason = match ErrorCode::try_from(topic.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => return None,
            ErrorCode::TopicAuthorizationFailed => "the user has no Create ACL for it".to_owned(),
            code => topic.error_message.unwrap_or_else(|| code.name().to_owned()),
        };
        Some(format!("creating {} failed: {reason}", topic.name))
    })
}
