//! How a broker without any metadata comes into a cluster: it asks the brokers that it is told of, until one lets it in. If all of them
//! are new, `founding` says who begins one.
//!
//! | step | a start that was cut off before it |
//! |---|---|
//! | the id of the new directory is in `joining` | draws another one |
//! | a member of the cluster has taken the directory into the quorum, and sent a snapshot | asks again |
//! | the directory says whose it is | asks again, and is known by the directory: it keeps its id |
//! | the snapshot is beside the metadata log | the same |

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use model::{NodeId, Uuid};
use replication::link::{Identity, JoinReply, JoinRequest, LinkError, Purpose, decode, encode};
use runtime::{Clock, Disk, Effects};
use storage::DirIdentity;

use crate::config::Listener;
use crate::controller::Admitted;
use crate::metadata::CLUSTER_METADATA;
use crate::node::founding::{Address, Next, Seen, decide};
use crate::node::newcomer::say_new;
use crate::node::start::StartOptions;
use crate::peers::{PeerError, dial};

/// The pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);

/// Has the id of a directory that is nobody's yet, as long as this broker asks to be let in with it.
const JOINING_FILE: &str = "joining";
const JOINING_BYTES_MAX: u64 = 100;

/// Follow so many hints in one round.
const HINTS_MAX: usize = 3;
/// How long a broker that is in a cluster waits to hear whether `--join` names another.
const CHECK_PATIENCE: Duration = Duration::from_millis(500);
/// How long one that is not waits for an answer, with its snapshot.
const ANSWER_PATIENCE: Duration = Duration::from_secs(10);

/// What this node is, as far as is known before its directories are opened.
pub(super) struct Origin {
    pub(super) node_id: NodeId,
    /// What it was told when it was let in just now.
    pub(super) admitted: Option<Admitted>,
}

/// Find out who this node is; if it is to join a cluster and has not done so, do that.
///
/// # Errors
/// It is refused, or a directory cannot be written.
pub(super) async fn find_origin<E: Effects>(effects: &E, options: &StartOptions) -> anyhow::Result<Origin> {
    let config = &options.config;
    let dir = config.metadata_log_dir();
    let known = DirIdentity::read(effects, dir).await;
    let fixed = config.is_set("node.id").then_some(NodeId(config.node_id()));
    if let Some(known) = &known {
        check_cluster(effects, options, known).await?;
    }
    if options.join.is_empty() || has_metadata(effects, dir).await {
        let node_id = fixed.or(known.map(|known| known.node_id)).unwrap_or(NodeId(config.node_id()));
        return Ok(Origin { node_id, admitted: None });
    }
    let directory = match &known {
        Some(known) => known.directory,
        None => joining_directory(effects, dir).await?,
    };
    let Some((cluster_id, admitted)) = ask_until_admitted(effects, options, directory, fixed).await? else {
        tracing::info!("there is no cluster yet: this broker begins one, and lets others in");
        forget_joining(effects, dir).await;
        return Ok(Origin { node_id: fixed.unwrap_or(NodeId(config.node_id())), admitted: None });
    };
    let node_id = admitted.node_id;
    tracing::info!(node = %node_id, cluster = cluster_id, "this broker has joined a cluster");
    if let Some(known) = known {
        ensure!(
            known.cluster_id == cluster_id,
            "{} is of cluster {}, and --join names cluster {cluster_id}: join that one with an empty directory",
            dir.display(),
            known.cluster_id
        );
    } else {
        DirIdentity { cluster_id, node_id, directory }.write(effects, dir).await?;
        forget_joining(effects, dir).await;
    }
    Ok(Origin { node_id, admitted: Some(admitted) })
}

