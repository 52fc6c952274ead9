//! How a broker without any metadata comes into a cluster: it asks the brokers that it is told of, until one lets it in. If all of them
//! are new, `founding` says who begins one.
//!
//! | step | a start that was cut off before it |
//! |---|---|
//! | the id of the new directory is in `joining` | draws another one |
//! | a member of the cluster has taken the directory into the quorum, and sent a snapshot | asks again |
//! | the directory says whose it is | asks again, and is known by the directory: it keeps its id |
//! | the snapshot is beside the metadata log | the same |
//! | `joining` is removed | leaves it there, where it has no more effect |

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use model::{NodeId, Uuid};
use replication::link::{Identity, JoinReply, JoinRequest, LinkError, Purpose, decode, encode};
use runtime::{Clock, Disk, Effects};
use storage::DirIdentity;

use crate::config::BrokerConfig;
use crate::controller::Admitted;
use crate::controller::generations::Generations;
use crate::metadata::CLUSTER_METADATA;
use crate::node::contacts::Contacts;
use crate::node::formatted::Formatted;
use crate::node::founding::{Address, Next, Seen, decide};
use crate::node::newcomer::say_new;
use crate::node::start::StartOptions;
use crate::peers::{Dialer, PeerError};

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
    /// Whether it neither created nor joined a cluster of several nodes in this start.
    pub(super) is_restart: bool,
    /// The id that the settings give to the cluster, if its directories have none.
    pub(super) new_cluster_id: Option<String>,
}

/// The node was told to stop while it was waiting to join a cluster, or for a restore.
#[derive(Debug, thiserror::Error)]
#[error("stopped while waiting to join a cluster")]
pub(super) struct Interrupted;

