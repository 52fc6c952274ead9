//! Bytes of a cluster's files change beside the faults of the plan, and nobody puts them back.
//!
//! **Invariant**: the brokers repair them, no client gets a fatal error, and all other invariants hold. A broker whose journal is damaged
//! comes back by itself.
//!
//! Source: docs/internals/repair.md. It has a random stream of its own, and stays within that page's guarantee: every damaged batch is
//! below the recovery point and has an intact copy elsewhere.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use broker::metadata::CLUSTER_METADATA;
use fastrand::Rng;
use model::{Offset, RecordBatch, TopicPartition};
use replication::lane::PartitionKey;
use runtime::sim::{DiskView, Latency};
use runtime::{Clock, Effects};

use super::conductor::OFFICE;
use super::disk_scenes::DiskScene;
use super::nodes::Node;
use super::oracle::Broken;
use super::plan::{EXPIRING, Plan};
use super::replicas;
use super::stage::Stage;

/// Bytes that change when the clients have finished, and logs are long enough for most kinds of damage.
const LATE_FLIPS: usize = 6;
/// Where a batch has its leader epoch.
const EPOCH_BYTES: Range<usize> = 12..16;
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";
const SCRUB_PERIOD: Duration = Duration::from_secs(10);

/// The disks when the clients have finished. The slowest ones of a plan cannot be read within [`SCRUB_PERIOD`].
const LATE_LATENCY: Latency = Latency { min: Duration::from_micros(10), max: Duration::from_micros(400) };

/// Damage is gone this long after the other checks, and a broker is back.
const TIME_MAX: Duration = Duration::from_secs(30);

/// A changed byte counts as repaired when this many bytes around it are different again.
const CONTEXT_BYTES: usize = 64;

/// The damage of one run.
pub(super) struct BitRot {
    stage: Rc<Stage>,
    brokers: Vec<Rc<Node>>,
    rng: RefCell<Rng>,
    /// The broker that has damage outside the segments of partitions, and none in them. Damage to both could hide where a log ended.
    with_other_files: Option<usize>,
    /// Each batch and each pair of a file and its copy is damaged only once.
    taken: RefCell<BTreeSet<String>>,
    flips: RefCell<Vec<Flip>>,
}

/// A change that the scrubber has to find.
struct Flip {
    broker: usize,
    path: PathBuf,
    position: usize,
    context: Vec<u8>,
    /// The last offset of the batch, if it is in a partition. It need not be repaired once its records are deleted.
    last: Option<Offset>,
}

/// Bytes of a file that may be damaged, and their name in [`BitRot::taken`].
type Target = (String, Range<usize>);

/// The settings of the plan's brokers.
pub(super) fn settings(plan: &Plan) -> BTreeMap<String, String> {
    let mut settings = plan.settings.clone();
    if DiskScene::BitRot.is_in(plan) {
        settings.insert("millrace.scrub.period.ms".into(), SCRUB_PERIOD.as_millis().to_string());
        // What sendfile sends is verified only by the client.
        settings.insert("millrace.fetch.sealed".into(), "direct".into());
    }
    settings
}

impl BitRot {
    /// Begin to change bytes, if this run has bit rot.
    pub(super) fn start(stage: &Rc<Stage>, plan: &Plan, brokers: &[Rc<Node>]) -> Option<Rc<Self>> {
        DiskScene::BitRot.is_in(plan).then_some(())?;
        let mut rng = Rng::with_seed(plan.seed.rotate_left(28) ^ 0x0072_6f74);
        let times_ms: Vec<u64> = (0..rng.u8(4..24)).map(|_| rng.u64(0..plan.trouble_ms + 400)).collect();
        let rot = Rc::new(Self {
            stage: Rc::clone(stage),
            brokers: brokers.to_vec(),
            with_other_files: rng.bool().then(|| rng.usize(0..brokers.len())),
            rng: RefCell::new(rng),
            taken: RefCell::default(),
            flips: RefCell::default(),
        });
        for at_ms in times_ms {
            let rot = Rc::clone(&rot);
            stage.world.node(OFFICE).spawn(async move {
                rot.stage.world.clock().sleep(Duration::from_millis(at_ms)).await;
                if !rot.stage.is_healed() {
                    rot.flip();
                }
            });
        }
        Some(rot)
    }

