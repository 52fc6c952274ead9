//! What is logged: a level for each target, a target being one of our crates or a module of one.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Our crates that log. `millrace` stands for all of them.
pub(super) const CRATES: &[&str] =
    &["admin", "broker", "console", "management", "net", "replication", "runtime", "storage"];

/// Modules that a release had under another path, and where their code is today. Filters may use either path.
const MOVED: &[(&str, &str)] = &[
    ("broker::admin::server", "admin::server"),
    ("broker::api::dispatch", "broker::kafka::dispatch"),
    ("broker::api::fetch::partitions", "broker::partitions::read::partitions"),
    ("broker::api::fetch::read", "broker::partitions::read"),
    ("broker::api::find_coordinator", "broker::kafka::handlers::groups::find_coordinator"),
    ("broker::api::forwarding", "broker::kafka::forwarding"),
    ("broker::api::loggers", "broker::kafka::handlers::configs::loggers"),
    ("broker::api::produce", "broker::partitions::append"),
    ("broker::api::transactions", "broker::partitions::transactions"),
    ("broker::clients::connection", "broker::kafka::connection"),
    ("broker::clients::connections", "broker::listeners::connections"),
    ("broker::clients::listener", "broker::listeners::listener"),
    ("broker::clients::peer", "broker::kafka::peer"),
    ("storage::manager", "storage::upkeep::closing"),
];

/// The name that stands for all of [`CRATES`].
pub(super) const ALL: &str = "millrace";

/// A target or a list of settings longer than this is refused.
const TEXT_BYTES_MAX: usize = 4096;

/// The level of every target. What has none of its own takes that of what it is in, in the end the root's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogFilter {
    pub(super) root: LevelFilter,
    pub(super) targets: BTreeMap<String, LevelFilter>,
}

impl Default for LogFilter {
    /// Our few lines, and only warnings of the libraries.
    fn default() -> Self {
        let targets = CRATES.iter().map(|name| ((*name).to_owned(), LevelFilter::INFO)).collect();
        Self { root: LevelFilter::WARN, targets }
    }
}

impl LogFilter {
    /// Read a level (`debug`), or levels of targets (`warn,storage=debug`). Names that are none of ours are refused or,
    /// where a setting is shared with other programs, ignored.
    ///
    /// # Errors
    /// What is wrong, with what would be right.
    pub(super) fn parse(text: &str, refuse_unknown: bool) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("a log filter has at most {TEXT_BYTES_MAX} bytes"));
        }
        let mut filter = Self { root: LevelFilter::ERROR, targets: BTreeMap::new() };
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            match part.split_once('=') {
                Some((name, level)) => {
                    let (name, level) = (name.trim(), parse_level(level.trim())?);
                    if is_known(name) {
                        filter.set(name, level);
                    } else if refuse_unknown {
                        return Err(unknown(name));
                    }
                }
                None => match LevelFilter::from_str(part) {
                    Ok(level) => filter.root = level,
                    Err(_) if is_known(part) => filter.set(part, LevelFilter::TRACE),
                    Err(_) if refuse_unknown => return Err(unknown(part)),
                    Err(_) => {}
                },
            }
        }
        Ok(filter)
    }

    /// Give a known target a level of its own.
    pub(super) fn set(&mut self, name: &str, level: LevelFilter) {
        if name == ALL {
            self.targets.clear();
            self.targets.extend(CRATES.iter().map(|name| ((*name).to_owned(), level)));
        } else {
            self.targets.insert(name.to_owned(), level);
        }
    }

    /// Take a target's own level away.
    pub(super) fn unset(&mut self, name: &str) {
        if name == ALL {
            self.targets.clear();
        } else {
            self.targets.remove(name);
        }
    }

    /// The level that counts for a target.
    pub(super) fn level(&self, name: &str) -> LevelFilter {
        let mut name = name;
        loop {
            if let Some(level) = self.targets.get(name) {
                return *level;
            }
            let Some((outer, _)) = name.rsplit_once("::") else { return self.root };
            name = outer;
        }
    }

    /// The same for the library that filters.
    pub(super) fn to_targets(&self) -> Targets {
        let mut targets = self.targets.clone();
        for (old, new) in MOVED {
            // The name with more segments wins. Of two with as many, `max_by_key` returns the last, which is today's.
            let matches = [old, new].into_iter().filter_map(|module| self.longest_match(module));
            let closest = matches.max_by_key(|(name, _)| name.matches("::").count());
            targets.insert((*new).to_owned(), closest.map_or(self.root, |(_, level)| level));
        }
        // The binary's own crate is named `millrace`, and logs the warnings about settings.
        targets.insert(ALL.to_owned(), self.level("broker").max(self.root));
        // The bucket's libraries would log signed URLs and headers.
        targets.extend(["h2", "hyper_util", "object_store"].map(|name| (name.to_owned(), LevelFilter::OFF)));
        Targets::new().with_default(self.root).with_targets(targets)
    }

    /// The target that [`Targets`] would apply to a module: the longest one that is a prefix of its path.
    fn longest_match(&self, module: &str) -> Option<(&str, LevelFilter)> {
        let mut targets = self.targets.iter().map(|(name, level)| (name.as_str(), *level));
        targets.rfind(|(name, _)| module.starts_with(name))
    }
}

