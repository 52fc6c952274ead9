//! TLS settings for rustls, made from Kafka's key stores and trust stores, and reloaded when their files change.

mod certificate;
mod ec_key;
mod https;
mod java_pattern;
mod jks;
mod mapping;
mod p521_key;
mod pem;
mod reloading;
mod signatures;
mod stores;
#[cfg(test)]
mod tls_test;
mod trial;
mod trust;
mod verify;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{Acceptor, NoClientAuth, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::{
    ClientConfig, ClientConnection, NamedGroup, ServerConfig, ServerConnection, SupportedProtocolVersion,
    version,
};

pub use self::certificate::CertificateInfo;
pub use self::https::https_agent;
use self::mapping::MappingRules;
use self::reloading::Reloading;
pub(crate) use self::stores::inlined;
use self::stores::trusted_by_system;
pub use self::verify::describe;
use self::verify::{ClientVerifier, ServerVerifier};
use crate::{Error, Principal, Properties};

/// The TLS side of a listener.
pub struct TlsServer {
    current: Reloading<Served>,
    rules: MappingRules,
    client_auth: Option<bool>,
}

#[derive(Clone)]
struct Served {
    config: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
    expires_unix_s: i64,
    certificates: Arc<[CertificateInfo]>,
    /// Why other nodes would refuse it, if the listener is for nodes.
    refusal_by_nodes: Option<Error>,
    refusal_by_clients: Option<Error>,
}

impl TlsServer {
    pub(crate) fn load(properties: &Properties) -> Result<Self, Error> {
        Self::load_with(properties, |it| served(it, true))
    }

    /// For a listener that other nodes connect to.
    pub(crate) fn load_for_nodes(properties: &Properties) -> Result<Self, Error> {
        Self::load_with(properties, served_to_nodes)
    }

    fn load_with(
        properties: &Properties,
        build: fn(&Properties) -> Result<Served, Error>,
    ) -> Result<Self, Error> {
        Ok(Self {
            current: Reloading::new(properties, build)?,
            rules: MappingRules::parse(properties.get(mapping::KEY).unwrap_or("DEFAULT"))?,
            client_auth: client_auth(properties)?,
        })
    }

    /// The same, except that a client without a certificate completes its handshake. The protocol above must then enforce
    /// [`TlsServer::requires_certificates`]. A certificate that is sent is still verified.
    ///
    /// # Errors
    /// A store cannot be used.
    pub fn deferring_requirement(self, properties: &Properties) -> Result<Self, Error> {
        Ok(Self { current: Reloading::new(properties, |it| served(it, false))?, ..self })
    }

    /// The settings for a new connection.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.get().config
    }

    /// The state for a new connection.
    ///
    /// # Errors
    /// None in practice.
    pub fn accept(&self) -> Result<ServerConnection, rustls::Error> {
        ServerConnection::new(self.config())
    }

    /// The same with the key exchange that the client prefers. `received` is its first bytes, which the connection must still be given.
    ///
    /// rustls alone chooses P-384 whenever a client supports it, which makes a handshake several times as expensive.
    ///
    /// # Errors
    /// None in practice.
    pub fn accept_after(&self, received: &[u8]) -> Result<ServerConnection, rustls::Error> {
        let served = self.current.get();
        ServerConnection::new(match preferred_group(received, served.config.crypto_provider()) {
            None | Some(NamedGroup::secp384r1) => served.config,
            Some(_) => served.without_p384,
        })
    }

