//! The part of `doctor` that needs shards: it starts them as `serve` would, and has the first one read the data directories.

use std::fs;
use std::io;
use std::sync::mpsc;

use model::{NodeId, PartitionId, TopicPartition};
use runtime::probe::Finding;
use runtime::{Effects, allowed_cores, run_shards_on};
use storage::{DirIdentity, LogDirPlaces, LogDirs, dump_log};

use super::preflight::Prepared;
use crate::config::{BrokerConfig, NodeRole};
use crate::metadata::CLUSTER_METADATA;

/// Start the shards, and let them end at once.
#[inline] // As `serve`: only the binary compiles this for io_uring.
pub(super) fn shards(prepared: &Prepared) -> Vec<Finding> {
    let (config, options, (sender, findings)) =
        (prepared.plan.config.clone(), prepared.shard_options(), mpsc::channel());
    let cores = Vec::from_iter(options.iter().map(|it| it.core));
    let started = run_shards_on(config.io_backend(), options, move |index, effects| {
        let (config, core, sender) = (config.clone(), cores[index], sender.clone());
        async move {
            let identity = if index == 0 { identity(&effects, &config).await } else { None };
            let _unread = sender.send([identity, core.and_then(unpinned)]);
        }
    });
    match started {
        Ok(running) => running.join(),
        Err(error) => {
            let fix = "raise the limits on threads and locked memory, or use fewer cores";
            return vec![Finding::fail("shards", format!("cannot start a shard: {error}"), fix)];
        }
    }
    let (identities, unpinned): (Vec<_>, Vec<_>) =
        findings.try_iter().map(|[identity, unpinned]| (identity, unpinned)).unzip();
    identities.into_iter().flatten().chain(unpinned.into_iter().flatten().take(1)).collect()
}

/// Call it on a shard that should be pinned to `core`.
fn unpinned(core: usize) -> Option<Finding> {
    let detail = format!("a shard cannot be pinned to core {core}, which may raise latency");
    let fix =
        "allow sched_setaffinity in the seccomp filter or the service's SystemCallFilter, or correct --cores";
    allowed_cores().is_ok_and(|cores| cores != [core]).then(|| Finding::warn("pinning", detail, fix))
}

/// Whether the directories belong together and to this node.
async fn identity<E: Effects>(effects: &E, config: &BrokerConfig) -> Option<Finding> {
    const NAME: &str = "identity";
    let places = LogDirPlaces {
        partitions: config.log_dirs().to_vec(),
        metadata: config.metadata_log_dir().to_owned(),
        metadata_log: metadata_log(),
    };
    let known = DirIdentity::read(effects, &places.metadata).await;
    let stored = known.as_ref().filter(|_| !config.is_set("node.id")).map(|known| known.node_id);
    match LogDirs::inspect(effects, &places, stored.unwrap_or(NodeId(config.node_id()))).await {
        Ok(()) => {
            known.map(|it| Finding::ok(NAME, format!("node {} of cluster {}", it.node_id, it.cluster_id)))
        }
        Err(error) => Some(Finding::fail(NAME, error.to_string(), "correct the settings or the directory")),
    }
}

fn metadata_log() -> TopicPartition {
    TopicPartition::new(CLUSTER_METADATA, PartitionId(0))
}

/// Verify the metadata log and its snapshots. No broker may be writing to them.
pub(super) fn metadata(config: &BrokerConfig, joins: bool) -> Option<Finding> {
    const NAME: &str = "metadata log";
    let dir = config.metadata_log_dir();
    let files = fs::read_dir(dir.join(metadata_log().dir_name())).ok()?.flatten().map(|entry| entry.path());
    // A start rebuilds the other files.
    let files = Vec::from_iter(
        files.filter(|path| path.extension().is_some_and(|it| it == "log" || it == "checkpoint")),
    );
    let read =
        dump_log::run(&files, dump_log::Options { quiet: true, ..Default::default() }, &mut io::sink());
    let damage =
        read.map_or_else(|error| Some(error.to_string()), |summary| summary.problems.into_iter().next());
    let damage = damage.or_else(|| super::repair::missing_metadata(dir))?;
    Some(if joins || config.quorum().names_other_nodes() {
        Finding::warn(NAME, damage, "start the other nodes, from which this one fetches the log again")
    } else if dir.join(".kafka_cleanshutdown").exists() {
        Finding::fail(
            NAME,
            damage,
            "restore the directory from a backup, or run `millrace repair`; a member of a cluster needs only the other nodes",
        )
    } else {
        Finding::warn(
            NAME,
            damage,
            "the broker did not stop cleanly; a start drops an unfinished write, but refuses other damage",
        )
    })
}

/// Whether a dedicated controller has replicas, which a start refuses.
pub(super) fn replicas_of_controller(config: &BrokerConfig) -> Option<Finding> {
    let dirs = config.log_dirs().iter().filter(|_| config.quorum().role == NodeRole::Controller);
    let entries = dirs.flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten());
    let mut partitions =
        entries.filter_map(|entry| TopicPartition::from_dir_name(entry.file_name().to_str()?));
    let partition = partitions.find(|partition| *partition != metadata_log())?;
    let detail = format!("process.roles is controller, but the node has a replica of {partition}");
    Some(Finding::fail(
        "role",
        detail,
        "start it with the broker role, and move its replicas to other brokers first",
    ))
}