    /// Wait until no damage is left.
    pub(super) async fn until_repaired(&self) -> Result<(), Broken> {
        (0..self.brokers.len()).for_each(|broker| self.disk(broker).set_latency(LATE_LATENCY));
        self.until(|| {
            let flips = self.flips.borrow();
            let is_there = |it: &&Flip| {
                let disk = self.disk(it.broker);
                let start = || checkpoint(&disk, it.path.parent()?, LOG_STARTS);
                let is_deleted = it.last.is_some_and(|last| Some(last) < start());
                !is_deleted && context(&disk, &it.path, it.position) == it.context
            };
            let Flip { broker, path, position, .. } = flips.iter().find(is_there)?;
            Some(format!(
                "byte {position} of {} on {} is still wrong",
                path.display(),
                self.brokers[*broker].name
            ))
        })
        .await
    }

    /// Add damage, and wait for its repair. Then damage a journal during a power cut, and wait for that broker.
    pub(super) async fn check(&self) -> Result<(), Broken> {
        (0..LATE_FLIPS).for_each(|_| self.flip());
        self.until_repaired().await?;
        self.stage.heal();
        let broker = self.rng.borrow_mut().usize(0..self.brokers.len());
        let (node, disk) = (&self.brokers[broker], self.disk(broker));
        if self.is_dispensable(node) && self.rng.borrow_mut().bool() {
            self.stage.disturb();
            node.cut_power();
            // Its first entry has no records. A later one could pass for an unfinished write.
            for path in disk.files().iter().filter(|path| name_of(path).starts_with("journal-")) {
                self.change(broker, path, 20);
            }
            let is_down = || node.trouble().map(|why| format!("{}: {why}", node.name));
            let is_behind = || {
                let image = self.stage.rule.borrow().image();
                let is_whole = image.partitions_on(node.id).all(|(.., it)| it.isr.len() == it.replicas.len());
                (!is_whole).then(|| format!("{} does not catch up", node.name))
            };
            self.until(is_down).await?;
            self.stage.world.clock().sleep(SCRUB_PERIOD / 2).await;
            self.until(is_behind).await?;
            self.stage.heal();
        }
        replicas::check(&self.stage, &self.brokers).await
    }

    async fn until(&self, complaint: impl Fn() -> Option<String>) -> Result<(), Broken> {
        let clock = self.stage.world.clock();
        let deadline = clock.now() + TIME_MAX;
        while let Some(what) = complaint() {
            if clock.now() >= deadline {
                return Err(Broken { invariant: "repair", what });
            }
            clock.sleep(Duration::from_millis(250)).await;
        }
        Ok(())
    }

    fn flip(&self) {
        let mut rng = self.rng.borrow_mut();
        let broker = rng.usize(0..self.brokers.len());
        let mut files = self.disk(broker).files();
        rng.shuffle(&mut files);
        // Most files are indexes and checkpoints.
        if rng.bool() {
            files.sort_by_key(|path| ending_of(path) != "log");
        }
        for path in files {
            let mut targets = self.targets(broker, &path).unwrap_or_default();
            targets.retain(|(name, bytes)| !bytes.is_empty() && !self.taken.borrow().contains(name));
            let Some((name, bytes)) = rng.choice(targets) else { continue };
            // The headers have the fields that no checksum covers.
            let part = [0..RecordBatch::CRC_START, EPOCH_BYTES, 0..bytes.len()][rng.usize(0..3)].clone();
            let position = bytes.start + rng.usize(part) % bytes.len();
            let content = self.disk(broker).read(&path).unwrap_or_default();
            let last = RecordBatch::parse(&content[bytes.start..]).ok().map(|batch| batch.last_offset());
            self.stage.disturb();
            self.change(broker, &path, position);
            self.taken.borrow_mut().insert(name);
            if matches!(ending_of(&path), "log" | "checkpoint") {
                let context = context(&self.disk(broker), &path, position);
                self.flips.borrow_mut().push(Flip { broker, path, position, context, last });
            }
            return;
        }
    }

    fn change(&self, broker: usize, path: &Path, position: usize) {
        if self.disk(broker).corrupt(path, position) {
            let name = &self.brokers[broker].name;
            self.stage.oracle.tell(|| format!("{name}: byte {position} of {} has changed", path.display()));
        }
    }

