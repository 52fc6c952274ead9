//! Asks the other nodes, including dedicated controllers, for their problems and their support data, and to scrub.
//!
//! A request is a [`LeaderRequest::Client`] with [`HEALTH_API_KEY`], which 0.2.0 refuses. Its body is the name of a [`Question`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use client::cluster::{Diagnosis, Health, Scope};
use futures_util::future::{LocalBoxFuture, join_all};
use model::{NodeId, Offset};
use replication::link::{LeaderReply, LeaderRequest};
use runtime::{Clock, Effects};

use super::{Census, assess, support};
use crate::partitions::scrub;
use crate::peers::api_keys::HEALTH_API_KEY;
use crate::peers::{Dialer, RequestLine};
use crate::shard::services::ShardServices;

const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(2);
const SUPPORT_TIMEOUT: Duration = Duration::from_secs(8);

/// What a node can be asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Question {
    /// A JSON array.
    Problems,
    Settings,
    Metrics,
    Log,
    /// The progress of its scrubber, as a JSON array of names and values.
    ScrubStatus,
    /// Starts a pass of its scrubber.
    StartScrub,
}

impl Question {
    /// Only those that a client may name in the health resource.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        [Self::Problems, Self::Settings, Self::Metrics, Self::Log]
            .into_iter()
            .find(|it| it.name().as_bytes() == name)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Problems => "problems",
            Self::Settings => "settings",
            Self::Metrics => "metrics",
            Self::Log => "log",
            Self::ScrubStatus => "scrub-status",
            Self::StartScrub => "start-scrub",
        }
    }
}

/// Why a node has given no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoAnswer {
    #[error("is not a member of the cluster")]
    Unknown,
    #[error("does not respond")]
    Unreachable,
    #[error("runs an older release, which has no support data")]
    OlderRelease,
}

/// Connections of their own, so that a timeout or a large answer does not disturb other requests.
struct Lines<E: Effects>(RefCell<BTreeMap<NodeId, Rc<RequestLine<E>>>>);

/// The problems of the cluster and of all its running nodes, except those that are `skipped`.
pub(crate) async fn of_cluster<E: Effects>(shard: &Rc<ShardServices<E>>, skipped: &[i32]) -> Health {
    let (image, here) = (shard.image(), shard.identity.node_id);
    let members = shard
        .controller
        .iter()
        .map(|it| it.log_progress())
        .flat_map(|it| it.voters.into_iter().chain(it.learners));
    let controllers = members.map(|(member, _)| member.node_id).filter(|node| image.broker(*node).is_none());
    // A fenced broker that still runs knows best why it is fenced.
    let mut nodes = Vec::from_iter(image.brokers().map(|it| it.id).chain(controllers).chain([here]));
    nodes.retain(|node| *node == here || !skipped.contains(&node.0));
    nodes.sort_unstable();
    nodes.dedup();
    let answers = join_all(nodes.iter().map(|node| ask(shard, *node, Question::Problems))).await;
    let (mut health, mut silent) = (Health::default(), Vec::new());
    for (node, answer) in nodes.into_iter().zip(answers) {
        match answer.map(|json| serde_json::from_slice::<Vec<Diagnosis>>(&json)) {
            Ok(Ok(mut problems)) => {
                problems.retain(|it| {
                    it.scope() != Scope::Part && (it.scope() != Scope::Metadata || node == here)
                });
                health.problems = Diagnosis::merged(health.problems.into_iter().chain(problems));
                health.nodes.push(node.0);
            }
            Err(NoAnswer::Unreachable) if image.broker(node).is_some_and(|it| !it.is_fenced) => {
                silent.push(node.0)
            }
            _ => {}
        }
    }
    health.problems = Diagnosis::merged(health.problems.into_iter().chain(Diagnosis::unresponsive(silent)));
    health
}

