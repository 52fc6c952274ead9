//! Sorts the lines of `mosquitto.conf` by what they apply to, and translates the general ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::listeners::{self, Access};
use crate::files::{Files, Line, Result, Setting, expand, split_word};
use crate::translation::{MESSAGE_BYTES_MAX, NO_EQUIVALENT, Translation};

const LISTENERS_MAX: usize = 100;

/// They apply to all listeners, unless `per_listener_settings` is true.
const SECURITY: &str = "acl_file allow_anonymous auth_plugin password_file plugin plugin_use";
const GLOBAL_SECURITY: &str = "clientid_prefixes global_plugin";
const LISTENER: &str = "bind_address bind_interface cafile certfile crlfile enable_proxy_protocol keyfile \
    listener_allow_anonymous mount_point port protocol psk_hint require_certificate tls_version use_identity_as_username \
    use_subject_as_username use_username_as_clientid";
const BRIDGE: &str = "address addresses cleansession clientid connection idle_timeout keepalive_interval notification_topic \
    notifications notifications_local_only password restart_timeout round_robin start_type threshold topic try_private username";
const BRIDGE_PREFIXES: &str = "bridge_ local_ remote_";
const STORAGE_PREFIXES: &str = "autosave_ persistence retained_persistence";
const OTHER: &str = "accept_protocol_versions allow_duplicate_messages allow_zero_length_clientid auto_id_prefix capath \
    check_retain_source connection_messages dhparamfile disable_client_cert_date_checks enable_control_api http_dir \
    listener_auto_id_prefix memory_limit packet_buffer_size pid_file psk_file queue_qos0_messages retry_interval \
    set_tcp_nodelay socket_domain store_clean_interval sys_interval upgrade_outgoing_qos user";
const OTHER_PREFIXES: &str =
    "auth_opt_ auth_plugin_ ciphers global_max_ log_ max_ plugin_ proxy_ retain_ tls_ websockets_";

/// Options by their keys. A later line replaces an earlier one.
pub(super) type Section = BTreeMap<String, Setting>;

#[derive(Default)]
pub(super) struct Config {
    is_per_listener: bool,
    security: Section,
    /// The options before the first `listener` line of their file.
    default_listener: Section,
    listeners: Vec<Section>,
    general: Vec<Setting>,
    included: BTreeSet<PathBuf>,
}

/// The file itself, or a directory's in the order in which Mosquitto reads them: each character is compared without its case first.
pub(super) fn in_reading_order(path: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::from_iter(expand(path, &["conf"])?);
    paths.sort_by_cached_key(|path| {
        Vec::from_iter(
            path.as_os_str().as_encoded_bytes().iter().map(|byte| (byte.to_ascii_uppercase(), *byte)),
        )
    });
    Ok(paths)
}

fn is_in(list: &str, key: &str) -> bool {
    list.split(' ').any(|it| it == key)
}

fn has_prefix(list: &str, key: &str) -> bool {
    list.split(' ').any(|it| key.starts_with(it))
}

