//! The buckets that the settings name: the cluster's own, and the one that it is restored from.

use std::io;
use std::sync::{Arc, OnceLock};

use bucket::{Client, Credentials, Location};
use client::brokers::{LATEST, Position};
use tiering::Traffic;
use tiering::backup::Choice;

use super::{BrokerConfig, ConfigError, ConfigErrorKind, Settings};

pub(crate) const URL: &str = "millrace.remote.url";
pub(crate) const RESTORE_FROM: &str = "millrace.restore.from";
pub(crate) const RESTORE_BROKERS: &str = "millrace.restore.brokers";
pub(crate) const RESTORE_EXCLUDE: &str = "millrace.restore.exclude.topics";
pub(crate) const RESTORE_POINT: &str = "millrace.restore.point";
pub(crate) const BACKUP_INTERVAL: &str = "millrace.backup.interval.ms";
pub(super) const CREDENTIALS: &str = "millrace.remote.credentials";
pub(super) const OPTION: &str = "millrace.remote.option.";
pub(super) const ANY_OPTION: &str = "millrace.remote.option.*";

/// Tiering takes this part of a shard's memory, in addition.
const MEMORY_PART: usize = 4;

/// The threads get mostly the time that the shards leave on their cores.
const SHARDS_PER_THREAD: usize = 2;
const THREADS_MIN: usize = 2;

/// Shared by all shards, and by all snapshots of the settings.
#[derive(Debug)]
pub(crate) struct RemoteStorage {
    pub(crate) location: Arc<Location>,
    pub(crate) traffic: Arc<Traffic>,
    client: OnceLock<Client>,
}

// The released `BrokerConfig` is unwind safe, and holds this. The client is set once, and synchronizes its own state.
impl std::panic::RefUnwindSafe for RemoteStorage {}
const _: () = {
    const fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<BrokerConfig>();
};

/// The recovery point that a new cluster starts from.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RestoreSource {
    pub(crate) storage: RemoteStorage,
    pub(crate) choice: Choice,
    /// The topics to leave out.
    pub(crate) excluded: Vec<String>,
}

fn text<'a>(settings: &'a Settings, key: &str) -> &'a str {
    settings.get(key).map_or("", |it| it.trim())
}

fn invalid(message: String) -> ConfigError {
    ConfigError::new(ConfigErrorKind::InvalidValue, message)
}

/// A recovery point as an operator names it.
pub(crate) fn parse_choice(text: &str) -> Result<Choice, &'static str> {
    match text.parse() {
        Ok(Position::Time(LATEST)) => Ok(Choice::Newest),
        Ok(Position::Time(unix_ms @ 0..)) => Ok(Choice::At(unix_ms)),
        Ok(Position::Offset(number)) => Ok(Choice::Number(number.unsigned_abs())),
        _ => {
            Err("write a point's number, a time such as 2026-01-31T12:00 (UTC), an age such as 2h, or latest")
        }
    }
}

impl RemoteStorage {
    /// The bucket with the URL in the setting `key`. This makes no request.
    fn load(settings: &Settings, key: &str) -> Result<Option<Self>, ConfigError> {
        let url = text(settings, key);
        if url.is_empty() {
            return Ok(None);
        }
        // The underscores in the name of an environment variable arrive as dots.
        let option = |(key, value): (&String, &String)| {
            Some((key.strip_prefix(OPTION)?.replace('.', "_"), value.trim().to_owned()))
        };
        let is_cloud = |key| !text(settings, key).is_empty() && !text(settings, key).starts_with("file:");
        // Both buckets share the options, and a directory takes none.
        let are_for_other = !is_cloud(key) && (is_cloud(URL) || is_cloud(RESTORE_FROM));
        let options = settings.iter().filter_map(option).filter(|_| !are_for_other).collect();
        let credentials = if text(settings, CREDENTIALS) == "platform" {
            Credentials::Platform
        } else {
            Credentials::Static
        };
        let location = Location::new(url, options, credentials)
            .map_err(|error| invalid(format!("{key} cannot be used: {error}")))?;
        Ok(Some(Self { location: Arc::new(location), traffic: Arc::default(), client: OnceLock::new() }))
    }

    /// Start the client's threads. The caller must not be a shard, whose one core they would inherit.
    pub(crate) fn start(&self, shards: usize) -> io::Result<&Client> {
        let threads = shards.div_ceil(SHARDS_PER_THREAD).max(THREADS_MIN);
        let client = Client::start(Arc::clone(&self.location), threads, runtime::uring::run_in_background)?;
        Ok(self.client.get_or_init(|| client))
    }

    /// The parts of the URL, with `.` and `..` resolved.
    fn parts(&self) -> Vec<&str> {
        let mut parts = Vec::new();
        for part in self.location.url().split('/') {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop(),
                _ => parts.push(part),
            }
        }
        parts
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.parts().into_iter().zip(other.parts()).all(|(own, other)| own == other)
    }

    pub(crate) fn client(&self) -> Option<&Client> {
        self.client.get()
    }
}

impl PartialEq for RemoteStorage {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl Eq for RemoteStorage {}

impl BrokerConfig {
    pub(crate) fn remote(&self) -> Option<&Arc<RemoteStorage>> {
        self.layers.remote.as_ref()
    }

    pub(crate) fn restore_source(&self) -> Option<&Arc<RestoreSource>> {
        self.layers.restore.as_ref()
    }

    /// 0 if it is not set.
    pub(crate) fn restore_brokers(&self) -> usize {
        text(&self.layers.fixed, RESTORE_BROKERS).parse().unwrap_or(0)
    }

    pub(super) fn load_buckets(&mut self) -> Result<(), ConfigError> {
        let settings = &self.layers.fixed;
        let (own, source) =
            (RemoteStorage::load(settings, URL)?, RemoteStorage::load(settings, RESTORE_FROM)?);
        let choice = match text(settings, RESTORE_POINT) {
            "" => Choice::Newest,
            _ if source.is_none() => return Err(invalid(format!("{RESTORE_POINT} needs {RESTORE_FROM}"))),
            point => parse_choice(point)
                .map_err(|advice| invalid(format!("{RESTORE_POINT} is invalid: {advice}")))?,
        };
        if own.as_ref().zip(source.as_ref()).is_some_and(|(own, source)| own.overlaps(source)) {
            return Err(invalid(format!(
                "{RESTORE_FROM} and {URL} are the same, or one is inside the other; give the restored cluster a new prefix"
            )));
        }
        if own.is_none() && !self.backup_interval().is_zero() {
            return Err(invalid(format!("{BACKUP_INTERVAL} needs a bucket; set {URL}")));
        }
        let excluded = text(settings, RESTORE_EXCLUDE).split(',').map(str::trim).filter(|it| !it.is_empty());
        let excluded = excluded.map(str::to_owned).collect();
        self.layers.remote = own.map(Arc::new);
        self.layers.restore = source.map(|storage| Arc::new(RestoreSource { storage, choice, excluded }));
        Ok(())
    }
}

/// What tiering takes on a shard that has so much memory for data.
pub(crate) fn memory_bytes(shard_bytes: usize) -> usize {
    (shard_bytes / MEMORY_PART).max(tiering::MEMORY_BYTES_MIN)
}