/// Ask one node, which may be this one.
pub(crate) async fn ask<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    node: NodeId,
    question: Question,
) -> Result<Bytes, NoAnswer> {
    if node == shard.identity.node_id {
        return Ok(answer(shard, question).await);
    }
    let (line, endpoint) = line_to(shard, node).ok_or(NoAnswer::Unknown)?;
    let request = LeaderRequest::Client {
        api_key: HEALTH_API_KEY,
        api_version: 0,
        correlation_id: 0,
        client_id: None,
        is_of_broker: true,
    };
    let timeout = match question {
        // It is usually down, and the command line should not wait for it.
        Question::Problems if shard.image().broker(node).is_some_and(|it| it.is_fenced) => {
            PROBLEMS_TIMEOUT / 4
        }
        Question::Problems | Question::ScrubStatus | Question::StartScrub => PROBLEMS_TIMEOUT,
        _ => SUPPORT_TIMEOUT,
    };
    let (clock, body) = (shard.effects.clock(), Bytes::from_static(question.name().as_bytes()));
    let asking = pin!(line.ask((node, endpoint), request, body));
    match clock.finish_by(clock.now() + timeout, asking).await {
        Some(Ok((LeaderReply::Response { .. }, answer))) => Ok(answer),
        Some(Ok(_)) => Err(NoAnswer::OlderRelease),
        _ => {
            line.end();
            Err(NoAnswer::Unreachable)
        }
    }
}

type Endpoint = Option<(String, u16)>;

fn line_to<E: Effects>(shard: &ShardServices<E>, node: NodeId) -> Option<(Rc<RequestLine<E>>, Endpoint)> {
    let (controller, image) = (shard.controller.as_ref()?, shard.image());
    let progress = controller.log_progress();
    let member = progress.voters.iter().chain(&progress.learners).find(|(it, _)| it.node_id == node);
    let registered = image.broker(node).and_then(|broker| broker.endpoints.first());
    let (dialer, endpoint) = match registered {
        Some(it) => (None, Some((it.host.clone(), it.port))),
        None => (Some(Rc::clone(&controller.dialer)), member?.0.endpoint.clone()),
    };
    let new = || {
        let dialer = dialer.unwrap_or_else(|| Rc::new(Dialer::new(&shard.config())));
        Rc::new(RequestLine::with_dialer(shard.effects.clone(), shard.identity.clone(), dialer))
    };
    let lines = shard.extension(|| Lines::<E>(RefCell::default()));
    let line = Rc::clone(lines.0.borrow_mut().entry(node).or_insert_with(new));
    registered.inspect(|it| line.dialer.learn(&it.listener, &it.host, it.port));
    Some((line, endpoint))
}

/// Respond to another node. Call it on any shard.
pub(crate) async fn answer_node<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    body: Bytes,
) -> (LeaderReply, Bytes) {
    let of_scrubber = [Question::ScrubStatus, Question::StartScrub]
        .into_iter()
        .find(|it| it.name().as_bytes() == &body[..]);
    let Some(question) = of_scrubber.or_else(|| Question::named(&body)) else {
        return (LeaderReply::NotController, Bytes::new());
    };
    let answer = shard.call(0, move |shard| async move { answer(&shard, question).await }).await;
    (LeaderReply::Response { metadata_end: Offset::ZERO }, answer)
}

fn answer<E: Effects>(shard: &Rc<ShardServices<E>>, question: Question) -> LocalBoxFuture<'_, Bytes> {
    Box::pin(async move {
        match question {
            Question::Problems => {
                let problems = assess(shard, Census::Fresh).await.problems;
                serde_json::to_vec(&problems).expect("problems are plain data").into()
            }
            Question::Settings => support::settings(shard).await,
            Question::Metrics => support::metrics(shard).await,
            Question::Log => support::log(shard).await,
            Question::ScrubStatus => {
                serde_json::to_vec(&scrub::status(shard).await.values()).expect("it is plain data").into()
            }
            Question::StartScrub => {
                scrub::request(shard).await;
                Bytes::new()
            }
        }
    })
}
