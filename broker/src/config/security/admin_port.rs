//! The admin HTTP port as one more secured listener, so that it is checked, described and reloaded like the others.

use std::sync::Arc;

use security::{SecurityProtocol, ServerSecurity};

use super::{BrokerConfig, SecuredListener, Security, properties_of};

const NAME: &str = BrokerConfig::ADMIN_LISTENER;

impl Security {
    /// Call it after the other listeners are loaded.
    pub(super) fn load_admin_port(&mut self, config: &BrokerConfig) -> Result<(), String> {
        let protocol = config.admin_protocol();
        if protocol == SecurityProtocol::Plaintext {
            return Ok(());
        }
        if self.dialing.insert(NAME.to_owned(), None).is_some() {
            return Err(format!(
                "with millrace.admin.security.protocol, {NAME} names the admin port: rename the listener {NAME}"
            ));
        }
        if config.admin_listen().is_none() {
            return Ok(());
        }
        let properties = properties_of(&config.layers.fixed, NAME, protocol, false);
        let explain = |error| format!("the admin port (listener {NAME}): {error}");
        let mut server = ServerSecurity::load(NAME, false, protocol, &properties).map_err(explain)?;
        // Health probes have no certificate.
        server.tls =
            server.tls.map(|tls| tls.deferring_requirement(&properties)).transpose().map_err(explain)?;
        self.listeners.insert(NAME.to_owned(), Arc::new(SecuredListener::new(server, &properties)));
        Ok(())
    }
}
