//! `rabbitmq.conf`, and the definitions files that come with it. The management API reads those.

mod config;
mod listeners;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use security::properties_file::decode_properties;
use serde_json::{Value, json};

use self::config::Config;
use crate::files::{Error, Files, Result, expand};
use crate::translation::{MESSAGE_BYTES_MAX, NO_EQUIVALENT, Translation};

/// RabbitMQ's error responses are shorter than this.
const ERROR_BYTES_MAX: usize = 4096;

const LIMITS: [(&str, &str, RangeInclusive<i64>); 7] = [
    ("channel_max", "millrace.amqp.channel.max", 1..=65_535),
    ("consumer_timeout", "millrace.amqp.consumer.timeout.ms", 1..=3_153_600_000_000),
    ("frame_max", "millrace.amqp.frame.max.bytes", 8192..=1 << 20),
    ("heartbeat", "millrace.amqp.heartbeat.seconds", 0..=65_535),
    ("max_message_size", "millrace.amqp.message.max.bytes", 1..=MESSAGE_BYTES_MAX),
    ("mqtt.max_packet_size_authenticated", "millrace.mqtt.packet.max.bytes", 128..=MESSAGE_BYTES_MAX),
    (
        "mqtt.max_session_expiry_interval_seconds",
        "millrace.mqtt.session.expiry.max.seconds",
        1..=4_294_967_295,
    ),
];

/// What to look at in place of the keys with a prefix.
const ADVICE: [(&str, &str); 6] = [
    ("cluster_formation.", "--join"),
    ("disk_free_limit", "docs/operations/full-disk.md"),
    ("mqtt.allow_anonymous", "millrace.mqtt.allow.anonymous"),
    ("prometheus.", "millrace.admin.listen and millrace.metrics.rabbitmq.enable"),
    ("total_memory_", "millrace.memory.per.shard.bytes"),
    ("vm_memory_", "millrace.memory.per.shard.bytes"),
];

/// What RabbitMQ's files mean for Millrace.
#[derive(Default)]
#[non_exhaustive]
pub struct Rabbitmq {
    /// The settings and notes.
    pub translation: Translation,
    /// The path and content of each definitions file.
    pub definitions: Vec<(PathBuf, Vec<u8>)>,
    /// The users that RabbitMQ admits only on loopback.
    pub local_users: BTreeSet<String>,
}

impl Rabbitmq {
    /// Read these files, which are recognized by their content, and those that they name.
    ///
    /// # Errors
    /// A file is missing or malformed.
    pub fn read(paths: &[PathBuf]) -> Result<Self> {
        let (mut files, mut config) = (Files::default(), Config::default());
        let mut source = Self { local_users: ["guest".to_owned()].into(), ..Self::default() };
        source.translation.enable_acls();
        for path in paths {
            for path in expand(path, &["conf", "json"])? {
                source.add(&mut files, &mut config, &path)?;
            }
        }
        if config.is_empty() {
            return Ok(source);
        }
        // An export of the running broker is newer than the file that it has started with.
        let has_export = !source.definitions.is_empty();
        for key in ["load_definitions", "management.load_definitions", "definitions.local.path"] {
            match config.take(key) {
                Some(setting) if has_export => {
                    source.translation.note(&setting, "is replaced by the definitions that you named")
                }
                Some(setting) => source.definitions.extend(crate::read_definitions(&setting.path()?)?),
                None => {}
            }
        }
        source.translate(config)?;
        Ok(source)
    }

    fn add(&mut self, files: &mut Files, config: &mut Config, path: &Path) -> Result<()> {
        let bytes = files.read(path)?;
        let text = decode_properties(&bytes);
        if text.trim_start().starts_with('{') || path.extension().is_some_and(|it| it == "json") {
            check_not_an_error(path, &text)?;
            self.definitions.push((path.to_owned(), bytes));
            Ok(())
        } else if bytes.is_empty() {
            Err(Error::of(path, "it is empty"))
        } else if text.trim_start().starts_with(['[', '%']) {
            Err(Error::of(path, "Erlang terms are not supported; name rabbitmq.conf or a definitions file"))
        } else {
            let lines = files.split(path, &text)?;
            config.add_all(files, lines)
        }
    }

