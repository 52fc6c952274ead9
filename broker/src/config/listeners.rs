//! Checks `listeners` and `advertised.listeners` against each other, as Kafka does and in its words.

use security::SecurityProtocol;

use std::net::{Ipv4Addr, Ipv6Addr};

use super::error::{ConfigError, ConfigErrorKind};
use super::listener::{self, Listener};
use super::quorum::{NodeRole, QuorumSettings};
use super::read::Reader;

const INTER_BROKER: &str = "inter.broker.listener.name";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";

/// The listeners for clients; on a controller-only node, its controller listener. Never empty.
pub(super) fn open(reader: &Reader<'_>, quorum: &QuorumSettings) -> Result<Vec<Listener>, ConfigError> {
    let all = parse(reader, LISTENERS)?;
    distinct_names(&all, LISTENERS)?;
    distinct_ports(&all)?;
    if let (NodeRole::Controller, Some(listener)) = (quorum.role, &quorum.listener) {
        return Ok(vec![listener.clone()]);
    }
    let mut listeners = for_clients(reader, LISTENERS, all)?;
    if listeners.is_empty() {
        let text = reader.list(LISTENERS).join(",");
        let reason = quorum.problem.as_ref().or(quorum.warning.as_ref());
        let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
        let problem = format!("At least one listener for clients is needed{reason}");
        return Err(ConfigError::invalid_value(LISTENERS, &text, problem));
    }
    // Brokers reach each other at the first one.
    let by_name =
        reader.optional_text(INTER_BROKER).filter(|name| !name.is_empty()).map(|name| (INTER_BROKER, name));
    let by_protocol = reader.optional_text(INTER_BROKER_PROTOCOL).filter(|name| name != "PLAINTEXT");
    if let Some((key, name)) = by_name.or(by_protocol.map(|name| (INTER_BROKER_PROTOCOL, name))) {
        let place = listeners.iter().position(|listener| listener.name.eq_ignore_ascii_case(&name));
        let unknown =
            || refused(format!("{key} is {name}, which is not in {LISTENERS}: {}", names(&listeners)));
        let place = place.ok_or_else(unknown)?;
        listeners[..=place].rotate_right(1);
    } else if let Some(place) = listeners.iter().position(|listener| listener.name == "PLAINTEXT")
        && quorum.names_other_nodes()
    {
        // Kafka's default, which a file for a Kafka cluster relies on.
        listeners[..=place].rotate_right(1);
    }
    Ok(listeners)
}

/// What clients are told instead of the addresses that they have connected to; each is of one of `listeners`.
pub(super) fn advertised(
    reader: &Reader<'_>,
    listeners: &[Listener],
    quorum: &QuorumSettings,
) -> Result<Vec<Listener>, ConfigError> {
    if quorum.role == NodeRole::Controller {
        return Ok(Vec::new());
    }
    let all = parse(reader, ADVERTISED)?;
    distinct_names(&all, ADVERTISED)?;
    let mut advertised = for_clients(reader, ADVERTISED, all)?;
    if !quorum.controllers.is_empty() {
        // Kafka puts the machine's name in place of an empty host. The address that the client connected to serves the same purpose.
        let is_bound = |it: &Listener| listeners.iter().any(|own| own.name == it.name && own.port == it.port);
        advertised.retain(|it| !(it.host.is_empty() && is_bound(it)));
    }
    for told in &advertised {
        // Without any there is another mistake already.
        if !listeners.is_empty() && !listeners.iter().any(|listener| listener.name == told.name) {
            return Err(refused(format!(
                "{ADVERTISED} listener names must be equal to or a subset of the ones defined in {LISTENERS}. Found {}. The \
                 valid options based on the current configuration are {}",
                names(&advertised),
                names(listeners)
            )));
        }
        let is_meta = |host: &str| {
            host.parse() == Ok(Ipv4Addr::UNSPECIFIED) || host.parse() == Ok(Ipv6Addr::UNSPECIFIED)
        };
        if is_meta(&told.host) {
            return Err(refused(format!(
                "{ADVERTISED} cannot use the nonroutable meta-address {}. Use a routable IP address.",
                told.host
            )));
        }
        if told.host.is_empty() || told.port == 0 {
            let what = if told.host.is_empty() { "host" } else { "port" };
            return Err(refused(format!(
                "{ADVERTISED} names no {what} that clients could connect to: {}://{}:{}",
                told.name, told.host, told.port
            )));
        }
    }
    Ok(advertised)
}

