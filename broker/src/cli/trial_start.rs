//! The part of `doctor` that needs shards: it starts them as `serve` would, and has the first one read the data directories.
//! The rest reads what a start would recover, and changes nothing.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::mpsc;

use model::{NodeId, PartitionId, TopicPartition, Uuid};
use replication::rollback::{Admission, RollbackCheck};
use runtime::probe::Finding;
use runtime::{Effects, allowed_cores, run_shards_on};
use storage::salvage::{Directory, FileDamage};
use storage::{DirIdentity, LogDirPlaces, LogDirs, dump_log};

use super::preflight::Prepared;
use crate::config::{BrokerConfig, NodeRole};
use crate::controller::generations::{DIVERGED, GENERATION_FILE, recall_members};
use crate::metadata::{CLUSTER_METADATA, ImageBuilder, LaterRelease, MetadataImage, Snapshot, SnapshotId};

const RECOVERY: &str = "recovery";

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

/// What a start would refuse while it recovers the directories. No broker may be writing to them.
pub(super) fn recovery(config: &BrokerConfig) -> Vec<Finding> {
    let (home, mut findings) = (config.metadata_log_dir(), Vec::new());
    let (mut has_peers, mut has_copies) = (false, false);
    if let Ok(dir) = Directory::open(home, true) {
        let ((node, id), file) = (dir.identity(), fs::read(home.join(GENERATION_FILE)).unwrap_or_default());
        let mut check = RollbackCheck::new(node, id, vec![(id, file.into())], 0);
        if check.admission() == Admission::Diverged {
            findings.push(Finding::fail("rollback", DIVERGED, ""));
        }
        let image = replay_metadata(&dir, &mut check, &mut findings).unwrap_or_default();
        has_peers = check.other_members().next().is_some();
        has_copies = image.partitions_on(node).all(|(_, _, partition)| partition.replicas.len() > 1);
    }
    let mut unusable = Vec::new();
    for path in config.all_log_dirs() {
        if !has_peers && path.join("lost-writes").exists() {
            let detail =
                format!("{} has lost damaged files, and this node knows of no other", path.display());
            let fix = "remove its file lost-writes to start without them, or also rename the .damaged files back and run `millrace repair`";
            findings.push(Finding::fail(RECOVERY, detail, fix));
        }
        if path.join("repair-pending").exists() {
            unusable.push((path, format!("`millrace repair` was interrupted in {}", path.display())));
        }
        let Ok(dir) = Directory::open(path, true) else { continue };
        for damage in dir.damage() {
            let Some(detail) = describe(&dir, damage) else { continue };
            let is_replaceable = has_copies || matches!(damage, FileDamage::Views(_));
            if has_peers && is_replaceable && path.join(GENERATION_FILE).exists() {
                findings.push(Finding::warn(
                    RECOVERY,
                    detail,
                    "none: the node catches up from the other replicas",
                ));
            } else {
                unusable.push((path, detail));
            }
        }
    }
    let is_unusable = |dir: &Path| unusable.iter().any(|(path, _)| *path == dir);
    let is_refused = is_unusable(home) || config.log_dirs().iter().all(|dir| is_unusable(dir.as_path()));
    findings.extend(unusable.into_iter().map(|(_, detail)| match is_refused {
        true => Finding::fail(RECOVERY, detail, "run `millrace repair`"),
        false => Finding::warn(
            RECOVERY,
            detail,
            "run `millrace repair`, or the broker starts without this directory",
        ),
    }));
    findings
}

/// Describe damage that keeps a start from opening the directory.
fn describe(dir: &Directory, damage: &FileDamage) -> Option<String> {
    match damage {
        FileDamage::JournalTarget(segment) => {
            // A start skips a partition whose creation was interrupted.
            dir.topic_id(&TopicPartition::from_dir_name(segment.split('/').next()?)?)?;
            Some(format!(
                "{} lacks the data that precedes its records in the journal",
                dir.path().join(segment).display()
            ))
        }
        // The check of the identity reports it.
        FileDamage::Corrected(name) if name == "meta.properties" => None,
        FileDamage::Corrected(name)
        | FileDamage::JournalEntries(name)
        | FileDamage::LogStarts(name)
        | FileDamage::Views(name) => Some(format!("{} is damaged", dir.path().join(name).display())),
        _ => None,
    }
}

