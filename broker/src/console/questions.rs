//! Questions from a console to any broker, over the authenticated connections between brokers.
//!
//! A request is a [`Header`] and then the question. A response is the answer or an error's text, and then a 16-bit HTTP
//! status. A subject whose format changes incompatibly needs a new name.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ::console::statistics::QUEUE_HISTORY_SUBJECT;
use ::console::{Error, KAFKA_SUBJECT, LOGIN_SUBJECT, MIRRORS_SUBJECT, Result, Rules, User};
use ::security::Principal;
use ::security::acl::{Action, Operation};
use admin::http::StatusCode;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use model::NodeId;
use runtime::Effects;
use serde::{Deserialize, Serialize};

use super::Shard;
use crate::access::{Client, Decisions, Resource};
use crate::metadata::MIXED_GROUPS_LEVEL;
use crate::queues::pipes::{self, CallError, Place, Service};

/// The name of the request in the audit log.
pub(super) const REQUEST: &str = "console";
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;
pub(super) const STATUS_BYTES: usize = size_of::<u16>();
const QUESTION_BYTES_MAX: usize = 16 << 20;
/// Questions that a broker works on at once, including those that their consoles have given up on.
const RUNNING_MAX: usize = 256;

/// The variant is the version.
#[derive(Serialize, Deserialize)]
enum Header<'a> {
    V0 {
        subject: &'a str,
        /// `None` if the broker itself asks.
        user: Option<(&'a str, SocketAddr)>,
        /// The asking broker enforces ACLs.
        has_authorizer: bool,
    },
}

/// Each running question holds a reference, which counts them.
struct Running;

/// The user of a console with its address, or else a broker.
#[derive(Clone)]
pub(super) struct Asker(Option<(Principal, SocketAddr)>);

impl Asker {
    pub(super) fn client(&self) -> Option<Client<'_>> {
        self.0.as_ref().map(|(principal, address)| Client { principal, address: *address })
    }

    /// Whether it has a permission. A denial is not audited.
    pub(super) fn may<E: Effects>(
        &self,
        shard: &Shard<E>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        self.client().is_none_or(|client| {
            shard.current.guard.allows(client, &mut Decisions::default(), operation, resource)
        })
    }

    /// Fail, and audit the denial, unless it has a permission.
    pub(super) fn require<E: Effects>(
        &self,
        shard: &Shard<E>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<()> {
        let Some(client) = self.client().filter(|_| !self.may(shard, operation, resource)) else {
            return Ok(());
        };
        shard.current.guard.note_denial(shard.effects.clock(), client, REQUEST, operation, resource);
        let (Client { principal, address }, (resource_type, name)) = (client, resource);
        Err(Error::denied(Action { principal, address: address.ip(), operation, resource_type, name }))
    }
}

pub(super) fn rules<E: Effects>(shard: &Shard<E>) -> Rules {
    let image = shard.image();
    Rules {
        authorizer: shard.current.guard.security.authorizer.clone(),
        acls: Arc::clone(&image.access().acls),
        users: Arc::clone(&image.access().users),
    }
}

pub(super) fn request(
    user: Option<&User>,
    has_authorizer: bool,
    subject: &str,
    question: &[u8],
) -> Result<Bytes> {
    if question.len() > QUESTION_BYTES_MAX {
        return Err(Error::bad_request("the request is larger than 16 MiB"));
    }
    let header =
        Header::V0 { subject, user: user.map(|it| (it.principal.name(), it.address)), has_authorizer };
    Ok([&postcard::to_vec(&header).map_err(Error::internal)?, question].concat().into())
}

fn unavailable(node: NodeId, problem: &str) -> Error {
    Error::unavailable(format!("broker {node} {problem}"))
}

pub(super) async fn ask<E: Effects>(
    shard: &Shard<E>,
    node: NodeId,
    request: Bytes,
    timeout: Duration,
) -> Result<Bytes> {
    if node != shard.identity.node_id {
        let image = shard.image();
        if image
            .broker(node)
            .ok_or_else(|| Error::not_found(format!("broker {node} is not registered")))?
            .is_fenced
        {
            return Err(unavailable(node, "is down"));
        }
        if !image.broker_supports_level(node, MIXED_GROUPS_LEVEL) {
            return Err(unavailable(
                node,
                "runs an older version, which the console cannot query; upgrade it",
            ));
        }
    }
    let response = pipes::call(shard, Place::Broker(node), Service::Console, request, timeout).await;
    let response = response.map_err(|error| match error {
        CallError::Unreachable => unavailable(node, "is unreachable"),
        CallError::TimedOut => Error::new(
            StatusCode::GATEWAY_TIMEOUT,
            format!("broker {node} did not respond within {timeout:?}"),
        ),
    })?;
    match response
        .split_last_chunk()
        .map(|(body, status)| (body, StatusCode::from_u16(u16::from_be_bytes(*status))))
    {
        Some((answer, Ok(StatusCode::OK))) => Ok(response.slice_ref(answer)),
        Some((reason, Ok(status))) => Err(Error::new(status, String::from_utf8_lossy(reason))),
        _ => Err(unavailable(node, "sent a malformed answer")),
    }
}

pub(crate) fn answer_peer<E: Effects>(
    shard: Shard<E>,
    _: NodeId,
    request: Bytes,
) -> LocalBoxFuture<'static, Bytes> {
    Box::pin(async move {
        let (mut response, status) = match answer(&shard, request).await {
            Ok(answer) => (answer, StatusCode::OK),
            Err(error) => (error.reason.into_bytes(), error.status),
        };
        response.reserve_exact(STATUS_BYTES);
        response.extend(status.as_u16().to_be_bytes());
        response.into()
    })
}

async fn answer<E: Effects>(shard: &Shard<E>, request: Bytes) -> Result<Vec<u8>> {
    let refuse = |problem| unavailable(shard.identity.node_id, problem);
    let unknown = || refuse("does not understand the request; upgrade it");
    let running = shard.extension(|| Running);
    if Rc::strong_count(&running) > RUNNING_MAX {
        return Err(refuse("has too many console requests in progress"));
    }
    let (Header::V0 { subject, user, has_authorizer }, question) =
        postcard::take_from_bytes(&request).map_err(|_| unknown())?;
    let (asker, question) =
        (Asker(user.map(|(name, address)| (Principal::user(name), address))), request.slice_ref(question));
    if let Some(client) = asker.client() {
        let guard = &shard.current.guard;
        if has_authorizer && guard.security.authorizer.is_none() {
            return Err(refuse("does not enforce ACLs; set authorizer.class.name on it"));
        }
        if shard.replicas.may_lag() && guard.restriction(client.principal).is_some() {
            return Err(refuse("does not have the current ACLs yet"));
        }
    }
    let answer = match subject {
        KAFKA_SUBJECT => Box::pin(super::kafka::answer(shard, &asker, question)).await,
        LOGIN_SUBJECT => Box::pin(super::logins::answer(shard, &asker, question)).await,
        MIRRORS_SUBJECT => Box::pin(super::mirrors::answer(shard)).await,
        QUEUE_HISTORY_SUBJECT => Box::pin(super::queue_history::answer(shard, &question)).await,
        "security" => Box::pin(super::security::answer(shard, &asker, question)).await,
        "statistics" => Box::pin(super::statistics::answer(shard, &asker, question)).await,
        _ => Err(unknown()),
    }?;
    if answer.len() > ANSWER_BYTES_MAX { Err(too_large()) } else { Ok(answer) }
}

pub(super) fn too_large() -> Error {
    Error::bad_request("the response is larger than 64 MiB")
}