/// Check that `--join` names the cluster that the directories are of, as far as anybody answers at once.
async fn check_cluster<E: Effects>(
    effects: &E,
    options: &StartOptions,
    known: &DirIdentity,
) -> anyhow::Result<()> {
    let (clock, me) = (effects.clock(), &Identity::new_in(known.directory));
    let others = options.join.iter().filter(|address| !is_here(options, address));
    let mut answers: FuturesUnordered<_> = others
        .map(|(host, port)| async move {
            let connection = dial(effects, me, Purpose::Join, (host, *port), None).await.ok()?;
            connection.end();
            Some((connection.peer().cluster_id.clone(), host, port))
        })
        .collect();
    let (deadline, mut other) = (clock.now() + CHECK_PATIENCE, None);
    while let Some(Some(answer)) = clock.finish_by(deadline, answers.next()).await {
        match answer {
            Some((cluster, ..)) if cluster == known.cluster_id => return Ok(()),
            answer => other = other.or(answer.filter(|(cluster, ..)| !cluster.is_empty())),
        }
    }
    let Some((cluster, host, port)) = other else { return Ok(()) };
    bail!(
        "{} is of cluster {}, and {host}:{port} of cluster {cluster}: name brokers of its own cluster in --join, or join that one with an empty directory",
        options.config.metadata_log_dir().display(),
        known.cluster_id
    )
}

/// Whether there is a metadata log with a snapshot: then this node is in a cluster.
async fn has_metadata<E: Effects>(effects: &E, dir: &Path) -> bool {
    let log = dir.join(format!("{CLUSTER_METADATA}-0"));
    let entries = effects.disk().list_dir(&log).await.unwrap_or_default();
    entries.iter().any(|entry| entry.name.ends_with(".checkpoint"))
}

/// The directory to ask with, the same at each start until this broker is let in: it may be in the quorum already, with its node id.
async fn joining_directory<E: Effects>(effects: &E, dir: &Path) -> anyhow::Result<Uuid> {
    let (disk, file) = (effects.disk(), dir.join(JOINING_FILE));
    let known = disk.read_file(&file, JOINING_BYTES_MAX).await.ok();
    let known = known.and_then(|content| str::from_utf8(&content).ok()?.trim_end().parse().ok());
    if let Some(known) = known {
        return Ok(known);
    }
    let directory = Uuid::random(|| effects.random());
    disk.create_dir_all(dir).await.with_context(|| format!("{} cannot be created", dir.display()))?;
    let written = disk.write_file(&file, format!("{directory}\n").into_bytes()).await;
    written.with_context(|| format!("{} cannot be written", file.display()))?;
    Ok(directory)
}

/// Remove what only a broker needs that asks. If it stays, nobody reads it any more.
async fn forget_joining<E: Effects>(effects: &E, dir: &Path) {
    let _gone = effects.disk().remove_file(&dir.join(JOINING_FILE)).await;
}

/// What clients of the first listener are told, if the settings say so.
fn told_to_clients(options: &StartOptions) -> Option<&Listener> {
    options.config.advertised_for(&options.config.listeners().first()?.name)
}

/// Whether this broker is the one at an address, as far as the settings say.
fn is_here(options: &StartOptions, (host, port): &Address) -> bool {
    let Some(told) = told_to_clients(options).or(options.config.listeners().first()) else { return false };
    let is_same = |own: &str| own.eq_ignore_ascii_case(host);
    *port == told.port && (is_same(&told.host) || is_same(&options.listen[0].ip().to_string()))
}

/// What came of a question.
enum Answer {
    /// This broker is in the cluster with this id.
    Admitted(String, Admitted),
    /// It is not let in.
    Other(Seen),
}

/// Ask until somebody lets this broker in, and tell others meanwhile that it is new. `None` if it is to begin a cluster.
async fn ask_until_admitted<E: Effects>(
    effects: &E,
    options: &StartOptions,
    directory: Uuid,
    node_id: Option<NodeId>,
) -> anyhow::Result<Option<(String, Admitted)>> {
    if options.listen[0].port() == 0 && told_to_clients(options).is_none() {
        bail!("a broker that joins others needs a port that they can know: give the first listener one");
    }
    let me = Identity::new_in(directory);
    let saying = pin!(say_new(effects, options.listen[0], me.clone(), &options.join[0]));
    let asking = pin!(ask_all(effects, options, &me, node_id));
    match select(saying, asking).await {
        Either::Left((Err(error), _)) => Err(error),
        Either::Right((asked, _)) => asked,
    }
}