    fn translate(&mut self, mut config: Config) -> Result<()> {
        for setting in config.take_all("loopback_users") {
            match setting.key.split_once('.') {
                None if setting.value == "none" => self.local_users.clear(),
                None => return Err(setting.line.error("expected none, or loopback_users.NAME = true")),
                Some((_, user)) if setting.flag()? => drop(self.local_users.insert(user.replace(r"\.", "."))),
                Some((_, user)) => drop(self.local_users.remove(user)),
            }
        }
        self.check_backends(&mut config)?;
        if self.definitions.is_empty() {
            self.definitions.extend(default_user(&mut config)?);
        }
        let out = &mut self.translation;
        listeners::translate(&mut config, out)?;
        for (key, name, range) in LIMITS {
            config.take(key).map_or(Ok(()), |setting| out.limit(&setting, name, range))?;
        }
        for setting in config.into_rest() {
            match ADVICE.iter().find(|(prefix, _)| setting.key.starts_with(prefix)) {
                Some((_, advice)) => out.note(&setting, &format!("{NO_EQUIVALENT}; see {advice}")),
                None if setting.key == "definitions.import_backend"
                    && setting.value == "local_filesystem" => {}
                None => out.note(&setting, NO_EQUIVALENT),
            }
        }
        Ok(())
    }

    /// The passwords and permissions of definitions apply only if RabbitMQ checks them.
    fn check_backends(&mut self, config: &mut Config) -> Result<()> {
        let is_cache_internal =
            config.take_all("auth_cache.cached_backend").iter().all(|it| it.value.ends_with("internal"));
        let (internal, mut others): (Vec<_>, Vec<_>) =
            config.take_all("auth_backends").into_iter().partition(|it| {
                it.value.ends_with("internal") || (is_cache_internal && it.value.ends_with("cache"))
            });
        // A backend can be given as two halves, which check passwords and permissions.
        let keys = BTreeSet::from_iter(internal.iter().map(|it| it.key.clone()));
        let (internal, halves): (Vec<_>, Vec<_>) =
            internal.into_iter().partition(|it| match it.key.rsplit_once('.') {
                Some((backend, "authn" | "authz")) => {
                    ["authn", "authz"].iter().all(|half| keys.contains(&format!("{backend}.{half}")))
                }
                _ => true,
            });
        others.extend(halves);
        if let (None, Some(other)) = (internal.first(), others.first()) {
            return Err(other.line.error("RabbitMQ does not use its own passwords and permissions; remove auth_backends to import them anyway"));
        }
        others
            .iter()
            .for_each(|it| self.translation.note(it, "has no equivalent; its users are not imported"));
        let mechanisms = config.take_all("auth_mechanisms");
        match mechanisms.first().filter(|_| !mechanisms.iter().any(|it| it.value.ends_with("PLAIN"))) {
            Some(first) => Err(first
                .line
                .error("Millrace always accepts passwords; remove auth_mechanisms to import anyway")),
            None => Ok(()),
        }
    }
}

/// Without `--fail`, curl saves the error of a refused export in place of the definitions.
fn check_not_an_error(path: &Path, text: &str) -> Result<()> {
    let small = (text.len() <= ERROR_BYTES_MAX).then(|| serde_json::from_str::<Value>(text).ok()).flatten();
    match small.as_ref().and_then(|it| it["error"].as_str()) {
        Some(error) => Err(Error::of(
            path,
            format!("it has RabbitMQ's error {error:?} instead of definitions; export them again"),
        )),
        None => Ok(()),
    }
}

/// Definitions with the user that RabbitMQ creates when it starts without any.
fn default_user(config: &mut Config) -> Result<Option<(PathBuf, Vec<u8>)>> {
    let Some(password) = config.take("default_pass") else { return Ok(None) };
    if password.value.starts_with("encrypted:") {
        return Err(password
            .line
            .error("default_pass is encrypted; export the definitions, and name that file too"));
    }
    let (mut tags, named) = (Vec::new(), config.take_all("default_user_tags"));
    for setting in &named {
        if setting.flag()? {
            tags.extend(setting.key.rsplit('.').next());
        }
    }
    tags.extend(named.is_empty().then_some("administrator"));
    let mut value =
        |key: &str, default: &str| config.take(key).map_or_else(|| default.to_owned(), |it| it.value);
    let (user, vhost) = (value("default_user", "guest"), value("default_vhost", "/"));
    let [configure, write, read] =
        ["configure", "write", "read"].map(|it| value(&format!("default_permissions.{it}"), ".*"));
    let definitions = json!({
        "vhosts": [{"name": vhost}],
        "users": [{"name": user, "password": password.value, "tags": tags}],
        "permissions": [{"user": user, "vhost": vhost, "configure": configure, "write": write, "read": read}],
    });
    Ok(Some((password.line.file.to_path_buf(), definitions.to_string().into())))
}
