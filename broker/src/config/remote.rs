//! The bucket that the settings name.

use std::io;
use std::sync::{Arc, OnceLock};

use bucket::{Client, Credentials, Location};
use tiering::Traffic;

use super::{BrokerConfig, ConfigError, ConfigErrorKind, Settings};

pub(crate) const URL: &str = "millrace.remote.url";
pub(super) const CREDENTIALS: &str = "millrace.remote.credentials";
pub(super) const OPTION: &str = "millrace.remote.option.";
pub(super) const ANY_OPTION: &str = "millrace.remote.option.*";

/// Tiering takes this part of a shard's memory, in addition.
const MEMORY_PART: usize = 4;

const SHARDS_PER_THREAD: usize = 4;
const THREADS_MIN: usize = 2;

/// Shared by all shards, and by all snapshots of the settings.
#[derive(Debug)]
pub(crate) struct RemoteStorage {
    pub(crate) location: Arc<Location>,
    pub(crate) traffic: Arc<Traffic>,
    client: OnceLock<Client>,
}

impl RemoteStorage {
    /// This makes no request.
    pub(super) fn load(settings: &Settings) -> Result<Option<Arc<Self>>, ConfigError> {
        let text = |key: &str| settings.get(key).map_or("", |it| it.trim());
        if text(URL).is_empty() {
            return Ok(None);
        }
        // The underscores in the name of an environment variable arrive as dots.
        let option = |(key, value): (&String, &String)| {
            Some((key.strip_prefix(OPTION)?.replace('.', "_"), value.trim().to_owned()))
        };
        let credentials =
            if text(CREDENTIALS) == "platform" { Credentials::Platform } else { Credentials::Static };
        let location = Location::new(text(URL), settings.iter().filter_map(option).collect(), credentials)
            .map_err(|error| {
                ConfigError::new(ConfigErrorKind::InvalidValue, format!("{URL} cannot be used: {error}"))
            })?;
        Ok(Some(Arc::new(Self {
            location: Arc::new(location),
            traffic: Arc::default(),
            client: OnceLock::new(),
        })))
    }

    /// Start the client's threads. The caller must not be a shard, whose one core they would inherit.
    pub(crate) fn start(&self, shards: usize) -> io::Result<&Client> {
        let threads = shards.div_ceil(SHARDS_PER_THREAD).max(THREADS_MIN);
        let client = Client::start(Arc::clone(&self.location), threads, runtime::uring::stop_preempting)?;
        Ok(self.client.get_or_init(|| client))
    }

    pub(crate) fn client(&self) -> Option<&Client> {
        self.client.get()
    }
}

impl PartialEq for RemoteStorage {
    fn eq(&self, other: &Self) -> bool {
        self.location.url() == other.location.url()
    }
}

impl Eq for RemoteStorage {}

impl BrokerConfig {
    pub(crate) fn remote(&self) -> Option<&Arc<RemoteStorage>> {
        self.layers.remote.as_ref()
    }
}

/// What tiering takes on a shard that has so much memory for data.
pub(crate) fn memory_bytes(shard_bytes: usize) -> usize {
    (shard_bytes / MEMORY_PART).max(tiering::MEMORY_BYTES_MIN)
}
