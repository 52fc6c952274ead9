//! Requests that only the active controller can answer: a broker that is not hands them on, and its client notices nothing
//! (KIP-590). The client is answered when this broker knows of the change, so it finds here what it has just made.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::protocol::alter_configs::AlterConfigsRequest;
use net::protocol::incremental_alter_configs::IncrementalAlterConfigsRequest;
use net::protocol::{ApiKey, ErrorCode, RequestHeader, Segment, decode_message};
use replication::link::{LeaderReply, LeaderRequest, RECORDS_API_VERSION, decode, encode};
use runtime::{Clock, Effects};
use security::Principal;

use super::dispatch::{Handled, dispatch_here};
use crate::kafka::handlers::configs::config_resources::TYPE_BROKER_LOGGER;
use crate::kafka::handlers::configs::connections::TYPE_CONNECTIONS;
use crate::kafka::handlers::configs::scheduled::TYPE_SCHEDULED;
use crate::kafka::handlers::configs::scrub::TYPE_SCRUB;
use crate::kafka::handlers::configs::store_trial;
use crate::kafka::reply::{ExternalPart, Reply};
use crate::kafka::request::RequestContext;
use crate::listeners::session::Session;
use crate::partitions::leader_calls::answer_broker;
use crate::partitions::repair::peers;
use crate::peers::api_keys::{
    ACCESS_API_KEY, BACKUP_API_KEY, BALANCER_API_KEY, COPY_API_KEY, GENERATIONS_API_KEY, HEALTH_API_KEY,
    LINKS_API_KEY, RECORDS_API_KEY, SNAPSHOT_API_KEY, TIERS_API_KEY, TLS_STORES_API_KEY, VERIFY_API_KEY,
};
use crate::shard::access_changes;
use crate::shard::controller_requests::{FRAME_SIZE_BYTES, response_to};
use crate::shard::services::ShardServices;

/// Stands in place of the API key if the body begins with an [`Envelope`]. Kafka's request for the same purpose has this number.
const ENVELOPE_API_KEY: i16 = 58;

/// The API key of a forwarded request, the user name and address of its client, and whether the client's broker enforces ACLs.
type Envelope = (i16, String, String, bool);

/// Have the active controller answer a request if that is another broker. `None` if it is to be answered here, with a refusal where
/// nobody could be asked.
pub(super) async fn forward<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    context: &RequestContext,
    body: &Bytes,
) -> Option<Reply<E>> {
    let (session, security) = (&context.session, &shard.current.guard.security);
    let (mut api_key, mut body) = (context.api_key.code(), body.clone());
    // Without security the request stays in the form that earlier releases understand.
    if *session.user() != Principal::ANONYMOUS || security.authorizer.is_some() || security.audit.is_some() {
        let envelope: Envelope = (
            api_key,
            session.user().name().to_owned(),
            session.peer_addr.to_string(),
            security.authorizer.is_some(),
        );
        (api_key, body) = (ENVELOPE_API_KEY, [encode(&envelope), body].concat().into());
    }
    let request = LeaderRequest::Client {
        api_key,
        api_version: context.api_version,
        correlation_id: context.correlation_id,
        client_id: context.client_id.as_deref().map(str::to_owned),
        is_of_broker: false,
    };
    let response = response_to(shard, request, body).await?;
    if let Some(time) = throttle_time(context, &response) {
        context.session.mute_until(shard.effects.clock().now() + time);
    }
    Some(Reply::forwarded(response))
}

/// For how long the controller throttles a client. In the responses to changes of topics that stands first, behind the header.
fn throttle_time(context: &RequestContext, frame: &[u8]) -> Option<Duration> {
    let RequestContext { api_key, api_version, .. } = *context;
    if !matches!(api_key, ApiKey::CreatePartitions | ApiKey::CreateTopics | ApiKey::DeleteTopics) {
        return None;
    }
    // A correlation id, and no tagged fields.
    let header_bytes = size_of::<i32>() + usize::from(api_key.is_flexible(api_version));
    let milliseconds = u32::from_be_bytes(*frame.get(FRAME_SIZE_BYTES + header_bytes..)?.first_chunk()?);
    (milliseconds > 0).then(|| Duration::from_millis(milliseconds.into()))
}