impl fmt::Display for LogFilter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.root)?;
        self.targets.iter().try_for_each(|(name, level)| write!(formatter, ",{name}={level}"))
    }
}

/// Whether this is [`ALL`], one of [`CRATES`] or could be a module of one.
pub(super) fn is_known(name: &str) -> bool {
    let (first, rest) = name.split_once("::").map_or((name, None), |(first, rest)| (first, Some(rest)));
    let is_module = |rest: &str| {
        rest.split("::").all(|part| {
            !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        })
    };
    match rest {
        None => first == ALL || CRATES.contains(&first),
        Some(rest) => CRATES.contains(&first) && is_module(rest),
    }
}

fn parse_level(text: &str) -> Result<LevelFilter, String> {
    LevelFilter::from_str(text)
        .map_err(|_| format!("'{text}' is not a level; levels are off, error, warn, info, debug and trace"))
}

fn unknown(name: &str) -> String {
    format!(
        "'{name}' is neither a level (off, error, warn, info, debug, trace) nor a log target; targets are {ALL} (all of \
         ours), {} and their modules, such as storage::recovery=debug",
        CRATES.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use tracing::Level;

    use super::*;

    /// The directory of each library in the workspace that depends on `tracing`, by the library's name.
    fn crates_that_log() -> BTreeMap<String, PathBuf> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let workspace = fs::read_to_string(root.join("Cargo.toml")).unwrap();
        let members = workspace.split_once("members = [").unwrap().1.split_once(']').unwrap().0;
        let mut found = BTreeMap::new();
        for member in members.split('"').skip(1).step_by(2) {
            let manifest = fs::read_to_string(root.join(member).join("Cargo.toml")).unwrap();
            let mut lines = manifest.lines().take_while(|line| *line != "[dev-dependencies]");
            let logs = lines.any(|line| line.split(['.', ' ']).next() == Some("tracing"));
            if let Some((_, library)) = manifest.split_once("[lib]").filter(|_| logs) {
                found.insert(library.split('"').nth(1).unwrap().to_owned(), root.join(member));
            }
        }
        found
    }

    #[test]
    fn every_crate_that_logs_is_a_target() {
        let crates = crates_that_log();
        assert!(crates.contains_key("storage"), "{crates:?}");
        for name in crates.keys() {
            assert!(is_known(name), "add {name} to CRATES");
        }
    }

    #[test]
    fn every_moved_module_is_where_the_table_says() {
        let crates = crates_that_log();
        for (_, new) in MOVED {
            let (name, module) = new.split_once("::").unwrap();
            let path = crates[name].join("src").join(module.replace("::", "/"));
            let source = fs::read_to_string(path.with_extension("rs"));
            let source = source.or_else(|_| fs::read_to_string(path.join("mod.rs")));
            assert!(source.is_ok_and(|text| text.contains("tracing::")), "{new} does not log: update MOVED");
        }
    }

    #[test]
    fn old_targets_select_the_code_that_they_named() {
        let dispatch = "broker::kafka::dispatch";
        for (text, module, expected) in [
            ("broker::api::dispatch=debug", dispatch, true),
            ("broker::api::dispatch", dispatch, true),
            ("broker::api=debug", dispatch, true),
            ("broker::api=debug", "broker::partitions::append", true),
            ("broker::api=debug", "broker::kafka::connection", false),
            ("broker::clients=debug", "broker::kafka::connection::from_broker", true),
            ("broker::api::fetch::read=debug", "broker::partitions::read::partitions", false),
            ("broker::admin=debug", "admin::server", true),
            ("broker=debug", "admin::server", true),
            ("broker=debug,admin=warn", "admin::server", false),
            ("debug,broker::api=off", dispatch, false),
            ("broker::api=debug,broker::api::dispatch=warn", dispatch, false),
            ("broker::kafka=warn,broker::api::dispatch=debug", dispatch, true),
            ("broker::kafka=debug,broker::api=warn", dispatch, true),
            ("broker::kafka=debug", dispatch, true),
            ("debug", dispatch, true),
            ("millrace=debug", "millrace", true),
        ] {
            let targets = LogFilter::parse(text, true).unwrap().to_targets();
            assert_eq!(targets.would_enable(module, &Level::DEBUG), expected, "{text} {module}");
        }
    }

    #[test]
    fn filters_are_read() {
        let all = |level: &str| CRATES.iter().map(|name| format!(",{name}={level}")).collect::<String>();
        for (text, expected) in [
            ("debug", "debug".to_owned()),
            ("DEBUG", "debug".to_owned()),
            ("storage=trace", "error,storage=trace".to_owned()),
            ("warn, storage::recovery=debug", "warn,storage::recovery=debug".to_owned()),
            ("millrace=debug", format!("error{}", all("debug"))),
            ("millrace=info,net=off", format!("error{}", all("info").replace("net=info", "net=off"))),
            ("broker", "error,broker=trace".to_owned()),
            ("off", "off".to_owned()),
        ] {
            assert_eq!(LogFilter::parse(text, true).map(|filter| filter.to_string()), Ok(expected), "{text}");
        }
        assert_eq!(LogFilter::default().to_string(), format!("warn{}", all("info")));
    }

    #[test]
    fn a_bad_filter_is_refused_with_what_would_be_right() {
        for (text, words) in [
            ("storage=loud", &["'loud'", "off, error, warn, info, debug"][..]),
            ("verbose", &["'verbose'", "millrace", "storage"]),
            ("strorage=debug", &["'strorage'", "admin, broker, console, management, net"]),
            ("storage[span]=debug", &["'storage[span]'"]),
            ("storage::=debug", &["'storage::'"]),
            ("=debug", &["''"]),
        ] {
            let error = LogFilter::parse(text, true).unwrap_err();
            for word in words {
                assert!(error.contains(word), "{word} is not in {error}");
            }
        }
        // A setting that other programs read too names their targets.
        let shared = LogFilter::parse("hyper=debug,storage=info", false).unwrap();
        assert_eq!(shared.to_string(), "error,storage=info");
        assert!(LogFilter::parse("storage=loud", false).is_err());
    }

    #[test]
    fn a_target_without_a_level_takes_that_of_what_it_is_in() {
        let mut filter = LogFilter::parse("warn,storage=info,storage::recovery=debug", true).unwrap();
        for (name, expected) in [
            ("storage", LevelFilter::INFO),
            ("storage::recovery::scan", LevelFilter::DEBUG),
            ("storage::log", LevelFilter::INFO),
            ("net", LevelFilter::WARN),
        ] {
            assert_eq!(filter.level(name), expected, "{name}");
        }
        filter.unset("storage::recovery");
        assert_eq!(filter.level("storage::recovery"), LevelFilter::INFO);
        filter.unset("millrace");
        assert_eq!(filter.to_string(), "warn");
    }
}
