//! The first start in data directories that Apache Kafka has used: what prevents it, and what carries over.
//!
//! [`inspect`] only reads, so `serve`, `check` and `doctor` come to the same result. `serve` then calls [`Takeover::save`] before it opens the
//! directories. Once it has written to the metadata log, Kafka is no longer the last writer, and later starts need only the saved files.
//!
//! | File beside the metadata log | Content | Removed |
//! |---|---|---|
//! | [`SETTINGS_FILE`] | Kafka's dynamic settings that Millrace reads only at startup | By the operator |
//! | [`SHARES_FILE`] | The progress of share groups | When the group coordinators have stored it |

mod log_files;
mod metadata;
mod obstacles;
mod saved;
mod shares;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use model::NodeId;

use self::metadata::KafkaMetadata;
pub(super) use self::metadata::read_image;
pub(crate) use self::shares::{InheritedShare, SHARE_STATE_TOPIC};
use super::start_plan::has_metadata_log;
use crate::config::from_kafka::StoredSettings;
use crate::config::{BrokerConfig, Settings};
use crate::metadata::CLUSTER_METADATA;

const SETTINGS_FILE: &str = "millrace-from-kafka.properties";
pub(crate) const SHARES_FILE: &str = "millrace-from-kafka-shares.json";

/// Further refusals and warnings are only counted.
const LISTED_MAX: usize = 20;

/// What a start takes over from Kafka. It is empty for a directory that Kafka has never used.
#[derive(Default)]
pub(crate) struct Takeover {
    /// They override the settings that were given at startup. Some are secrets.
    pub(crate) overrides: Settings,
    /// What the operator should know.
    pub(crate) warnings: Vec<String>,
    /// `None` unless Kafka was the last to run in the directories.
    shares: Option<Vec<InheritedShare>>,
    dir: PathBuf,
}

/// Return the settings that the start uses, and what it takes over. `config` must be as it was given, without later adjustments.
///
/// # Errors
/// Every reason to refuse the start, with its cure.
pub(crate) fn inspect(config: BrokerConfig) -> Result<(BrokerConfig, Takeover), Vec<String>> {
    let dir = config.metadata_log_dir().to_owned();
    if !has_metadata_log(&config) {
        let Some(orphan) = config.log_dirs().iter().find(|dir| has_kafkas_partitions(dir)) else {
            return Ok((config, Takeover::default()));
        };
        return Err(vec![format!(
            "{} has partitions of Apache Kafka, but there is no metadata log in {}. Give log.dirs and metadata.log.dir the values that Kafka had. \
             A broker that ran with ZooKeeper cannot be opened in place: {}",
            orphan.display(),
            dir.display(),
            obstacles::MIRROR
        )]);
    }
    let mut takeover = match last_run_of_kafka(&config) {
        Some(kafka) => first_start(&config, &kafka).map_err(shortened)?,
        None => {
            let saved = saved::read_settings(&dir.join(SETTINGS_FILE));
            Takeover {
                overrides: saved.map_err(|error| vec![format!("{error:#}")])?,
                dir,
                ..Takeover::default()
            }
        }
    };
    if takeover.overrides.is_empty() {
        return Ok((config, takeover));
    }
    let file = takeover.settings_file();
    let config = config.with_overrides(&takeover.overrides).map_err(|errors| {
        Vec::from_iter(errors.iter().map(|error| format!("with the settings of {}: {error}", file.display())))
    })?;
    takeover.warnings.push(format!(
        "settings that were changed at run time in Kafka override those given at startup: {}. They are kept in {}; \
         move them to your configuration, and delete that file",
        Vec::from_iter(takeover.overrides.keys().map(String::as_str)).join(", "),
        file.display()
    ));
    Ok((config, takeover))
}

impl Takeover {
    /// Where the overrides are kept.
    pub(crate) fn settings_file(&self) -> PathBuf {
        self.dir.join(SETTINGS_FILE)
    }

    /// Refuse the first start while Kafka holds the directory.
    pub(crate) fn check_kafka_stopped(&self) -> anyhow::Result<()> {
        let is_running = self.shares.is_some() && is_locked_by_kafka(&self.dir);
        ensure!(!is_running, "Kafka is still running in {}: stop it first", self.dir.display());
        Ok(())
    }