/// Whether only the active controller can answer a request.
#[inline]
pub(super) fn is_for_controller(context: &RequestContext, body: &Bytes) -> bool {
    let version = context.api_version;
    // The levels of its log each broker changes itself. Scheduled records, scrubs and connections are not metadata either.
    let is_shared =
        |kind: i8| ![TYPE_BROKER_LOGGER, TYPE_SCHEDULED, TYPE_SCRUB, TYPE_CONNECTIONS].contains(&kind);
    match context.api_key {
        ApiKey::AddRaftVoter
        | ApiKey::AlterClientQuotas
        | ApiKey::AlterPartitionReassignments
        | ApiKey::AlterUserScramCredentials
        | ApiKey::CreateAcls
        | ApiKey::CreatePartitions
        | ApiKey::CreateTopics
        | ApiKey::DeleteAcls
        | ApiKey::DeleteTopics
        | ApiKey::DescribeQuorum
        | ApiKey::ElectLeaders
        | ApiKey::ListPartitionReassignments
        | ApiKey::RemoveRaftVoter
        | ApiKey::UnregisterBroker
        | ApiKey::UpdateFeatures => true,
        // Only this broker knows how the client has logged in, so it refuses the others itself.
        ApiKey::CreateDelegationToken | ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken => {
            context.session.may_manage_tokens()
        }
        ApiKey::AlterConfigs => decode_message::<AlterConfigsRequest<'_>>(version, body)
            .is_ok_and(|request| request.resources.iter().all(|it| is_shared(it.resource_type))),
        ApiKey::IncrementalAlterConfigs => {
            decode_message::<IncrementalAlterConfigsRequest<'_>>(version, body)
                .is_ok_and(|request| request.resources.iter().all(|it| is_shared(it.resource_type)))
        }
        _ => false,
    }
}

/// Answer what another broker has asked the active controller; yield the frame, and what has to be kept until it is sent.
pub(crate) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: &Session,
    (id, request): (u64, LeaderRequest),
    body: Bytes,
) -> (Vec<Bytes>, Vec<ExternalPart<E>>) {
    let framed =
        |reply, parts: Vec<Bytes>| (std::iter::once(encode(&(id, reply))).chain(parts).collect(), Vec::new());
    if let LeaderRequest::Client { api_key: api_key @ ..0, api_version, .. } = request {
        let (reply, response) = answer_own_api(shard, (api_key, api_version), body).await;
        return framed(reply, response);
    }
    let (reply, response) = match request {
        LeaderRequest::Client { api_key, api_version, correlation_id, client_id, is_of_broker } => {
            let client_id = client_id.map(Into::into);
            match open_envelope(shard, session, api_key, body) {
                Some((session, api_key, body)) => {
                    let header = RequestHeader { api_key, api_version, correlation_id, client_id };
                    answer_client(shard, session, (&header, is_of_broker), body).await
                }
                None => (malformed(), None),
            }
        }
        LeaderRequest::Verify { .. }
        | LeaderRequest::Mark { .. }
        | LeaderRequest::Share { .. }
        | LeaderRequest::Backlogs { .. } => (
            crate::partitions::brokers::serve(shard, request).await.unwrap_or(LeaderReply::NotController),
            None,
        ),
        LeaderRequest::Observe { directory, index } => {
            let relayed = shard
                .call_controller(move |_, controller| async move { controller.relay(directory, index).await })
                .await;
            let reply = if relayed.is_some() { LeaderReply::Relayed } else { LeaderReply::NotController };
            return framed(reply, relayed.into_iter().flatten().collect());
        }
        request => {
            let answered = shard
                .call_controller(|shard, controller| async move { controller.serve(&shard, request).await });
            (answered.await, None)
        }
    };
    frame_with((id, reply), response)
}

/// The frame of a reply that may have a client's response, and what has to be kept until it is sent.
fn frame_with<E: Effects>(
    (id, reply): (u64, LeaderReply),
    response: Option<Reply<E>>,
) -> (Vec<Bytes>, Vec<ExternalPart<E>>) {
    let (segments, kept) = response.map_or_else(Default::default, Reply::into_parts);
    let response = segments.into_iter().filter_map(|segment| match segment {
        Segment::Bytes(bytes) => Some(bytes),
        // Memory; no such answer has records.
        Segment::External { .. } => None,
    });
    (std::iter::once(encode(&(id, reply))).chain(response).collect(), kept)
}

