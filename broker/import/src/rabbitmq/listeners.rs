//! RabbitMQ's listeners and their TLS options.

use super::config::Config;
use crate::Translation;
use crate::files::{Result, Setting};

const ADDRESSES_MAX: usize = 100;

pub(super) fn translate(config: &mut Config, out: &mut Translation) -> Result<()> {
    let plain = config.take_all("listeners.tcp");
    if plain.is_empty() {
        out.listen("amqp", "", 5672);
    }
    listen("amqp", &plain, out)?;
    listen("mqtt", &config.take_all("mqtt.listeners.tcp"), out)?;
    listen_on_port("mqtt", "web_mqtt.tcp", config, out)?;
    let mut secured = Vec::new();
    let revocation = config.take("ssl_options.crl_check").filter(|it| it.value != "false");
    for (name, key) in [("amqp_tls", "listeners.ssl"), ("mqtt_tls", "mqtt.listeners.ssl")] {
        let addresses = config.take_all(key);
        if revocation.is_some() {
            addresses
                .iter()
                .for_each(|it| out.note(it, "is left out: ssl_options.crl_check has no equivalent"));
        } else if listen(name, &addresses, out)? {
            secured.push(name);
        }
    }
    translate_tls(&secured, "ssl_options", config, out)?;
    translate_management(config, out)
}

fn translate_management(config: &mut Config, out: &mut Translation) -> Result<()> {
    let is_old_tls = config.take("management.listener.ssl").map_or(Ok(false), |it| it.flag())?;
    let (address, options) = match is_old_tls {
        true => ("management.listener", "management.listener.ssl_opts"),
        false => ("management.ssl", "management.ssl"),
    };
    let has_tls = listen_on_port("management_tls", address, config, out)?;
    if has_tls {
        translate_tls(&["management_tls"], options, config, out)?;
    }
    let has_plain = listen_on_port("management", "management.tcp", config, out)?
        || listen_on_port("management", "management.listener", config, out)?;
    if !has_tls && !has_plain {
        // The file does not say whether the plugin is enabled, and the import needs this listener.
        out.listen(
            "management",
            config.take("management.tcp.ip").as_ref().map_or("127.0.0.1", |it| &it.value),
            15672,
        );
    }
    Ok(())
}

/// Add addresses of the form `PORT` or `HOST:PORT`, and return whether there were any.
fn listen(listener: &str, addresses: &[Setting], out: &mut Translation) -> Result<bool> {
    if let Some(setting) = addresses.get(ADDRESSES_MAX) {
        return Err(setting.line.error(format!("there are more than {ADDRESSES_MAX} listeners")));
    }
    if addresses.iter().any(|it| it.value == "none") {
        return Ok(false);
    }
    for setting in addresses {
        let (host, port) = setting.value.rsplit_once(':').unwrap_or(("", &setting.value));
        out.listen(listener, host, setting.port(port)?);
    }
    Ok(!addresses.is_empty())
}

/// The same for an address in the keys `port` and `ip`.
fn listen_on_port(listener: &str, prefix: &str, config: &mut Config, out: &mut Translation) -> Result<bool> {
    let Some(port) = config.take(&format!("{prefix}.port")) else { return Ok(false) };
    let host = config.take(&format!("{prefix}.ip")).map(|it| it.value).unwrap_or_default();
    out.listen(listener, &host, port.port(&port.value)?);
    Ok(true)
}

fn translate_tls(listeners: &[&str], prefix: &str, config: &mut Config, out: &mut Translation) -> Result<()> {
    if listeners.is_empty() {
        return Ok(());
    }
    let [certificate, key, authorities, verify, is_required, password] =
        ["certfile", "keyfile", "cacertfile", "verify", "fail_if_no_peer_cert", "password"]
            .map(|key| config.take(&format!("{prefix}.{key}")));
    let versions = config.take_all(&format!("{prefix}.versions"));
    let is_required = is_required.map_or(Ok(true), |it| it.flag())?;
    for listener in listeners {
        if let Some(certificate) = &certificate {
            out.key_store(listener, certificate, &key.as_ref().unwrap_or(certificate).value);
        }
        if let Some(password) = &password {
            out.note(password, &format!("is not printed; set listener.name.{listener}.ssl.key.password"));
        }
        if matches!(&versions[..], [only] if only.value == "tlsv1.3") {
            out.set_tls(listener, "enabled.protocols", "TLSv1.3");
        }
        if let Some(verify) = verify.as_ref().filter(|it| it.value != "verify_none") {
            let authorities =
                authorities.as_ref().ok_or_else(|| verify.line.error("cacertfile is missing"))?;
            out.set_tls(listener, "truststore.location", &authorities.value);
            out.set_tls(listener, "client.auth", if is_required { "required" } else { "requested" });
        }
    }
    if listeners.contains(&"amqp_tls")
        && let Some(setting) = config.take("ssl_cert_login_from")
    {
        match &*setting.value {
            "common_name" => out.use_common_name("amqp_tls"),
            "distinguished_name" => {}
            _ => out.note(&setting, "has no equivalent: only the subject of a certificate can name a user"),
        }
    }
    Ok(())
}