async fn ask_all<E: Effects>(
    effects: &E,
    options: &StartOptions,
    me: &Identity,
    node_id: Option<NodeId>,
) -> anyhow::Result<Option<(String, Admitted)>> {
    let mut told = None;
    let deadline = effects.clock().now() + options.config.join_patience();
    loop {
        let mut seen = Vec::with_capacity(options.join.len());
        for member in &options.join {
            if is_here(options, member) {
                seen.push(Seen::Here);
                continue;
            }
            match ask_at(effects, options, me, node_id, member).await? {
                Answer::Admitted(cluster_id, admitted) => return Ok(Some((cluster_id, admitted))),
                Answer::Other(other) => seen.push(other),
            }
        }
        let next = decide(&options.join, &seen);
        match &next {
            Next::Begin => return Ok(None),
            Next::Wait { reason, brokers } if effects.clock().now() >= deadline => bail!(
                "nobody has let this broker join within initial.broker.registration.timeout.ms: {reason} ({brokers}). See that the brokers of --join run and can be reached from here, and start it again"
            ),
            Next::Wait { reason, brokers } if told.as_ref() != Some(&next) => {
                tracing::info!(brokers, "this broker is in no cluster yet, and asks on: {reason}");
            }
            Next::Wait { .. } => {}
        }
        told = Some(next);
        effects.clock().sleep(PAUSE).await;
    }
}

/// Ask the broker at an address, and whom it names instead.
///
/// # Errors
/// This one is refused.
async fn ask_at<E: Effects>(
    effects: &E,
    options: &StartOptions,
    me: &Identity,
    node_id: Option<NodeId>,
    first: &Address,
) -> anyhow::Result<Answer> {
    let mut at = first.clone();
    for hint in 0..HINTS_MAX {
        match ask(effects, options, me, node_id, &at).await {
            Ok((JoinReply::Admitted { node_id, end, epoch }, cluster_id, snapshot)) => {
                let admitted = Admitted { node_id, end: (end, epoch), snapshot: snapshot.into() };
                return Ok(Answer::Admitted(cluster_id, admitted));
            }
            Ok((JoinReply::Refused { reason }, ..)) => {
                bail!("{}:{} does not let this broker join: {reason}", at.0, at.1)
            }
            Ok((JoinReply::Elsewhere { host, port }, ..)) => at = (host, port),
            Ok((JoinReply::New { first }, ..)) => return Ok(Answer::Other(Seen::New { first })),
            Err(PeerError::Link(LinkError::SameNode(_))) if hint == 0 => {
                return Ok(Answer::Other(Seen::Here));
            }
            Err(error) if hint == 0 => return Ok(Answer::Other(Seen::Silent(error.to_string()))),
            // Who names others is in a cluster, also if it names this one: that was its last life, with a disk that is gone.
            Ok((JoinReply::Later, ..)) | Err(_) => break,
        }
    }
    Ok(Answer::Other(Seen::Member))
}

/// Ask one broker; yield its answer, its cluster's id and the snapshot behind the answer.
async fn ask<E: Effects>(
    effects: &E,
    options: &StartOptions,
    me: &Identity,
    node_id: Option<NodeId>,
    (host, port): &Address,
) -> Result<(JoinReply, String, Bytes), PeerError> {
    let connection = dial(effects, me, Purpose::Join, (host, *port), None).await?;
    let (host, port) = match told_to_clients(options) {
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None => (connection.local_addr().ip().to_canonical().to_string(), options.listen[0].port()),
    };
    connection
        .send(vec![encode(&JoinRequest { node_id, host, port, unix_ms: effects.clock().unix_ms() })])
        .await?;
    let answer =
        effects.clock().finish_by(effects.clock().now() + ANSWER_PATIENCE, pin!(connection.recv())).await;
    let answer = answer.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::TimedOut))?;
    let (reply, snapshot) = decode(answer?).map_err(LinkError::from)?;
    let cluster_id = connection.peer().cluster_id.clone();
    connection.end();
    Ok((reply, cluster_id, snapshot))
}