    /// At the first start, store what this and later starts need.
    ///
    /// # Errors
    /// Kafka is running, or a file cannot be written.
    pub(crate) fn save(&self) -> anyhow::Result<()> {
        let Some(shares) = &self.shares else { return Ok(()) };
        self.check_kafka_stopped()?;
        let settings =
            (!self.overrides.is_empty()).then(|| saved::format_settings(&self.overrides).into_bytes());
        let shares = (!shares.is_empty()).then(|| serde_json::to_vec(shares)).transpose()?;
        for (name, content) in [(SETTINGS_FILE, settings), (SHARES_FILE, shares)] {
            let replaced = saved::replace(&self.dir, name, content.as_deref());
            replaced.with_context(|| format!("cannot write {}", self.dir.join(name).display()))?;
        }
        Ok(())
    }
}

fn first_start(config: &BrokerConfig, kafka: &KafkaMetadata) -> Result<Takeover, Vec<String>> {
    let dir = config.metadata_log_dir().to_owned();
    obstacles::check_single_node(kafka, &dir).map_err(|refusal| vec![refusal])?;
    let image = &kafka.image;
    let stored = StoredSettings::sort(&image.broker_configs(None), &image.broker_configs(Some(kafka.node)));
    let obstacles::Findings { mut refusals, mut warnings } = obstacles::find(image, config, &stored);
    let shares = shares::read(config.log_dirs(), image).unwrap_or_else(|error| {
        refusals
            .push(format!("the progress of share groups cannot be read: {error:#}. {}", obstacles::RECOVER));
        Vec::new()
    });
    if !refusals.is_empty() {
        return Err(refusals);
    }
    if is_locked_by_kafka(&dir) {
        warnings.insert(
            0,
            format!("Kafka is still running in {}: stop it before you start Millrace", dir.display()),
        );
    }
    Ok(Takeover { overrides: stored.at_startup, warnings: shortened(warnings), shares: Some(shares), dir })
}

/// The metadata, if Kafka was the last to run in the directories.
fn last_run_of_kafka(config: &BrokerConfig) -> Option<KafkaMetadata> {
    let dir = config.metadata_log_dir();
    let identity = without_checksum(&dir.join("meta.properties"))?;
    // After a crash, the last records that Millrace has written may be only there.
    if config.all_log_dirs().any(has_journal) {
        return None;
    }
    let node = identity.lines().find_map(|line| line.strip_prefix("node.id=")?.trim().parse().ok())?;
    KafkaMetadata::read(&dir.join(format!("{CLUSTER_METADATA}-0")), NodeId(node))
}

fn has_kafkas_partitions(dir: &Path) -> bool {
    let is_partition = |name: String| {
        name.rsplit_once('-')
            .is_some_and(|(topic, index)| topic != CLUSTER_METADATA && index.parse::<u32>().is_ok())
            && dir.join(&name).is_dir()
    };
    ["meta.properties", "recovery-point-offset-checkpoint"]
        .iter()
        .all(|it| without_checksum(&dir.join(it)).is_some())
        && !has_journal(dir)
        && names_in(dir).any(is_partition)
}

/// The text of a file, unless it has the checksum that Millrace adds and Kafka does not.
fn without_checksum(path: &Path) -> Option<String> {
    saved::read_text(path).ok().filter(|text| !text.contains("#crc32c"))
}

fn has_journal(dir: &Path) -> bool {
    names_in(dir).any(|name| name.starts_with("journal-") && dir.join(&name).is_file())
}

fn names_in(dir: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

/// Kafka takes a POSIX lock, which does not conflict with Millrace's `flock`. The lock of a process in another container is not listed.
fn is_locked_by_kafka(dir: &Path) -> bool {
    let Ok(lock) = fs::metadata(dir.join(".lock")) else { return false };
    let (major, minor) = ((lock.dev() >> 8) & 0xfff, (lock.dev() & 0xff) | ((lock.dev() >> 12) & 0xf_ff00));
    let file = format!(" {major:02x}:{minor:02x}:{} ", lock.ino());
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    locks.lines().any(|line| line.contains(" POSIX ") && line.contains(&file))
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LISTED_MAX {
        let more = lines.len() - LISTED_MAX;
        lines.truncate(LISTED_MAX);
        lines.push(format!("and {more} more"));
    }
    lines
}
