//! The few lines that the broker prints when it has started.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use runtime::BackendChoice;
use runtime::probe::{DirectoryFacts, directory_facts, register_directory};

use super::allowed_cores::Cores;
use super::doctor::nearest_directory;
use crate::config::memory_plan::MemoryPlan;
use crate::config::{ListenerKind, QueueProtocol};

/// How the data directory is written and read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IoMode {
    /// Direct I/O.
    Direct {
        /// The file system's name.
        file_system: String,
        /// Offsets and lengths have to be multiples of this many bytes, if the kernel says so.
        alignment: Option<u32>,
    },
    /// Through the page cache, because the file system does not do direct I/O.
    Buffered {
        /// The file system's name.
        file_system: String,
    },
}

impl IoMode {
    /// Try what works in the data directory or, where it does not exist yet, in the nearest part of its path that does.
    /// Storage then uses that mode for the directory. Blocks for a moment.
    pub fn probe(data_dir: &Path) -> Result<IoMode, String> {
        let place = nearest_directory(data_dir)?;
        let facts = directory_facts(&place).map_err(|error| format!("{}: {error}", place.display()))?;
        if !facts.known_safe {
            tracing::warn!(file_system = facts.file_system, place = %place.display(),
                "this file system is not known to be safe for data; use ext4 or xfs. Run `millrace doctor` for details");
        }
        register_directory(data_dir, &facts);
        Ok(IoMode::from(facts))
    }
}

impl From<DirectoryFacts> for IoMode {
    fn from(facts: DirectoryFacts) -> IoMode {
        let DirectoryFacts { file_system, direct, alignment, .. } = facts;
        if direct { IoMode::Direct { file_system, alignment } } else { IoMode::Buffered { file_system } }
    }
}

impl fmt::Display for IoMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IoMode::Direct { file_system, alignment: Some(bytes) } => {
                write!(formatter, "{file_system}, direct I/O in multiples of {bytes} bytes")
            }
            IoMode::Direct { file_system, alignment: None } => write!(formatter, "{file_system}, direct I/O"),
            IoMode::Buffered { file_system } => {
                write!(formatter, "{file_system}, buffered: direct I/O is not available")
            }
        }
    }
}

/// A log directory, as the banner shows it.
#[derive(Debug, Clone)]
pub struct DataPlace {
    /// Where it is.
    pub path: PathBuf,
    /// How it is written and read; `None` if it cannot be used.
    pub io_mode: Option<IoMode>,
}

impl fmt::Display for DataPlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.io_mode {
            Some(io_mode) => write!(formatter, "{} ({io_mode})", self.path.display()),
            None => write!(formatter, "{} (offline: it cannot be used)", self.path.display()),
        }
    }
}

/// What the banner says; `Display` is its text.
#[derive(Debug, Clone)]
pub struct Banner {
    /// The version of this build.
    pub version: &'static str,
    /// The cores that run a shard each.
    pub cores: Cores,
    /// How the memory is divided.
    pub memory: MemoryPlan,
    /// The log directories.
    pub data: Vec<DataPlace>,
    /// Where clients connect, as bound.
    pub listeners: Vec<String>,
    /// Where metrics and health are, as bound.
    pub admin: Option<String>,
}

/// The banner's lines about the listeners for queues.
#[derive(Default)]
pub(crate) struct QueueBanner<'a> {
    /// As bound.
    pub(crate) addresses: &'a [(&'static ListenerKind, SocketAddr)],
    /// The user that has the password `guest`.
    pub(crate) guest: Option<&'a str>,
    /// MQTT clients need no login.
    pub(crate) is_mqtt_open: bool,
    /// The management listeners refuse `guest`, because the console has an identity provider.
    pub(crate) has_oidc: bool,
}

impl QueueBanner<'_> {
    fn urls(&self, protocol: QueueProtocol) -> Option<String> {
        let own = self.addresses.iter().filter(|(kind, _)| kind.protocol == protocol);
        own.map(|(kind, address)| kind.url(address)).reduce(|all, next| format!("{all}, {next}"))
    }

    /// An address that a browser on this machine can open.
    fn console_url(&self) -> Option<String> {
        let (kind, address) =
            self.addresses.iter().find(|(kind, _)| kind.protocol == QueueProtocol::Management)?;
        let scheme = if kind.has_tls { "https" } else { "http" };
        Some(match address.ip().is_unspecified() {
            true => format!("{scheme}://localhost:{}/", address.port()),
            false => format!("{scheme}://{address}/"),
        })
    }
}

