//! Mosquitto's listeners. In Millrace they all have the same users and rules, and those with TLS the same certificates.

use super::config::Section;
use crate::Translation;
use crate::files::{Result, Setting, split_word};

const TLS_LISTENER: &str = "mqtt_tls";
const PLUGINS: [&str; 4] = ["auth_plugin", "global_plugin", "plugin", "plugin_use"];
const RESTRICTIONS: [&str; 6] =
    ["bind_interface", "clientid_prefixes", "crlfile", "enable_proxy_protocol", "mount_point", "psk_hint"];
const TLS: [&str; 7] = [
    "cafile",
    "certfile",
    "keyfile",
    "require_certificate",
    "tls_version",
    "use_identity_as_username",
    "use_subject_as_username",
];

/// Who may use a listener.
#[derive(Default)]
pub(super) struct Access {
    pub(super) options: Section,
    pub(super) allows_anonymous: bool,
    /// A plugin may deny what the files allow.
    pub(super) has_plugin: bool,
    pub(super) has_certificate_users: bool,
    pub(super) name_is_client_id: bool,
}

fn flag(options: &Section, key: &str) -> Result<bool> {
    options.get(key).map_or(Ok(false), Setting::flag)
}

fn first_of<'a>(options: &'a Section, keys: &[&str]) -> Option<&'a Setting> {
    keys.iter().find_map(|key| options.get(*key))
}

/// The line that opens a listener. Without one, Mosquitto admits anonymous clients on loopback.
fn opening(options: &Section) -> Option<&Setting> {
    first_of(options, &["listener", "port", "bind_address"])
}

fn agree(one: &Section, other: &Section, keys: &[&str]) -> bool {
    keys.iter().all(|key| one.get(*key).map(|it| &it.value) == other.get(*key).map(|it| &it.value))
}

impl Access {
    fn of(options: &Section) -> Result<Self> {
        let (has_plugin, name_is_client_id) =
            (first_of(options, &PLUGINS).is_some(), flag(options, "use_username_as_clientid")?);
        let is_open_by_default = opening(options).is_none() && !options.contains_key("password_file");
        let anonymous = first_of(options, &["listener_allow_anonymous", "allow_anonymous"]);
        Ok(Self {
            allows_anonymous: anonymous.map_or(Ok(is_open_by_default), Setting::flag)?
                && !has_plugin
                && !name_is_client_id,
            options: options.clone(),
            has_plugin,
            has_certificate_users: false,
            name_is_client_id,
        })
    }

    fn is_like(&self, other: &Self) -> bool {
        let flags = |it: &Self| [it.allows_anonymous, it.has_plugin, it.name_is_client_id];
        flags(self) == flags(other) && agree(&self.options, &other.options, &["acl_file", "password_file"])
    }
}

/// Take the first listener with the most restrictions, and those like it.
pub(super) fn translate(listeners: &[Section], out: &mut Translation) -> Result<Access> {
    let mut usable = Vec::new();
    for options in listeners {
        let other_protocol =
            options.get("protocol").filter(|it| !matches!(split_word(&it.value).0, "mqtt" | "websockets"));
        match (first_of(options, &RESTRICTIONS).or(other_protocol), address(options)?) {
            (Some(setting), _) => out.note(setting, "has no equivalent, so its listener is left out"),
            (None, (_, 0)) => leave_out(options, "Unix sockets are not supported", out),
            (None, address) => usable.push((Access::of(options)?, address)),
        }
    }
    let openness = |it: &&Access| {
        (["acl_file", "password_file"].map(|key| !it.options.contains_key(key)), it.allows_anonymous)
    };
    let Some(strictest) = usable.iter().map(|it| &it.0).min_by_key(openness) else {
        let line =
            &listeners.iter().flat_map(Section::values).next().expect("an option has excluded it").line;
        return Err(
            line.error(format!("no listener can be imported; {}", out.notes.pop().unwrap_or_default()))
        );
    };
    let (mut chosen, mut tls) = (Access::of(&strictest.options)?, None);
    for (access, (host, port)) in &usable {
        let options = &access.options;
        if !access.is_like(&chosen) {
            leave_out(options, "it has other users or rules than a stricter listener", out);
        } else if first_of(options, &["certfile", "keyfile"]).is_none() {
            out.listen("mqtt", host, *port);
        } else if agree(tls.get_or_insert(options), options, &TLS) {
            out.listen(TLS_LISTENER, host, *port);
        } else {
            leave_out(options, "it has other TLS options than an earlier listener", out);
        }
    }
    chosen.has_certificate_users = tls.map_or(Ok(false), |options| translate_tls(options, out))?;
    if chosen.has_certificate_users {
        out.set("millrace.mqtt.prefer.certificate", true);
    }
    if let Some(plugin) = first_of(&chosen.options, &PLUGINS) {
        out.note(plugin, "has no equivalent; it may restrict clients, so no rules are imported");
    }
    if chosen.name_is_client_id {
        out.note(
            &chosen.options["use_username_as_clientid"],
            "makes %c the user name, but clients keep their own ids",
        );
    }
    out.set("millrace.mqtt.allow.anonymous", chosen.allows_anonymous);
    Ok(chosen)
}

fn leave_out(options: &Section, cause: &str, out: &mut Translation) {
    if let Some(setting) = opening(options) {
        out.note(setting, &format!("is left out: {cause}"));
    }
}

fn address(options: &Section) -> Result<(&str, u16)> {
    let bound = options.get("bind_address").map(|it| split_word(&it.value).0);
    let Some(setting) = first_of(options, &["listener", "port"]) else {
        return Ok((bound.unwrap_or("127.0.0.1"), 1883));
    };
    let (port, rest) = split_word(&setting.value);
    let host = Some(split_word(rest).0).filter(|it| !it.is_empty() && !it.starts_with('#'));
    Ok((host.or(bound).unwrap_or_default(), setting.port(port)?))
}

/// Returns whether certificates name the users.
fn translate_tls(options: &Section, out: &mut Translation) -> Result<bool> {
    if let (Some(certificate), Some(key)) = (options.get("certfile"), options.get("keyfile")) {
        out.key_store(TLS_LISTENER, certificate, &key.value);
    }
    if options.get("tls_version").is_some_and(|it| it.value.starts_with("tlsv1.3")) {
        out.set_tls(TLS_LISTENER, "enabled.protocols", "TLSv1.3");
    }
    if !flag(options, "require_certificate")? {
        return Ok(false);
    }
    let required = &options["require_certificate"];
    let authorities =
        options.get("cafile").ok_or_else(|| required.line.error("put the trusted CAs into a cafile"))?;
    out.set_tls(TLS_LISTENER, "truststore.location", &authorities.value);
    out.set_tls(TLS_LISTENER, "client.auth", "required");
    out.note(required, "admits a client without a password only if an ACL names its certificate's user");
    if flag(options, "use_identity_as_username")? {
        out.use_common_name(TLS_LISTENER);
        return Ok(true);
    }
    flag(options, "use_subject_as_username")
}