    /// Who a client is, by the verified certificates that it has sent.
    ///
    /// # Errors
    /// No rule of `ssl.principal.mapping.rules` applies.
    pub fn principal(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<Principal, Error> {
        let Some(own) = chain.and_then(<[_]>::first) else { return Ok(Principal::ANONYMOUS) };
        let subject = certificate::subject(&certificate::parse(own)?);
        self.rules.apply(&subject).map(|name| Principal::user(&name))
    }

    /// Read the stores again if their files have changed, and say whether they had. Existing connections are not affected.
    ///
    /// # Errors
    /// The new files cannot be used, or peers would refuse them, so the old stores stay. It is reported once for each change.
    pub fn reload(&self) -> Result<bool, Error> {
        self.reload_with(&Properties::default())
    }

    /// The same with `overrides` in place of the settings that it was loaded with.
    ///
    /// # Errors
    /// As [`Self::reload`].
    pub fn reload_with(&self, overrides: &Properties) -> Result<bool, Error> {
        self.current.reload(overrides, check_renewal)
    }

    /// Check that [`Self::reload_with`] would succeed, and change nothing.
    ///
    /// # Errors
    /// Why it would not.
    pub fn check_reload(&self, overrides: &Properties) -> Result<(), Error> {
        // A listener without client authentication would load with an unusable trust store.
        if overrides.iter().any(|(key, _)| key.starts_with("ssl.truststore.")) {
            stores::trusted(&self.current.properties.with(overrides))?;
        }
        self.current.try_with(overrides, check_renewal).map(drop)
    }

    /// Why the stores in use are not those in the files.
    #[must_use]
    pub fn refused_reload(&self) -> Option<Error> {
        self.current.refusal()
    }

    /// Why a node with the same trust store would refuse the certificate in use. `None` unless the listener is for nodes.
    #[must_use]
    pub fn refusal_by_nodes(&self) -> Option<Error> {
        self.current.get().refusal_by_nodes
    }

    /// Why every client that verifies the certificate in use would refuse it.
    #[must_use]
    pub fn refusal_by_clients(&self) -> Option<Error> {
        self.current.get().refusal_by_clients
    }

    /// When the listener's certificate expires, in seconds since 1970.
    #[must_use]
    pub fn expires_unix_s(&self) -> i64 {
        self.current.get().expires_unix_s
    }

    /// The listener's chain and trust store, as last loaded.
    #[must_use]
    pub fn certificates(&self) -> Arc<[CertificateInfo]> {
        self.current.get().certificates
    }

    /// Whether `ssl.client.auth` is `required`.
    #[must_use]
    pub const fn requires_certificates(&self) -> bool {
        matches!(self.client_auth, Some(true))
    }

    /// Whether `ssl.client.auth` is `required` or `requested`.
    #[must_use]
    pub const fn asks_for_certificates(&self) -> bool {
        self.client_auth.is_some()
    }
}

/// Whether a client certificate is required, or `None` if none is asked for.
fn client_auth(properties: &Properties) -> Result<Option<bool>, Error> {
    match &*properties.get("ssl.client.auth").unwrap_or("none").to_lowercase() {
        "none" => Ok(None),
        "requested" => Ok(Some(false)),
        "required" => Ok(Some(true)),
        _ => Err(Error::at("ssl.client.auth", "expected required, requested or none")),
    }
}

fn served(properties: &Properties, enforces: bool) -> Result<Served, Error> {
    let provider = provider(properties)?;
    let missing = || {
        Error("TLS needs a certificate: set ssl.keystore.location, or ssl.keystore.key and ssl.keystore.certificate.chain".to_owned())
    };
    let (key, expires_unix_s) = stores::own_key(properties, &provider)?.ok_or_else(missing)?;
    // Without client authentication, an unusable trust store does not stop the listener.
    let trusted = stores::trusted(properties);
    let chain = key.cert.iter().enumerate().map(|(at, der)| (der, if at == 0 { "server" } else { "chain" }));
    let all = chain.chain(trusted.iter().flatten().flatten().map(|der| (der, "trusted")));
    let certificates = all.filter_map(|(der, role)| certificate::info(der, role)).collect();
    let verifier: Arc<dyn ClientCertVerifier> = match client_auth(properties)? {
        Some(is_required) => {
            let missing = || {
                Error::at(
                    "ssl.client.auth",
                    "set ssl.truststore.location or ssl.truststore.certificates to say whom to trust",
                )
            };
            let trusted = trusted?.ok_or_else(missing)?;
            Arc::new(ClientVerifier::new(trusted, is_required && enforces))
        }
        None => Arc::new(NoClientAuth),
    };
    let refusal_by_clients = key.cert.first().and_then(|der| trial::check_purpose(der).err());
    let key = Arc::new(SingleCertAndKey::from(key));
    let build = |provider| -> Result<_, Error> {
        let builder =
            ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions(properties)?)?;
        let mut config =
            builder.with_client_cert_verifier(Arc::clone(&verifier)).with_cert_resolver(key.clone());
        // A resumed session would not be checked against the current trust store.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        // Clients tend to put AES-256 first, which is slower. This order is that of `provider`.
        config.ignore_client_order = true;
        Ok(Arc::new(config))
    };
    let mut narrowed = CryptoProvider::clone(&provider);
    narrowed.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    Ok(Served {
        config: build(provider)?,
        without_p384: build(Arc::new(narrowed))?,
        expires_unix_s,
        certificates,
        refusal_by_nodes: None,
        refusal_by_clients,
    })
}

fn served_to_nodes(properties: &Properties) -> Result<Served, Error> {
    let served = served(properties, true)?;
    let handshake = client_config_with(properties, false)
        .and_then(|client| trial::handshake(client, Arc::clone(&served.config)));
    Ok(Served { refusal_by_nodes: handshake.err(), ..served })
}

/// Check that the peers of the old stores accept the new ones. If the old ones fail the trial too, the other nodes trust other certificates.
fn check_renewal(old: &Served, new: &Served) -> Result<(), Error> {
    old.certificates
        .first()
        .zip(new.certificates.first())
        .map_or(Ok(()), |(old, new)| trial::check_hosts(old, new))?;
    let by_clients = new.refusal_by_clients.clone().filter(|_| old.refusal_by_clients.is_none());
    let by_nodes = new.refusal_by_nodes.clone().filter(|_| old.refusal_by_nodes.is_none());
    by_clients.or(by_nodes).map_or(Ok(()), Err)
}

