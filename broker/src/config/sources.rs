//! Collects what was set at start: the file first, then environment variables, then `--set`, then the flags that stand for a key.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::broker_config::BrokerConfig;
use super::definition::{Definition, Scope, ValueType};
use super::definitions::{Definitions, is_secret, is_security};
use super::effective::HIDDEN;
use super::environment::{CLUSTER_ID, Environment, Meaning};
use super::error::{ConfigError, ConfigErrorKind};
use super::images::{self, Implied};
use super::layers::Settings;
use super::properties::parse_properties;
use super::{decode_properties, listener, typed_value, units, value};

/// Settings of the command line and the file. Each is checked as it comes, so that a mistake says where it stands; a later
/// one replaces an earlier one of the same key.
#[derive(Debug, Clone, Default)]
pub struct StaticSettings {
    settings: Settings,
    places: BTreeMap<String, String>,
    mistakes: Vec<ConfigError>,
    environment: Environment,
    /// Names that the settings give to Kafka's provider of environment variables.
    providers: Vec<String>,
    /// By key, or by the name of the file or variable that had no effect.
    warnings: BTreeMap<String, String>,
}

/// A file larger than this is not a configuration.
const FILE_SIZE_MAX: usize = 1 << 20;

/// Mistakes beyond this many are not looked for.
const MISTAKES_MAX: usize = 100;

/// Settings whose values are directories.
const PATH_KEYS: [&str; 3] = ["log.dir", "log.dirs", "metadata.log.dir"];

impl StaticSettings {
    /// No settings yet, with these variables for [`StaticSettings::add_variables`] and for `${env:NAME}`.
    pub(crate) fn in_environment(environment: Environment) -> Self {
        Self { environment, ..Self::default() }
    }

    /// Read a properties file.
    pub fn add_file(&mut self, path: &Path) {
        let name = path.display().to_string();
        let mut bytes = Vec::new();
        match File::open(path).and_then(|file| file.take(FILE_SIZE_MAX as u64 + 1).read_to_end(&mut bytes)) {
            Ok(size) if size > FILE_SIZE_MAX => self.mistake(too_large(&name)),
            Ok(_) => self.add_text(&name, &decode_properties(&bytes)),
            Err(error) => self.mistake(ConfigError::new(ConfigErrorKind::File, error.to_string()).at(&name)),
        }
    }

    /// Take the text of a properties file called `name`.
    pub fn add_text(&mut self, name: &str, text: &str) {
        if text.len() > FILE_SIZE_MAX {
            return self.mistake(too_large(name));
        }
        match parse_properties(name, text) {
            Ok(properties) if properties.is_empty() => {
                self.warnings.insert(name.to_owned(), format!("{name} contains no settings"));
            }
            Ok(properties) => {
                let place = |line| format!("{name}:{line}");
                self.add_all(properties.into_iter().map(|it| (it.key, it.value, place(it.line))).collect());
            }
            Err(error) => self.mistake(error),
        }
    }

    /// Take the `KAFKA_*`, `KAFKA_CFG_*` and `MILLRACE_*` variables that name settings.
    pub(crate) fn add_variables(&mut self) {
        let mut entries = Vec::new();
        for (name, text, meaning) in self.environment.prefixed() {
            match meaning {
                Meaning::Setting(key) => entries.push((key, text.to_owned(), format!("variable {name}"))),
                Meaning::Doubtful(reason) => {
                    self.warnings.insert(name.to_owned(), format!("variable {name} is ignored: {reason}"));
                }
                Meaning::Unrelated => {}
            }
        }
        // The name is too general to be trusted outside an environment that is written for a Kafka image.
        let is_for_image = entries.iter().any(|(.., place)| place.starts_with("variable KAFKA_"));
        if let Some(id) = self.environment.get("CLUSTER_ID").filter(|id| is_for_image && !id.is_empty()) {
            entries.insert(0, (CLUSTER_ID.to_owned(), id.to_owned(), "variable CLUSTER_ID".to_owned()));
        }
        self.add_all(entries);
        self.listen_where_advertised();
        let implied = images::implied(&self.environment, &|key| self.settings.get(key).map(String::as_str));
        for Implied { key, value, variable } in implied {
            let place = format!("variable {variable}");
            match value {
                Ok(text) => self.add(&key, &text, &place),
                Err(problem) => self.mistake(ConfigError::invalid_value(&key, HIDDEN, problem).at(place)),
            }
        }
    }

    /// Without `listeners`, the Apache and Confluent images listen on all interfaces at the advertised ports.
    fn listen_where_advertised(&mut self) {
        const SOURCE: &str = "variable KAFKA_ADVERTISED_LISTENERS";
        if self.place("advertised.listeners") != Some(SOURCE) || self.place("listeners").is_some() {
            return;
        }
        let advertised = listener::parse_all(&value::list(self.text("advertised.listeners")));
        let listeners = advertised.unwrap_or_default().into_iter();
        let listeners: Vec<String> = listeners.map(|it| format!("{}://:{}", it.name, it.port)).collect();
        self.add("listeners", &listeners.join(","), &format!("derived from {SOURCE}"));
    }