/// Replay the newest intact snapshot and the log after it, with the records that only a journal has. A node with peers, as `check` or that
/// snapshot knows them, fetches damaged metadata again.
fn replay_metadata(
    dir: &Directory,
    check: &mut RollbackCheck,
    findings: &mut Vec<Finding>,
) -> Option<MetadataImage> {
    // Kafka's id of the metadata topic.
    let log = dir.examine(&metadata_log(), Uuid(1_u128.to_be_bytes()), false).ok()?;
    let path = dir.path().join(metadata_log().dir_name());
    let entries = fs::read_dir(&path).ok()?.flatten();
    let mut ids =
        Vec::from_iter(entries.filter_map(|entry| SnapshotId::of_file_name(entry.file_name().to_str()?)));
    ids.sort();
    let read =
        |id: SnapshotId| Some((id, Snapshot::decode(&fs::read(path.join(id.file_name())).ok()?).ok()?));
    let newest = ids.into_iter().rev().find_map(read).inspect(|(id, it)| recall_members(check, *id, it));
    let (from, image) = newest.map(|(id, it)| (id.end, it.image)).unwrap_or_default();
    let mut builder = ImageBuilder::from_image(&image);
    let replayed = log.replay(from, &mut |batch| {
        if !batch.is_control() {
            // A later release may have written records that this one cannot decode.
            let _undecoded = builder.apply_batch(&batch);
        }
    });
    replayed.ok()?;
    let image = builder.build();
    if let Err(error) = LaterRelease::check_image(&image) {
        findings.push(Finding::fail("feature level", error.to_string(), ""));
    }
    let is_damaged = from < log.offsets.start
        || log.lost.iter().any(|lost| lost.offsets.end > from)
        || log.corrected.iter().any(|offset| *offset >= from);
    if is_damaged && check.other_members().next().is_none() {
        let detail = format!("{} lacks an intact copy of some metadata", path.display());
        findings.push(Finding::fail(
            RECOVERY,
            detail,
            "run `millrace repair`, or restore the directory from a backup",
        ));
    }
    Some(image)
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

#[cfg(test)]
mod tests {
    use model::{LeaderEpoch, Offset};
    use runtime::probe::Status;

    use super::*;
    use crate::metadata::{MetadataRecord, QuorumMember, RECOVERY_LEVEL, VoterRecords};

    #[test]
    fn what_a_start_refuses_during_recovery_fails() {
        let dir = std::env::temp_dir().join(format!("millrace-trial-recovery-{}", std::process::id()));
        let config =
            BrokerConfig::from_static([("log.dirs".to_owned(), dir.display().to_string())].into()).unwrap();
        let identity = format!("version=1\nnode.id=1\ncluster.id=c\ndirectory.id={}\n", Uuid([9; 16]));
        let (log, id) =
            (dir.join(metadata_log().dir_name()), SnapshotId { end: Offset::ZERO, epoch: LeaderEpoch(0) });
        for (level, voters, file, expected) in [
            (RECOVERY_LEVEL, 1, "unrelated", None),
            (RECOVERY_LEVEL + 1, 1, "unrelated", Some("a later release")),
            (RECOVERY_LEVEL, 1, "lost-writes", Some("knows of no other")),
            // Only the snapshot names the other nodes.
            (RECOVERY_LEVEL, 3, "lost-writes", None),
            (RECOVERY_LEVEL, 1, "repair-pending", Some("was interrupted")),
            (RECOVERY_LEVEL, 1, "leader-epoch-view-checkpoint", Some("is damaged")),
        ] {
            fs::create_dir_all(&log).unwrap();
            fs::write(dir.join("meta.properties"), &identity).unwrap();
            fs::write(dir.join(file), "?").unwrap();
            let feature = MetadataRecord::Feature { name: "millrace.version".to_owned(), level };
            let member = |id: u8| QuorumMember {
                node_id: NodeId(id.into()),
                directory: Uuid([8 + id; 16]),
                endpoint: None,
            };
            let voters = VoterRecords::of(&Vec::from_iter((1..=voters).map(member)), &[]).unwrap();
            let snapshot =
                Snapshot { image: MetadataImage::default().with(&[feature]), voters, ..Snapshot::default() };
            fs::write(log.join(id.file_name()), snapshot.encode(id.epoch, 0).unwrap()).unwrap();
            let findings = recovery(&config);
            fs::remove_dir_all(&dir).unwrap();
            assert_eq!(findings.len(), usize::from(expected.is_some()), "{file}: {findings:?}");
            for (finding, text) in findings.iter().zip(expected) {
                assert!(finding.status == Status::Fail && finding.detail.contains(text), "{finding}");
            }
        }
    }
}