/// Answer a request with one of the negative API keys, which only Millrace's nodes use.
async fn answer_own_api<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    api: (i16, i16),
    body: Bytes,
) -> (LeaderReply, Vec<Bytes>) {
    let responds = LeaderReply::Response { metadata_end: model::Offset::ZERO };
    let whole = |(reply, response)| (reply, vec![response]);
    match api {
        (RECORDS_API_KEY, RECORDS_API_VERSION) => (responds, Box::pin(answer_broker(shard, body)).await),
        (key @ (GENERATIONS_API_KEY | SNAPSHOT_API_KEY), 0) => {
            shard
                .call_controller(move |shard, controller| async move {
                    controller.serve_generations(&shard, key, body).await
                })
                .await
        }
        (key @ (COPY_API_KEY | VERIFY_API_KEY), 0) => {
            (responds, Box::pin(peers::answer(shard, key, body)).await)
        }
        (HEALTH_API_KEY, 0) => whole(Box::pin(crate::diagnosis::answer_node(shard, body)).await),
        (LINKS_API_KEY, 0) => whole(Box::pin(crate::mirrors::answer_node(shard, &body)).await),
        (TLS_STORES_API_KEY, 0) => (responds, vec![Box::pin(store_trial::answer(shard, body)).await]),
        (ACCESS_API_KEY, 0) => whole(Box::pin(access_changes::answer(shard, body)).await),
        (TIERS_API_KEY, 0) => whole(Box::pin(crate::tiers::answer_node(shard, body)).await),
        (BACKUP_API_KEY, 0) => (responds, vec![Box::pin(crate::backup::answer_node(shard, body)).await]),
        (BALANCER_API_KEY, 0) => whole(
            shard
                .call_controller(|shard, controller| async move { controller.serve_balancer(&shard, body) })
                .await,
        ),
        _ => (malformed(), Vec::new()),
    }
}

/// The client, API and body of a request that has come over the session of another `broker`. Without an envelope the client is anonymous.
/// `None` if it is malformed, or if it must be authorized and this node has no authorizer yet.
fn open_envelope<E: Effects>(
    shard: &ShardServices<E>,
    broker: &Session,
    api_key: i16,
    body: Bytes,
) -> Option<(Session, ApiKey, Bytes)> {
    if api_key != ENVELOPE_API_KEY {
        return Some((broker.for_one_request(), api_key.try_into().ok()?, body));
    }
    let ((api_key, user, address, needs_authorizer), body) = decode::<Envelope>(body).ok()?;
    if needs_authorizer && shard.current.guard.security.authorizer.is_none() {
        if let Some(left_out) = shard.failure_lines.next(shard.effects.clock().now()) {
            tracing::warn!(
                left_out,
                "refused a request that a broker with ACLs has forwarded: set authorizer.class.name on this node too"
            );
        }
        return None;
    }
    let address: SocketAddr = address.parse().ok()?;
    let session =
        Session::new(broker.connection_id, Arc::clone(&broker.listener), broker.local_addr, address);
    session.login.borrow_mut().principal = Principal::user(&user);
    Some((session, api_key.try_into().ok()?, body))
}

async fn answer_client<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    session: Session,
    (header, is_of_broker): (&RequestHeader<'_>, bool),
    body: Bytes,
) -> (LeaderReply, Option<Reply<E>>) {
    if !shard.call_controller(|_, controller| async move { controller.leads_with_quorum().await }).await {
        return (LeaderReply::NotController, None);
    }
    let context = RequestContext::new(&Rc::new(session), header);
    let context = RequestContext { is_of_broker, ..context };
    match dispatch_here(shard, &context, body).await {
        Ok(Handled::Replied(reply)) => {
            let end = shard.call_controller(|_, controller| async move { controller.committed_offset() });
            (LeaderReply::Response { metadata_end: end.await }, Some(reply))
        }
        Ok(Handled::Started(_)) | Err(_) => (malformed(), None),
    }
}

/// What the broker finds out itself then, and tells its client.
fn malformed() -> LeaderReply {
    let (code, reason) = (ErrorCode::InvalidRequest.code(), "the request cannot be read".to_owned());
    LeaderReply::Refused { code, reason }
}