impl Config {
    /// As in Mosquitto, only a main file can include others, and an option applies only to a listener of its own file.
    pub(super) fn add(&mut self, files: &mut Files, lines: Vec<Line>, is_main: bool) -> Result<()> {
        let mut own_listener = None::<usize>;
        for line in lines {
            let (key, value) = split_word(&line.text);
            if value.is_empty() || !key.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it)) {
                return Err(line.error("expected an option, a space and a value"));
            }
            let setting = Setting { key: key.to_owned(), value: value.to_owned(), line: line.clone() };
            if key == "listener" {
                own_listener = Some(self.listeners.len());
            }
            let listener =
                own_listener.and_then(|at| self.listeners.get_mut(at)).unwrap_or(&mut self.default_listener);
            let section = match key {
                _ if is_in(LISTENER, key) || (self.is_per_listener && is_in(SECURITY, key)) => listener,
                _ if is_in(SECURITY, key) || is_in(GLOBAL_SECURITY, key) => &mut self.security,
                _ => {
                    self.add_other(files, setting, is_main)?;
                    continue;
                }
            };
            section.insert(key.to_owned(), setting);
        }
        Ok(())
    }

    fn add_other(&mut self, files: &mut Files, setting: Setting, is_main: bool) -> Result<()> {
        match &*setting.key {
            "per_listener_settings" => self.is_per_listener = setting.flag()?,
            "listener" if self.listeners.len() == LISTENERS_MAX => {
                return Err(setting.line.error(format!("there are more than {LISTENERS_MAX} listeners")));
            }
            "listener" => self.listeners.push([(setting.key.clone(), setting)].into()),
            "include_dir" if is_main => {
                for path in in_reading_order(&setting.path()?)? {
                    // Mosquitto reads a file at each mention. One that the command line has named was not mentioned.
                    if files.is_new(&path) || self.included.contains(&path) {
                        self.included.insert(path.clone());
                        let lines = files.read_lines(&path)?;
                        self.add(files, lines, false)?;
                    }
                }
            }
            _ => self.general.push(setting),
        }
        Ok(())
    }

    pub(super) fn translate(self, out: &mut Translation) -> Result<Access> {
        let Self { security, default_listener, mut listeners, general, .. } = self;
        // Mosquitto keeps sessions for ever by default.
        out.set(SESSION_EXPIRY, u32::MAX);
        general.iter().try_for_each(|setting| translate_general(setting, out))?;
        if listeners.is_empty()
            || ["port", "bind_address"].iter().any(|key| default_listener.contains_key(*key))
        {
            listeners.insert(0, default_listener);
        } else {
            default_listener
                .values()
                .for_each(|it| out.note(it, "is left out: no listener precedes it in its file"));
        }
        let with_security = |own: Section| security.clone().into_iter().chain(own).collect();
        listeners::translate(&Vec::from_iter(listeners.into_iter().map(with_security)), out)
    }
}

const SESSION_EXPIRY: &str = "millrace.mqtt.session.expiry.max.seconds";

fn translate_general(setting: &Setting, out: &mut Translation) -> Result<()> {
    match &*setting.key {
        "max_packet_size" => out.limit(setting, "millrace.mqtt.packet.max.bytes", 128..=MESSAGE_BYTES_MAX)?,
        "max_queued_messages" => {
            out.limit(setting, "millrace.mqtt.session.backlog.messages", 1..=i64::MAX)?
        }
        "max_queued_bytes" => out.limit(setting, "millrace.mqtt.session.backlog.bytes", 1..=i64::MAX)?,
        "persistent_client_expiration" => {
            let seconds = seconds(split_word(&setting.value).0);
            out.set(
                SESSION_EXPIRY,
                seconds.ok_or_else(|| setting.line.error("expected a time such as 14d"))?,
            );
        }
        "message_size_limit" => {
            out.note(setting, "has no equivalent; millrace.mqtt.packet.max.bytes limits whole packets")
        }
        "include_dir" => out.note(setting, "has no effect in an included file"),
        key if has_prefix(STORAGE_PREFIXES, key) => {
            out.note(setting, "is not needed: Millrace always stores messages")
        }
        key if is_in(BRIDGE, key) || has_prefix(BRIDGE_PREFIXES, key) => {
            out.note(setting, "is not imported: define the bridge with `millrace mqtt bridge create`");
        }
        key if is_in(OTHER, key) || has_prefix(OTHER_PREFIXES, key) => out.note(setting, NO_EQUIVALENT),
        // A misspelled acl_file would otherwise grant every topic.
        _ => {
            return Err(setting
                .line
                .error("this is not a known option of Mosquitto; correct or remove the line"));
        }
    }
    Ok(())
}

fn seconds(text: &str) -> Option<u32> {
    const DAY: u32 = 86_400;
    let units = [('s', 1), ('h', 3600), ('d', DAY), ('w', 7 * DAY), ('m', 30 * DAY), ('y', 365 * DAY)];
    let scaled = |(unit, factor)| Some(text.strip_suffix(unit)?.parse::<u32>().ok()?.saturating_mul(factor));
    units.into_iter().find_map(scaled).filter(|seconds| *seconds > 0)
}
