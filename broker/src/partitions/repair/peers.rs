//! The two requests between brokers that a repair needs, from both sides. A broker of 0.2.0 refuses them and keeps the connection.
//!
//! | API key | Request | Response |
//! |---|---|---|
//! | -12, copy | The partition and an offset | A [`Copied`] as a tag and an offset, followed by its batches |
//! | -13, verify | The same | Whether a few megabytes from there on are intact, and where to continue; nothing if that is unknown |

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use model::{NodeId, Offset};
use replication::lane::PartitionKey;
use replication::link::{LeaderReply, LeaderRequest, decode, encode};
use runtime::{Effects, IoClass};
use storage::{Copied, Log, Replicas};

use crate::partitions::brokers::ask_on;
use crate::peers::Traffic;
use crate::peers::api_keys::{COPY_API_KEY, VERIFY_API_KEY};
use crate::shard::services::ShardServices;

/// Bytes that one request verifies.
const VERIFIED_BYTES: u64 = 4 << 20;

const BATCHES: u8 = 0;
const DELETED: u8 = 1;
const LACKING: u8 = 2;
const UNAVAILABLE: u8 = 3;

type Verdict = Option<(bool, Option<Offset>)>;

/// The brokers that have the other replicas of a log, in the order in which they are asked.
pub(in crate::partitions) struct Peers<'a, E: Effects> {
    shard: &'a ShardServices<E>,
    key: PartitionKey,
    nodes: Vec<NodeId>,
    are_swept: bool,
    /// Those that have given no answer.
    pub(super) silent: RefCell<BTreeSet<NodeId>>,
}

impl<'a, E: Effects> Peers<'a, E> {
    pub(in crate::partitions) fn new(
        shard: &'a ShardServices<E>,
        key: PartitionKey,
        mut nodes: Vec<NodeId>,
        are_swept: bool,
    ) -> Self {
        nodes.retain(|node| *node != shard.identity.node_id);
        Self { shard, key, nodes, are_swept, silent: RefCell::default() }
    }
}

impl<E: Effects> Replicas for Peers<'_, E> {
    fn count(&self) -> usize {
        self.nodes.len()
    }

    fn are_swept(&self) -> bool {
        self.are_swept
    }

    async fn copy(&self, replica: usize, from: Offset) -> Copied {
        let node = self.nodes[replica];
        let response = Box::pin(ask(self.shard, node, COPY_API_KEY, (self.key, from))).await;
        match response.ok().and_then(|body| decode::<(u8, Offset)>(body).ok()) {
            Some(((BATCHES, cleaned_to), bytes)) => Copied::Batches { bytes, cleaned_to },
            Some(((DELETED, start), _)) => Copied::Deleted { start },
            Some(((LACKING, _), _)) => Copied::Lacking,
            _ => {
                self.silent.borrow_mut().insert(node);
                Copied::Unavailable
            }
        }
    }
}

/// Why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silence {
    Unreachable,
    /// The broker does not know the request.
    Unsupported,
}

/// Have another broker verify a part of its replica: whether that is intact, and where the next part begins.
pub(super) async fn verify<E: Effects>(
    shard: &ShardServices<E>,
    node: NodeId,
    place: (PartitionKey, Offset),
) -> Result<(bool, Option<Offset>), Silence> {
    let response = Box::pin(ask(shard, node, VERIFY_API_KEY, place)).await?;
    decode::<Verdict>(response).ok().and_then(|(verdict, _)| verdict).ok_or(Silence::Unreachable)
}

async fn ask<E: Effects>(
    shard: &ShardServices<E>,
    node: NodeId,
    api_key: i16,
    place: (PartitionKey, Offset),
) -> Result<Bytes, Silence> {
    let request = LeaderRequest::Client {
        api_key,
        api_version: 0,
        correlation_id: 0,
        client_id: None,
        is_of_broker: true,
    };
    match ask_on(shard, Traffic::Reads, node, request, vec![encode(&place)]).await {
        Some((LeaderReply::Response { .. }, body)) => Ok(body),
        Some(_) => Err(Silence::Unsupported),
        None => Err(Silence::Unreachable),
    }
}

/// Respond to either request of another broker; returns the body of the response.
pub(crate) async fn answer<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    api_key: i16,
    body: Bytes,
) -> Vec<Bytes> {
    let Ok(((key, from), _)) = decode::<(PartitionKey, Offset)>(body) else { return Vec::new() };
    let respond = move |shard: Rc<ShardServices<E>>| async move {
        let log = super::log_of(&shard, key);
        if api_key == VERIFY_API_KEY {
            return vec![encode(&Box::pin(verify_here(log, from)).await)];
        }
        let copied = match log {
            Some(log) => Box::pin(log.copy(from)).await,
            None if shard.replicas.damage_of(key).is_some() => Copied::Lacking,
            None => Copied::Unavailable,
        };
        match copied {
            Copied::Batches { bytes, cleaned_to } => vec![encode(&(BATCHES, cleaned_to)), bytes],
            Copied::Deleted { start } => vec![encode(&(DELETED, start))],
            Copied::Lacking => vec![encode(&(LACKING, from))],
            _ => vec![encode(&(UNAVAILABLE, from))],
        }
    };
    shard.call(super::owner_of(shard, key), respond).await
}

async fn verify_here<E: Effects>(log: Option<Rc<Log<E>>>, from: Offset) -> Verdict {
    let log = log.filter(|log| log.offline().is_none())?;
    let verified = log.verify(from, VERIFIED_BYTES, IoClass::CatchUp).await.ok()?;
    Some((verified.damaged == 0, verified.next))
}