/// The client's first choice among our key exchange groups, if `received` has its whole hello.
fn preferred_group(mut received: &[u8], provider: &CryptoProvider) -> Option<NamedGroup> {
    let mut acceptor = Acceptor::default();
    acceptor.read_tls(&mut received).ok()?;
    let accepted = acceptor.accept().ok()??;
    let is_ours = |group: &NamedGroup| provider.kx_groups.iter().any(|it| it.name() == *group);
    accepted.client_hello().named_groups()?.iter().copied().find(is_ours)
}

/// The TLS side of a client.
pub struct TlsClient(Reloading<Arc<ClientConfig>>);

impl TlsClient {
    pub(crate) fn load(properties: &Properties) -> Result<Self, Error> {
        Reloading::new(properties, client_config).map(Self)
    }

    pub(crate) const fn properties(&self) -> &Properties {
        &self.0.properties
    }

    /// The current settings, for a library that makes the connections itself.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.get()
    }

    /// The state for a new connection to this host name or address.
    ///
    /// # Errors
    /// It is neither.
    pub fn connect(&self, host: &str) -> Result<ClientConnection, Error> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|error| Error::at(host, error))?;
        Ok(ClientConnection::new(self.0.get(), name)?)
    }

    /// As [`TlsServer::reload`].
    ///
    /// # Errors
    /// The new files cannot be used.
    pub fn reload(&self) -> Result<bool, Error> {
        self.reload_with(&Properties::default())
    }

    /// The same with `overrides` in place of the settings that it was loaded with.
    ///
    /// # Errors
    /// As [`Self::reload`].
    pub fn reload_with(&self, overrides: &Properties) -> Result<bool, Error> {
        self.0.reload(overrides, |_, _| Ok(()))
    }

    /// Check that [`Self::reload_with`] would succeed, and change nothing.
    ///
    /// # Errors
    /// Why it would not.
    pub fn check_reload(&self, overrides: &Properties) -> Result<(), Error> {
        self.0.try_with(overrides, |_, _| Ok(())).map(drop)
    }
}

fn client_config(properties: &Properties) -> Result<Arc<ClientConfig>, Error> {
    const NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
    let skips_name = properties.is_set_to_empty(NAME_CHECK)
        || properties.get(NAME_CHECK).is_some_and(|it| it.eq_ignore_ascii_case("none"));
    client_config_with(properties, !skips_name)
}

fn client_config_with(properties: &Properties, checks_name: bool) -> Result<Arc<ClientConfig>, Error> {
    let provider = provider(properties)?;
    let trusted = stores::trusted(properties)?.map_or_else(trusted_by_system, Ok)?;
    let verifier = ServerVerifier::new(trusted, checks_name);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(properties)?)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match stores::own_key(properties, &provider)? {
        Some((key, _)) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}

/// The cipher suites of `ssl.cipher.suites` in its order, or else all, with AES-128 first.
fn provider(properties: &Properties) -> Result<Arc<CryptoProvider>, Error> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but the provider that has one takes minutes to build"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    // The slowest key exchange goes last.
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
    let name = |suite: &rustls::SupportedCipherSuite| {
        suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
    };
    provider.cipher_suites.sort_by_key(|suite| !name(suite).contains("AES_128"));
    if properties.get("ssl.cipher.suites").is_some() {
        let all = std::mem::take(&mut provider.cipher_suites);
        provider.cipher_suites.extend(
            properties
                .list("ssl.cipher.suites")
                .filter_map(|wanted| all.iter().find(|it| name(it) == wanted)),
        );
        if provider.cipher_suites.is_empty() {
            let names: Vec<String> = all.iter().map(name).collect();
            return Err(Error::at("ssl.cipher.suites", format!("name at least one of {}", names.join(", "))));
        }
    }
    Ok(Arc::new(provider))
}

fn versions(properties: &Properties) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    const KEY: &str = "ssl.enabled.protocols";
    let is_enabled = |name| properties.get(KEY).is_none() || properties.list(KEY).any(|it| it == name);
    let all = [("TLSv1.3", &version::TLS13), ("TLSv1.2", &version::TLS12)];
    let enabled: Vec<_> =
        all.into_iter().filter(|(name, _)| is_enabled(*name)).map(|(_, version)| version).collect();
    if enabled.is_empty() { Err(Error::at(KEY, "name TLSv1.2, TLSv1.3 or both")) } else { Ok(enabled) }
}

impl From<rustls::Error> for Error {
    fn from(error: rustls::Error) -> Self {
        Self::at("TLS", describe(&error))
    }
}
