//! How each end of a connection encrypts and authenticates.

use crate::sasl::{SaslClient, SaslServer};
use crate::tls::{TlsClient, TlsServer};
use crate::{Error, Properties};

/// Kafka's four combinations of TLS and SASL, with their numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither.
    #[default]
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL without encryption.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// The protocol with this name, in any case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];
        all.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Its name in settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"][self as usize]
    }

    const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

/// What a listener requires. The default is nothing.
#[derive(Default)]
#[non_exhaustive]
pub struct ServerSecurity {
    /// Which of the other two fields are set.
    pub protocol: SecurityProtocol,
    /// Its certificate, and those that it trusts.
    pub tls: Option<TlsServer>,
    /// Its mechanisms.
    pub sasl: Option<SaslServer>,
}

impl ServerSecurity {
    /// Read the stores and users that the settings of the listener `name` give. One that `is_for_nodes` also accepts this node's own SCRAM login.
    ///
    /// # Errors
    /// One is missing or cannot be used.
    pub fn load(
        name: &str,
        is_for_nodes: bool,
        protocol: SecurityProtocol,
        properties: &Properties,
    ) -> Result<Self, Error> {
        let load_tls = if is_for_nodes { TlsServer::load_for_nodes } else { TlsServer::load };
        let tls = protocol.has_tls().then(|| load_tls(properties)).transpose()?;
        let sasl =
            protocol.has_sasl().then(|| SaslServer::load(name, is_for_nodes, properties)).transpose()?;
        Ok(Self { protocol, tls, sasl })
    }

    /// Whether every client proves who it is.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(TlsServer::requires_certificates)
    }
}

/// What a client presents and verifies. The default is nothing.
#[derive(Default)]
#[non_exhaustive]
pub struct ClientSecurity {
    /// The certificates that it trusts, and its own.
    pub tls: Option<TlsClient>,
    /// Its user and password.
    pub sasl: Option<SaslClient>,
}

impl ClientSecurity {
    /// Read the settings of a client. Java's names and librdkafka's are understood.
    ///
    /// # Errors
    /// One is missing or cannot be used.
    pub fn load(protocol: SecurityProtocol, properties: &Properties) -> Result<Self, Error> {
        let tls = protocol.has_tls().then(|| TlsClient::load(properties)).transpose()?;
        let sasl = protocol.has_sasl().then(|| SaslClient::load(properties)).transpose()?;
        Ok(Self { tls, sasl })
    }

    /// The same for a broker that connects to the listener `name` of another broker, with that listener's settings.
    ///
    /// # Errors
    /// One is missing or cannot be used.
    pub fn of_broker(name: &str, protocol: SecurityProtocol, properties: &Properties) -> Result<Self, Error> {
        let tls = protocol.has_tls().then(|| TlsClient::load(properties)).transpose()?;
        let sasl = protocol.has_sasl().then(|| SaslClient::of_broker(name, properties)).transpose()?;
        Ok(Self { tls, sasl })
    }
}

impl std::fmt::Debug for ClientSecurity {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ClientSecurity").finish_non_exhaustive()
    }
}
