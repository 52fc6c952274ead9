//! The settings of the PROXY protocol.

use security::proxy::Proxies;

use super::read::Reader;
use super::{BrokerConfig, ConfigError, ListenerKind};

const LISTENERS: &str = "millrace.proxy.listeners";
const SOURCES: &str = "millrace.proxy.sources";

impl BrokerConfig {
    /// The peers whose connections to a listener begin with a header.
    pub(crate) fn proxies_of(&self, listener: &str) -> Proxies {
        let reader = Reader { layers: &self.layers };
        let is_listed = reader.list(LISTENERS).iter().any(|it| it.eq_ignore_ascii_case(listener));
        Proxies::new(&reader.list(SOURCES)).ok().filter(|_| is_listed).unwrap_or_default()
    }

    pub(super) fn check_proxies(&self) -> Result<(), ConfigError> {
        let reader = Reader { layers: &self.layers };
        let (listeners, sources) = (reader.list(LISTENERS), reader.list(SOURCES));
        let invalid = |key, values: &[String], problem: String| {
            ConfigError::invalid_value(key, &values.join(","), problem)
        };
        Proxies::new(&sources).map_err(|error| invalid(SOURCES, &sources, error.to_string()))?;
        let exists = |name: &&String| {
            name.eq_ignore_ascii_case("admin")
                || ListenerKind::named(&name.to_ascii_lowercase()).is_some()
                || self.opened_listeners().any(|it| it.name.eq_ignore_ascii_case(name))
        };
        if let Some(name) = listeners.iter().find(|name| !exists(name)) {
            return Err(invalid(LISTENERS, &listeners, format!("There is no listener {name}")));
        }
        match (listeners.is_empty(), sources.is_empty()) {
            (false, true) => Err(invalid(LISTENERS, &listeners, format!("List the proxies in {SOURCES}"))),
            (true, false) => Err(invalid(SOURCES, &sources, format!("List their listeners in {LISTENERS}"))),
            _ => Ok(()),
        }
    }
}
