//! `max.connections.per.ip` and its overrides.

use std::net::IpAddr;
use std::sync::Arc;

use super::broker_config::BrokerConfig;
use super::error::ConfigError;
use super::layers::{Layers, Settings};
use super::read::Reader;

const PER_ADDRESS: &str = "max.connections.per.ip";
pub(super) const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// How many client connections one address may have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct AddressLimits {
    /// For addresses without an override.
    pub(crate) default: usize,
    /// In the order given; the last one that matches applies.
    pub(crate) overrides: Arc<[(Host, usize)]>,
}

/// The clients that an override applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Host {
    /// In canonical form: an IPv4-mapped address is an IPv4 address.
    Address(IpAddr),
    /// All addresses of this name.
    Name(String),
}

impl AddressLimits {
    /// # Errors
    /// The static settings alone admit no client. Stored dynamic settings that do so are ignored, since no client could correct them.
    pub(super) fn read(reader: &Reader<'_>) -> Result<Self, ConfigError> {
        let limits = Self::as_set(reader);
        if !limits.admits_no_client() {
            return Ok(limits);
        }
        let Layers { dynamic_default, dynamic_broker, .. } = reader.layers;
        let is_dynamic = |key| dynamic_default.contains_key(key) || dynamic_broker.contains_key(key);
        if is_dynamic(PER_ADDRESS) || is_dynamic(OVERRIDES) {
            return Ok(Self { default: usize::MAX, ..limits });
        }
        Err(admits_no_client())
    }

    fn as_set(reader: &Reader<'_>) -> Self {
        let text = reader.optional_text(OVERRIDES).unwrap_or_default();
        Self {
            default: reader.usize(PER_ADDRESS),
            overrides: parse_overrides(&text).unwrap_or_default().into(),
        }
    }

    fn admits_no_client(&self) -> bool {
        self.default == 0 && self.overrides.is_empty()
    }
}

/// Refuse a dynamic change that would admit no client.
pub(super) fn check_change(
    broker: &BrokerConfig,
    before: &Settings,
    after: &Settings,
) -> Result<(), ConfigError> {
    let mut layers = broker.layers.clone();
    let mut is_changed = false;
    for key in [PER_ADDRESS, OVERRIDES].into_iter().filter(|key| before.get(*key) != after.get(*key)) {
        is_changed = true;
        layers.dynamic_default.remove(key);
        layers.dynamic_broker.remove(key);
        layers.dynamic_broker.extend(after.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    if is_changed && AddressLimits::as_set(&Reader { layers: &layers }).admits_no_client() {
        return Err(admits_no_client());
    }
    Ok(())
}

fn admits_no_client() -> ConfigError {
    ConfigError::invalid_value(PER_ADDRESS, "0", format!("No client could connect unless {OVERRIDES} is set"))
}

/// Parse `host:count,host:count`. An IPv6 address may be written with or without brackets.
pub(super) fn parse_overrides(text: &str) -> Result<Vec<(Host, usize)>, String> {
    let parse = |entry: &str| {
        let (host, count) = entry.rsplit_once(':')?;
        let host = host.trim();
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_name =
            !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        let host = match bare.parse::<IpAddr>() {
            Ok(address) => Host::Address(address.to_canonical()),
            Err(_) if is_name => Host::Name(host.to_owned()),
            Err(_) => return None,
        };
        Some((host, count.trim().parse().ok()?))
    };
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries
        .map(|entry| {
            parse(entry)
                .ok_or_else(|| format!("Expected HOST:COUNT, such as 10.0.0.7:200, but found {entry:?}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn overrides_name_addresses_or_hosts() {
        let address = |text: &str| Host::Address(text.parse().unwrap());
        assert_eq!(
            parse_overrides("gateway:100, 127.0.0.1 : 200,::1:3,[::ffff:10.0.0.1]:0,").unwrap(),
            [
                (Host::Name("gateway".to_owned()), 100),
                (address("127.0.0.1"), 200),
                (address("::1"), 3),
                (address("10.0.0.1"), 0)
            ]
        );
        for bad in ["gateway", ":1", "gateway:many", "gateway:-1", "10.0.0.0/8:1", "::1"] {
            let error = BrokerConfig::from_static(settings(&[(OVERRIDES, bad)])).unwrap_err();
            assert!(error.message().contains("HOST:COUNT"), "{bad}: {error}");
        }
    }

    #[test]
    fn zero_needs_overrides() {
        let (zero, both) =
            (settings(&[(PER_ADDRESS, "0")]), settings(&[(PER_ADDRESS, "0"), (OVERRIDES, "a:1")]));
        assert!(BrokerConfig::from_static(zero.clone()).is_err());
        assert_eq!(BrokerConfig::from_static(both.clone()).unwrap().address_limits.default, 0);

        let (none, broker) = (Settings::new(), BrokerConfig::default());
        assert!(check_change(&broker, &none, &zero).is_err());
        assert!(check_change(&broker, &none, &both).is_ok());
        let changed = BrokerConfig::with_dynamic(&broker, &both, &none).unwrap();
        assert!(check_change(&changed, &both, &zero).is_err());
        assert!(check_change(&changed, &both, &none).is_ok());

        let stored = BrokerConfig::with_dynamic(&broker, &zero, &none).unwrap();
        assert_eq!(stored.address_limits.default, usize::MAX, "an earlier version stored it without effect");
    }
}
