//! TLS for the listeners of queues, and the users that can log in there.

use std::sync::Arc;

use security::sasl::SaslServer;
use security::{ConfiguredUser, SecurityProtocol, ServerSecurity};

use super::{BrokerConfig, Reader, SecuredListener, Security, properties_of};
use crate::config::queues::KINDS;

const PASSWORD: &str = "millrace.amqp.default.password";

impl Security {
    /// Load the certificates of the TLS listeners, so that they are described and reloaded like the others.
    pub(super) fn load_queue_ports(&mut self, config: &BrokerConfig) -> Result<(), String> {
        self.dialing.extend(KINDS.iter().filter(|it| it.has_tls).map(|it| (it.name.to_owned(), None)));
        for kind in config.queue_listeners().iter().map(|it| it.kind).filter(|it| it.has_tls) {
            // Clients log in as on a SASL_SSL listener, so the common `ssl.client.auth` does not apply.
            let properties = properties_of(&config.layers.fixed, kind.name, SecurityProtocol::SaslSsl, false);
            let server = ServerSecurity::load(kind.name, false, SecurityProtocol::Ssl, &properties)
                .map_err(|error| format!("{} (listener {}): {error}", kind.key, kind.name))?;
            self.listeners.insert(kind.name.to_owned(), Arc::new(SecuredListener::new(server, &properties)));
        }
        Ok(())
    }

    /// Call it after the listeners and the authorizer are loaded.
    pub(super) fn load_queue_users(&mut self, config: &BrokerConfig, reader: &Reader<'_>) {
        let text = |key| reader.optional_text(key).filter(|text| !text.is_empty());
        // An empty password, as from a missing variable, must not fall back to the well-known one.
        let is_open = !self.is_restricted() && !config.is_set(PASSWORD);
        let password = if is_open { Some("guest".to_owned()) } else { text(PASSWORD) };
        let user = text("millrace.amqp.default.user").zip(password);
        self.default_user = user.map(|(name, password)| ConfiguredUser::new(&name, &password));
        // The passwords of a listener that is reserved for brokers stay there.
        let is_named =
            config.is_set("inter.broker.listener.name") || config.is_set("security.inter.broker.protocol");
        let for_clients = &config.listeners()[usize::from(is_named && config.listeners().len() > 1)..];
        self.for_clients =
            for_clients.iter().filter_map(|it| self.listeners.get(&it.name)).cloned().collect();
    }

    /// Whether the broker has ACLs, or any listener that requires a login.
    pub(crate) fn is_restricted(&self) -> bool {
        self.authorizer.is_some() || self.listeners.values().any(|it| it.server.authenticates())
    }

    /// Whether anybody can log in and do anything.
    pub(crate) fn is_open(&self) -> bool {
        !self.is_restricted() && self.guest().is_some()
    }

    /// The PLAIN users and OAuth issuers of the listeners for Kafka clients.
    pub(crate) fn client_logins(&self) -> Vec<&SaslServer> {
        self.for_clients.iter().filter_map(|it| it.server.sasl.as_ref()).collect()
    }

    /// The default user, if it has the well-known password.
    pub(crate) fn guest(&self) -> Option<&str> {
        self.default_user.as_ref().filter(|user| user.accepts("guest")).map(ConfiguredUser::name)
    }
}