impl fmt::Display for QueueBanner<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let login = self.guest.map(|user| format!(" (user {user}, password guest)")).unwrap_or_default();
        for (label, protocol) in [("AMQP", QueueProtocol::Amqp), ("management", QueueProtocol::Management)] {
            if let Some(urls) = self.urls(protocol) {
                let login = if protocol == QueueProtocol::Management && self.has_oidc { "" } else { &login };
                writeln!(formatter, "  {label:<10} {urls}{login}")?;
            }
        }
        if let Some(urls) = self.urls(QueueProtocol::Mqtt) {
            let login = if self.is_mqtt_open { " (no login needed)" } else { &login };
            writeln!(formatter, "  {:<10} {urls}, also WebSocket{login}", "MQTT")?;
        }
        if let Some(url) = self.console_url() {
            writeln!(formatter, "  {:<10} {url}", "console")?;
        }
        Ok(())
    }
}

impl Banner {
    /// Say it as one event, for logs that machines read.
    pub fn log(&self) {
        self.log_with(&QueueBanner::default());
    }

    pub(crate) fn log_with(&self, queues: &QueueBanner<'_>) {
        tracing::info!(
            version = self.version,
            cores = %self.cores,
            memory = %self.memory,
            io = BackendChoice::in_use().map(ToString::to_string),
            data = self.data.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            listening = self.listeners.join(","),
            admin = self.admin.as_deref().unwrap_or("off"),
            amqp = queues.urls(QueueProtocol::Amqp),
            management = queues.urls(QueueProtocol::Management),
            mqtt = queues.urls(QueueProtocol::Mqtt),
            console = queues.console_url(),
            "started"
        );
    }
}

impl fmt::Display for Banner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "Millrace {}", self.version)?;
        writeln!(formatter, "  cores      {}", self.cores)?;
        writeln!(formatter, "  memory     {}", self.memory)?;
        if let Some(choice) = BackendChoice::in_use() {
            writeln!(formatter, "  I/O        {choice}")?;
        }
        for place in &self.data {
            writeln!(formatter, "  data       {place}")?;
        }
        writeln!(formatter, "  listening  {}", self.listeners.join(", "))?;
        match &self.admin {
            Some(url) if url.contains("://") => writeln!(formatter, "  admin      {url}/"),
            Some(address) => writeln!(formatter, "  admin      http://{address}/"),
            None => writeln!(formatter, "  admin      off"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_banner_says_what_runs_where() {
        let mut banner = Banner {
            version: "0.1.0",
            cores: Cores::choose(&[0, 2, 3, 4], &[0, 1, 2, 3, 4], Some(3.5)).unwrap(),
            memory: MemoryPlan {
                limit_bytes: 2 << 30,
                limit_origin: "the machine".to_owned(),
                shards: 4,
                shard_bytes: 240 << 20,
                read_cache_bytes: 64 << 20,
            },
            data: vec![DataPlace {
                path: PathBuf::from("./data"),
                io_mode: Some(IoMode::Direct { file_system: "ext4".to_owned(), alignment: Some(512) }),
            }],
            listeners: vec!["127.0.0.1:9092".to_owned(), "[::1]:9093".to_owned()],
            admin: Some("127.0.0.1:9644".to_owned()),
        };
        let expected = "Millrace 0.1.0\n  cores      4 cores: 0,2-4 (of 5, with a quota of 3.50)\n  memory     240 MiB and a read cache of 64 MiB per core; the \
                        machine has 2048 MiB\n  data       ./data (ext4, direct I/O in multiples of 512 bytes)\n  \
                        listening  127.0.0.1:9092, [::1]:9093\n  admin      http://127.0.0.1:9644/\n";
        assert_eq!(banner.to_string(), expected);

        banner.cores = Cores::choose(&[1], &[0, 1], None).unwrap();
        banner.memory.limit_bytes = 0;
        banner.data[0].io_mode = Some(IoMode::Buffered { file_system: "tmpfs".to_owned() });
        banner.data.push(DataPlace { path: PathBuf::from("/b"), io_mode: None });
        banner.admin = None;
        let text = banner.to_string();
        for part in [
            "1 core: 1 (of 2)\n",
            "64 MiB per core\n",
            "  data       ./data (tmpfs, buffered: direct I/O is not available)\n  data       /b (offline: it cannot be used)\n",
            "admin      off\n",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