fn parse(reader: &Reader<'_>, key: &str) -> Result<Vec<Listener>, ConfigError> {
    let text = reader.list(key);
    listener::parse_all(&text).map_err(|problem| ConfigError::invalid_value(key, &text.join(","), problem))
}

/// Leave out those for a controller; an error where one has no known protocol.
fn for_clients(
    reader: &Reader<'_>,
    key: &str,
    mut listeners: Vec<Listener>,
) -> Result<Vec<Listener>, ConfigError> {
    let controllers = reader.list("controller.listener.names");
    listeners.retain(|listener| !controllers.iter().any(|name| name.eq_ignore_ascii_case(&listener.name)));
    let protocols = reader.optional_text("listener.security.protocol.map").unwrap_or_default();
    for listener in &listeners {
        let name = &listener.name;
        let problem = match protocol(&protocols, name) {
            Some(protocol) if SecurityProtocol::parse(protocol).is_some() => continue,
            Some(protocol) => {
                format!(
                    "Listener {name} has the protocol {protocol}; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                )
            }
            None => format!(
                "No security protocol defined for listener {name}; add {name}:PLAINTEXT to listener.security.protocol.map"
            ),
        };
        return Err(ConfigError::invalid_value(key, &reader.list(key).join(","), problem));
    }
    Ok(listeners)
}

/// The protocol of a listener: what `listener.security.protocol.map` says, or its name where that is one.
pub(crate) fn protocol<'a>(map: &'a str, name: &'a str) -> Option<&'a str> {
    const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    let mapped = map.split(',').find_map(|pair| {
        let (known, protocol) = pair.trim().split_once(':')?;
        known.trim().eq_ignore_ascii_case(name).then_some(protocol.trim())
    });
    mapped.or_else(|| PROTOCOLS.contains(&name).then_some(name))
}

fn distinct_names(listeners: &[Listener], key: &str) -> Result<(), ConfigError> {
    let is_new =
        |(index, one): (usize, &Listener)| !listeners[..index].iter().any(|other| other.name == one.name);
    if listeners.iter().enumerate().all(is_new) {
        return Ok(());
    }
    Err(refused(format!("Each listener must have a different name, {key}: {}", shown(listeners))))
}

/// Two listeners may share a port if one has an IPv4 and the other an IPv6 address. Port 0 is any free one.
fn distinct_ports(listeners: &[Listener]) -> Result<(), ConfigError> {
    for listener in listeners.iter().filter(|listener| listener.port != 0) {
        let same: Vec<&Listener> = listeners.iter().filter(|other| other.port == listener.port).collect();
        let [one, other] = same.as_slice() else {
            if same.len() == 1 {
                continue;
            }
            return Err(refused(format!(
                "Each listener must have a different port, {LISTENERS}: {}",
                shown(listeners)
            )));
        };
        if !(is_v4(one) && is_v6(other) || is_v6(one) && is_v4(other)) {
            return Err(refused(format!(
                "Each listener must have a different port unless one has an IPv4 address and the other an IPv6 address, \
                 {LISTENERS}: {}",
                shown(listeners)
            )));
        }
    }
    Ok(())
}

fn is_v4(listener: &Listener) -> bool {
    listener.host.parse::<Ipv4Addr>().is_ok()
}

fn is_v6(listener: &Listener) -> bool {
    listener.host.parse::<Ipv6Addr>().is_ok()
}

fn names(listeners: &[Listener]) -> String {
    listeners.iter().map(|listener| listener.name.as_str()).collect::<Vec<_>>().join(",")
}

fn shown(listeners: &[Listener]) -> String {
    listeners.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn refused(message: String) -> ConfigError {
    ConfigError::new(ConfigErrorKind::InvalidValue, message)
}