    /// What may be damaged in a file now.
    fn targets(&self, broker: usize, path: &Path) -> Option<Vec<Target>> {
        let (disk, name, dir) = (self.disk(broker), name_of(path), path.parent()?);
        let whole = || {
            Some(vec![(
                dir.join(name.trim_end_matches(".copy")).display().to_string(),
                0..disk.read(path)?.len(),
            )])
        };
        let has_other_files = self.with_other_files == Some(broker);
        if dir.parent()?.parent().is_none() {
            let is_generation = name == "generation" && self.is_dispensable(&self.brokers[broker]);
            return whole().filter(|_| has_other_files && (is_generation || name.contains("-checkpoint")));
        }
        let tp = TopicPartition::from_dir_name(name_of(dir))?;
        if &*tp.topic == CLUSTER_METADATA {
            (has_other_files && self.has_three_voters()).then_some(())?;
            return match ending_of(path) {
                "log" => Some(checksummed(batches(
                    &disk.read(path)?,
                    &tp,
                    checkpoint(&disk, dir, RECOVERY_POINTS)?,
                ))),
                "checkpoint" => Some(checksummed(batches(&disk.read(path)?, &tp, Offset(i64::MAX)))),
                _ => whole(),
            };
        }
        let acknowledged = self.acknowledged_on_three(&tp)?;
        match ending_of(path) {
            "log" if has_other_files => None,
            "log" => Some(batches(
                &disk.read(path)?,
                &tp,
                checkpoint(&disk, dir, RECOVERY_POINTS)?.min(acknowledged),
            )),
            "index" | "timeindex" | "txnindex" => whole(),
            // Producers are rebuilt only from the records that are left.
            _ if has_other_files && disk.read(dir.join(format!("{:020}.log", 0))).is_some() => whole(),
            _ => None,
        }
    }

    /// Up to where a partition's records are acknowledged, if three brokers have it and keep it.
    fn acknowledged_on_three(&self, tp: &TopicPartition) -> Option<Offset> {
        let rule = self.stage.rule.borrow();
        let image = rule.image();
        let topic = image.topic(&tp.topic)?;
        // Each replica applies retention at its own time, so the others may have deleted what this one still serves.
        let is_kept = &*tp.topic != EXPIRING;
        let key = PartitionKey { topic: topic.id, partition: tp.partition };
        (is_kept && topic.partition(tp.partition)?.isr.len() == 3).then(|| rule.acknowledged(key))
    }

    fn has_three_voters(&self) -> bool {
        self.brokers.iter().all(|node| node.knows_three_voters())
    }

    /// Whether everything on this broker has another copy, and keeps it.
    fn is_dispensable(&self, node: &Node) -> bool {
        let image = self.stage.rule.borrow().image();
        let has_copies = image.partitions_on(node.id).all(|(.., it)| it.record().durable.copies > 1);
        has_copies && self.has_three_voters()
    }

    fn disk(&self, broker: usize) -> DiskView {
        self.stage.world.disk(&self.brokers[broker].name)
    }
}

/// The batches with records below `end`.
fn batches(content: &[u8], tp: &TopicPartition, end: Offset) -> Vec<Target> {
    let (mut found, mut at) = (Vec::new(), 0);
    for batch in model::batches(content).map_while(Result::ok) {
        if batch.record_count() > 0 && batch.next_offset() <= end {
            found.push((format!("{tp} {}", batch.base_offset()), at..at + batch.size()));
        }
        at += batch.size();
    }
    found
}

fn checksummed(batches: Vec<Target>) -> Vec<Target> {
    batches.into_iter().map(|(name, bytes)| (name, bytes.start + RecordBatch::CRC_START..bytes.end)).collect()
}

/// What a power cut would leave of the entry in a checkpoint file for the log in `dir`.
fn checkpoint(disk: &DiskView, dir: &Path, file: &str) -> Option<Offset> {
    let tp = TopicPartition::from_dir_name(name_of(dir))?;
    let file = String::from_utf8(disk.read_stable(dir.parent()?.join(file))?).ok()?;
    let start = format!("{} {} ", tp.topic, tp.partition);
    file.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).map(Offset)
}

fn context(disk: &DiskView, path: &Path, position: usize) -> Vec<u8> {
    let content = disk.read(path).unwrap_or_default();
    content.into_iter().skip(position.saturating_sub(CONTEXT_BYTES / 2)).take(CONTEXT_BYTES).collect()
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn ending_of(path: &Path) -> &str {
    path.extension().and_then(|ending| ending.to_str()).unwrap_or_default()
}