    /// Take keys, values and places in which `${env:NAME}` is to be replaced.
    fn add_all(&mut self, entries: Vec<(String, String, String)>) {
        let (providers, entries): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(key, ..)| key.starts_with("config.providers."));
        for (key, class, _) in providers {
            let name = key.strip_prefix("config.providers.").and_then(|key| key.strip_suffix(".class"));
            let name = name.filter(|_| class.ends_with(".EnvVarConfigProvider"));
            self.providers.extend(name.map(str::to_owned));
        }
        for (key, text, place) in entries {
            // Earlier versions took a reference literally, and may have stored data under that name.
            let is_in_use = |path: &String| path.contains("${") && Path::new(path).is_dir();
            if PATH_KEYS.contains(&key.as_str()) && value::list(&text).iter().any(is_in_use) {
                self.add(&key, &text, &place);
                let warning = format!(
                    "{place}: {key}: a directory with this literal name exists, so it is used and the variable is not replaced"
                );
                self.warnings.insert(key, warning);
                continue;
            }
            match typed_value::expand(&text, &self.environment, &self.providers) {
                Ok(expanded) => self.add(&key, &expanded, &place),
                Err(_) if is_secret(&key) => {
                    let problem = "it contains a ${...} that cannot be replaced; only ${env:NAME} of a variable that is set can be";
                    self.mistake(ConfigError::invalid_value(&key, HIDDEN, problem).at(place));
                }
                Err(problem) => self.mistake(ConfigError::invalid_value(&key, &text, problem).at(place)),
            }
        }
    }

    /// Values that are valid but probably not what was meant, and variables that were ignored.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.values().cloned().collect()
    }

    /// Take the `KEY=VALUE` of a `--set`.
    pub fn add_assignment(&mut self, assignment: &str) {
        let secret = assignment.split_once('=').map(|(key, _)| key.trim()).filter(|key| is_secret(key));
        let place = format!("--set {}", secret.unwrap_or(assignment));
        match assignment.split_once('=') {
            Some((key, text)) if !key.trim().is_empty() => self.add(key.trim(), text, &place),
            _ => self.mistake(ConfigError::new(ConfigErrorKind::File, "write KEY=VALUE").at(place)),
        }
    }

    /// Take one setting; `place` is where it was found. A number may have a unit.
    pub fn add(&mut self, key: &str, text: &str, place: &str) {
        let is_empty_text = |row: &Definition| {
            matches!(row.value_type, ValueType::String | ValueType::List) && value::parse(row, "").is_ok()
        };
        if is_security(key)
            && text.trim().is_empty()
            && !Definitions::require(Scope::Broker, key).is_ok_and(is_empty_text)
        {
            // Templates leave settings empty that they do not use.
            return;
        }
        let pitfall = typed_value::pitfall(text, PATH_KEYS.contains(&key)).filter(|_| !is_secret(key));
        match checked(key, text) {
            Ok(text) => {
                match pitfall {
                    Some(pitfall) => {
                        self.warnings.insert(key.to_owned(), format!("{place}: {key}: {pitfall}"))
                    }
                    None => self.warnings.remove(key),
                };
                self.settings.insert(key.to_owned(), text);
                self.places.insert(key.to_owned(), place.to_owned());
            }
            Err(error) => match pitfall.filter(|_| error.kind() == ConfigErrorKind::InvalidValue) {
                Some(pitfall) => {
                    self.mistake(ConfigError::new(error.kind(), format!("{error} ({pitfall})")).at(place))
                }
                None => self.mistake(error.at(place)),
            },
        }
    }

    /// What a key was set to, or its default.
    pub fn text(&self, key: &str) -> &str {
        let set = self.settings.get(key).map(String::as_str);
        let default = || Definitions::find(Scope::Broker, key).and_then(|row| row.default);
        set.or_else(default).unwrap_or_default()
    }

    /// Where a key was set last.
    pub fn place(&self, key: &str) -> Option<&str> {
        self.places.get(key).map(String::as_str)
    }

    /// Check the settings against each other and build the snapshot.
    ///
    /// # Errors
    /// The first mistake.
    pub fn build(self) -> Result<BrokerConfig, ConfigError> {
        self.check().map_err(|mut mistakes| mistakes.swap_remove(0))
    }

    /// The same, but all mistakes at once; never an empty list.
    ///
    /// # Errors
    /// All mistakes.
    pub fn check(self) -> Result<BrokerConfig, Vec<ConfigError>> {
        let built = BrokerConfig::check_static(self.settings);
        if self.mistakes.is_empty() {
            return built;
        }
        Err(self.mistakes.into_iter().chain(built.err().into_iter().flatten()).collect())
    }

    fn mistake(&mut self, mistake: ConfigError) {
        if self.mistakes.len() < MISTAKES_MAX {
            self.mistakes.push(mistake);
        }
    }
}

fn too_large(name: &str) -> ConfigError {
    let why = format!("larger than {FILE_SIZE_MAX} bytes, which is not a configuration file");
    ConfigError::new(ConfigErrorKind::File, why).at(name)
}

/// The text of a value without a unit, if it is one.
fn checked(key: &str, text: &str) -> Result<String, ConfigError> {
    let row = Definitions::require(Scope::Broker, key)?;
    let plain = units::plain(row, text).map_err(|problem| ConfigError::invalid_value(key, text, problem))?;
    let text = plain.unwrap_or_else(|| text.to_owned());
    value::parse(row, &text)?;
    Ok(text)
}