/// Find out who this node is; if it is to join a cluster and has not done so, do that, unless `stop` completes first. The caller calls
/// [`forget_joining`] when the snapshot of an admitted node is stored.
///
/// # Errors
/// It is refused or [`Interrupted`], or a directory cannot be written.
pub(super) async fn find_origin<E: Effects>(
    effects: &E,
    options: &StartOptions,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Origin> {
    let config = &options.config;
    let dir = config.metadata_log_dir();
    let known = DirIdentity::read(effects, dir).await;
    let contacts = Contacts::of(options);
    if let (Some(known), Some(contacts)) = (&known, &contacts) {
        check_cluster(effects, options, contacts, known).await?;
    }
    // In controller.quorum.voters the default id counts as any other.
    let is_listed = config.quorum().controllers.iter().any(|it| it.id == Some(config.node_id()));
    let fixed = (config.is_set("node.id") || is_listed).then_some(NodeId(config.node_id()));
    let stored = known.as_ref().map(|known| known.node_id);
    let set = fixed.filter(|_| config.is_set("node.id"));
    let alone = Origin {
        node_id: set.or(stored).unwrap_or(NodeId(config.node_id())),
        admitted: None,
        is_restart: true,
        new_cluster_id: config.cluster_id().filter(|_| known.is_none()).map(str::to_owned),
    };
    let is_checked = contacts.is_some() || config.quorum().problem.is_some();
    if let Some(known) = &known
        && Generations::is_of_cluster(effects, dir, known).await
    {
        create_missing_log(effects, dir).await?;
        return Ok(alone);
    }
    if !is_checked {
        return Ok(alone);
    }
    let formatted = Formatted::find(effects, dir).await;
    if formatted.is_none() && has_metadata(effects, dir, options.join.is_empty()).await {
        return Ok(alone);
    }
    let (Some(contacts), None) = (contacts, &config.quorum().problem) else {
        bail!("{}", config.quorum().problem.as_deref().unwrap_or_default());
    };
    let directory = joining_directory(effects, dir, known.as_ref().map(|known| known.directory)).await?;
    let mut is_standalone = false;
    if let Some(formatted) = formatted {
        is_standalone = options.join.is_empty() && formatted.is_standalone(effects, directory).await;
        formatted.set_aside(effects).await?;
    }
    let cluster_id = known.as_ref().map(|known| &*known.cluster_id).or(config.cluster_id());
    let newcomer = Newcomer {
        me: Identity::new_in(directory),
        dialer: Dialer::new(&options.config),
        node_id: fixed,
        only_observes: options.config.quorum().role == crate::config::NodeRole::Broker,
        cluster_id,
        contacts,
    };
    let asking = async {
        if is_standalone { Ok(None) } else { ask_until_admitted(effects, options, &newcomer).await }
    };
    let asked = match select(pin!(stop), pin!(asking)).await {
        Either::Left(_) => return Err(Interrupted.into()),
        Either::Right((asked, _)) => asked?,
    };
    let Some((cluster_id, admitted)) = asked else {
        tracing::info!("no cluster exists yet: this node creates one");
        super::formatted::keep_users(effects, dir).await?;
        forget_joining(effects, dir).await;
        return Ok(Origin { is_restart: false, ..alone });
    };
    let node_id = admitted.node_id;
    tracing::info!(node = %node_id, cluster = cluster_id, "joined a cluster");
    if known.is_none() {
        DirIdentity { cluster_id, node_id, directory }.write(effects, dir).await?;
    }
    Ok(Origin { node_id, admitted: Some(admitted), is_restart: false, new_cluster_id: None })
}

/// A metadata log that is missing is fetched again like a damaged one, because joining would forget its votes.
async fn create_missing_log<E: Effects>(effects: &E, dir: &Path) -> anyhow::Result<()> {
    let log = dir.join(format!("{CLUSTER_METADATA}-0"));
    if effects.disk().list_dir(&log).await.is_ok() {
        return Ok(());
    }
    effects.disk().create_dir_all(&log).await.with_context(|| format!("{} cannot be created", log.display()))
}

/// Warn if existing metadata keeps a node from following its settings for the cluster.
pub(super) fn warn_of_unused_settings(config: &BrokerConfig, cluster_id: &str, is_alone: bool) {
    let quorum = config.quorum();
    if let Some(problem) = &quorum.problem {
        tracing::warn!("{problem}; the node starts anyway because it already has metadata");
    }
    if is_alone && quorum.names_other_nodes() {
        tracing::warn!(
            "{} names other nodes, but this directory holds a cluster of one node and keeps running alone. To form one cluster, keep the data of one controller, and start the other nodes with empty directories",
            quorum.key
        );
    }
    if let Some(wanted) = config.cluster_id().filter(|wanted| *wanted != cluster_id) {
        tracing::warn!(
            "millrace.cluster.id is {wanted}, but this directory belongs to cluster {cluster_id} and keeps that id"
        );
    }
}

/// Check that `--join` names the cluster that the directories are of, as far as anybody answers at once.
async fn check_cluster<E: Effects>(
    effects: &E,
    options: &StartOptions,
    contacts: &Contacts<'_>,
    known: &DirIdentity,
) -> anyhow::Result<()> {
    let (clock, me) = (effects.clock(), &Identity::new_in(known.directory));
    let others = options.join.iter().zip(&contacts.is_here).filter(|(_, is_here)| !**is_here);
    let mut answers: FuturesUnordered<_> = others
        .map(|((host, port), _)| async move {
            let connection = Dialer::new(&options.config)
                .dial(effects, me, Purpose::Join, (host, *port), None)
                .await
                .ok()?;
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
        "{} belongs to cluster {}, but {host}:{port} belongs to cluster {cluster}: name brokers of its own cluster in --join, or use an empty directory to join the other one",
        options.config.metadata_log_dir().display(),
        known.cluster_id
    )
}

/// Whether this node is in a cluster: its metadata log has a snapshot. With `counts_bare_log` a log without one counts too, as old
/// versions and Apache Kafka leave it, unless it is from a join that was cut off.
async fn has_metadata<E: Effects>(effects: &E, dir: &Path, counts_bare_log: bool) -> bool {
    let (disk, log) = (effects.disk(), dir.join(format!("{CLUSTER_METADATA}-0")));
    let Ok(entries) = disk.list_dir(&log).await else { return false };
    entries.iter().any(|entry| entry.name.ends_with(".checkpoint"))
        || (counts_bare_log && disk.read_file(&dir.join(JOINING_FILE), JOINING_BYTES_MAX).await.is_err())
}

/// The directory to ask with, the same at each start until this broker is let in: it may be in the quorum already, with its node id.
/// `formatted` is the id that the directory has already.
async fn joining_directory<E: Effects>(
    effects: &E,
    dir: &Path,
    formatted: Option<Uuid>,
) -> anyhow::Result<Uuid> {
    let (disk, file) = (effects.disk(), dir.join(JOINING_FILE));
    let known = disk.read_file(&file, JOINING_BYTES_MAX).await.ok();
    let known = known.and_then(|content| str::from_utf8(&content).ok()?.trim_end().parse().ok());
    if let Some(known) = known {
        return Ok(formatted.unwrap_or(known));
    }
    let directory = formatted.unwrap_or_else(|| Uuid::random(|| effects.random()));
    disk.create_dir_all(dir).await.with_context(|| format!("{} cannot be created", dir.display()))?;
    let written = disk.write_file(&file, format!("{directory}\n").into_bytes()).await;
    written.with_context(|| format!("{} cannot be written", file.display()))?;
    Ok(directory)
}

/// Remove what only a broker needs that asks. If it stays, nobody reads it any more.
pub(super) async fn forget_joining<E: Effects>(effects: &E, dir: &Path) {
    let _gone = effects.disk().remove_file(&dir.join(JOINING_FILE)).await;
}

/// A node that asks to join.
struct Newcomer<'a> {
    me: Identity,
    dialer: Dialer,
    /// The id that it must have.
    node_id: Option<NodeId>,
    only_observes: bool,
    /// The only cluster that it may join.
    cluster_id: Option<&'a str>,
    contacts: Contacts<'a>,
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
    newcomer: &Newcomer<'_>,
) -> anyhow::Result<Option<(String, Admitted)>> {
    let Contacts { bootstrap, socket, advertised, .. } = &newcomer.contacts;
    if socket.port() == 0 && advertised.is_none() {
        bail!("a broker that joins a cluster needs a fixed port: give the inter-broker listener one");
    }
    let mut listeners = options.config.opened_listeners().zip(&options.listen);
    let secured = listeners
        .find(|(_, address)| *address == socket)
        .and_then(|(it, _)| options.config.security().listeners.get(&it.name));
    let security = (secured.cloned(), options.config.failed_login_delay());
    let saying = pin!(say_new(effects, *socket, security, newcomer.me.clone(), &bootstrap.first));
    let asking = pin!(ask_all(effects, options, newcomer));
    match select(saying, asking).await {
        Either::Left((Err(error), _)) => Err(error),
        Either::Right((asked, _)) => asked,
    }
}

async fn ask_all<E: Effects>(
    effects: &E,
    options: &StartOptions,
    newcomer: &Newcomer<'_>,
) -> anyhow::Result<Option<(String, Admitted)>> {
    let (Contacts { bootstrap, is_here, .. }, mut told) = (&newcomer.contacts, None);
    let deadline = effects.clock().now() + options.config.join_patience();
    loop {
        let mut seen = Vec::with_capacity(bootstrap.list.len());
        for (index, member) in bootstrap.list.iter().enumerate() {
            if is_here[index] {
                seen.push(Seen::Here);
                continue;
            }
            let answer = ask_at(effects, newcomer, member).await?;
            let voter = options.config.quorum().controllers.get(index).and_then(|listed| listed.id);
            match (answer, voter) {
                (Answer::Admitted(cluster_id, admitted), _) => return Ok(Some((cluster_id, admitted))),
                (Answer::Other(Seen::Here), Some(voter)) => bail!(
                    "node.id is {}, but this node listens on {}:{}, which {} gives to node {voter}",
                    options.config.node_id(),
                    member.0,
                    member.1,
                    bootstrap.source
                ),
                (Answer::Other(other), _) => seen.push(other),
            }
        }
        let next = decide(bootstrap, &seen);
        match &next {
            Next::Begin => return Ok(None),
            Next::Wait { reason, brokers } if effects.clock().now() >= deadline => bail!(
                "could not join a cluster within initial.broker.registration.timeout.ms: {reason} ({brokers}). Check that the nodes in {} are running and can be reached from here, then start this node again",
                bootstrap.source
            ),
            Next::Wait { reason, brokers } if told.as_ref() != Some(&next) => {
                tracing::info!(brokers, "waiting to join a cluster: {reason}; retrying");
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
async fn ask_at<E: Effects>(effects: &E, newcomer: &Newcomer<'_>, first: &Address) -> anyhow::Result<Answer> {
    let mut at = first.clone();
    for hint in 0..HINTS_MAX {
        match ask(effects, newcomer, &at).await {
            Ok((JoinReply::Admitted { node_id, end, epoch }, cluster_id, snapshot)) => {
                let admitted = Admitted { node_id, end: (end, epoch), snapshot: snapshot.into() };
                return Ok(Answer::Admitted(cluster_id, admitted));
            }
            Ok((JoinReply::Refused { reason }, ..)) => {
                bail!("{}:{} does not let this node join: {reason}", at.0, at.1)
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
    newcomer: &Newcomer<'_>,
    (host, port): &Address,
) -> Result<(JoinReply, String, Bytes), PeerError> {
    let connection = newcomer.dialer.dial(effects, &newcomer.me, Purpose::Join, (host, *port), None).await?;
    let cluster_id = connection.peer().cluster_id.clone();
    // Before the request, which would leave a member in the other cluster's quorum.
    if let Some(own) = newcomer.cluster_id.filter(|own| !cluster_id.is_empty() && *own != cluster_id) {
        connection.end();
        let reason = format!(
            "it belongs to cluster {cluster_id}, but this node's directory or millrace.cluster.id names cluster {own}"
        );
        return Ok((JoinReply::Refused { reason }, cluster_id, Bytes::new()));
    }
    let (Contacts { advertised, socket, .. }, node_id) = (&newcomer.contacts, newcomer.node_id);
    let (host, port) = match advertised {
        Some(advertised) => (advertised.host.clone(), advertised.port),
        None => (super::address::host_of(*socket, connection.local_addr().ip()), socket.port()),
    };
    let request = encode(&JoinRequest { node_id, host, port, unix_ms: effects.clock().unix_ms() });
    let marker = if newcomer.only_observes { crate::controller::roles::ONLY_OBSERVES } else { "" };
    connection.send(vec![request, Bytes::from_static(marker.as_bytes())]).await?;
    let answer =
        effects.clock().finish_by(effects.clock().now() + ANSWER_PATIENCE, pin!(connection.recv())).await;
    let answer = answer.ok_or_else(|| std::io::Error::from(std::io::ErrorKind::TimedOut))?;
    let (reply, snapshot) = decode(answer?).map_err(LinkError::from)?;
    connection.end();
    Ok((reply, cluster_id, snapshot))
}
