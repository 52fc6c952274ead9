//! What the security settings come to once their files are read: what each listener requires, how to log in to other nodes, and who decides
//! on access. All shards share it.

mod admin_port;
mod queue_ports;
mod reloads;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, UNIX_EPOCH};

use security::acl::Authorizer;
use security::sasl::delegation::TokenIssuer;
use security::sasl::{Mechanism, SaslServer};
use security::{AuditLog, ClientSecurity, ConfiguredUser, Properties, SecurityProtocol, ServerSecurity};

use super::broker_config::BrokerConfig;
use super::definitions::is_security;
use super::error::{ConfigError, ConfigErrorKind};
use super::layers::Settings;
use super::listeners::protocol;
use super::queues::ListenerKind;
use super::read::Reader;
use super::security_definitions::of_listener;

/// The largest frame before a login. It needs no memory grant, and leaves room for a large token.
const LOGIN_FRAME_BYTES_MAX: usize = 60 << 10;

/// A century is as good as longer, and cannot overflow a deadline.
const INTERVAL_MAX: Duration = Duration::from_hours(876_000);

/// The default is no security at all.
#[derive(Default)]
pub(crate) struct Security {
    /// The open listeners with TLS or SASL.
    pub(crate) listeners: BTreeMap<String, Arc<SecuredListener>>,
    /// How to connect to another node's listener of this name, or which setting is missing for that. `None` is plaintext.
    dialing: BTreeMap<String, Option<Result<Arc<ClientSecurity>, String>>>,
    /// The secured listeners for Kafka clients, whose users can also log in to use queues.
    for_clients: Vec<Arc<SecuredListener>>,
    /// `millrace.amqp.default.user`, if it is enabled.
    pub(crate) default_user: Option<ConfiguredUser>,
    pub(crate) authorizer: Option<Authorizer>,
    /// `None` if delegation tokens are not enabled.
    pub(crate) token_issuer: Option<Arc<TokenIssuer>>,
    pub(crate) token_check_interval: Duration,
    pub(crate) audit: Option<Arc<AuditLog>>,
    reloads: reloads::Reloads,
    pub(crate) failed_logins: AtomicU64,
    pub(crate) denials: AtomicU64,
}

/// A listener with TLS or SASL.
pub(crate) struct SecuredListener {
    pub(crate) server: ServerSecurity,
    /// `connections.max.reauth.ms`, for the mechanisms that have a limit.
    session_lifetimes: Vec<(Mechanism, Duration)>,
    pub(crate) login_frame_bytes_max: usize,
}

impl Security {
    /// Read the stores and login files that the settings name.
    pub(super) fn load(config: &BrokerConfig) -> Result<Self, Vec<ConfigError>> {
        let (reader, settings) = (Reader { layers: &config.layers }, &*config.layers.fixed);
        let map = reader.optional_text("listener.security.protocol.map").unwrap_or_default();
        let controllers: Vec<String> =
            reader.list("controller.listener.names").iter().map(|name| name.to_uppercase()).collect();
        let names = config.opened_listeners().map(|listener| &listener.name).chain(&controllers);
        let set = || settings.iter().filter(|(_, value)| !value.trim().is_empty()).map(|(key, _)| key);
        let is_secured = config
            .opened_listeners()
            .any(|it| protocol(&map, &it.name).is_some_and(|it| !it.eq_ignore_ascii_case("PLAINTEXT")));
        let (mut loaded, mut problems) = (Self::default(), Vec::new());
        for name in names.collect::<std::collections::BTreeSet<_>>() {
            let protocol = protocol(&map, name).and_then(SecurityProtocol::parse);
            if protocol.is_none() && is_secured {
                problems.push(format!("listener {name} needs a protocol in listener.security.protocol.map, because TLS or SASL is configured"));
            }
            let protocol = protocol.unwrap_or_default();
            if protocol == SecurityProtocol::Plaintext {
                loaded.dialing.insert(name.clone(), None);
                continue;
            }
            let properties = properties_of(settings, name, protocol, controllers.contains(name));
            let dialing = ClientSecurity::of_broker(name, protocol, &properties).map(Arc::new);
            loaded.dialing.insert(
                name.clone(),
                Some(dialing.map_err(|error| {
                    format!("cannot connect to the listener {name} of other nodes: {error}")
                })),
            );
            if config.opened_listeners().any(|listener| listener.name == *name) {
                match ServerSecurity::load(name, config.is_for_nodes(name), protocol, &properties) {
                    Ok(server) => drop(
                        loaded
                            .listeners
                            .insert(name.clone(), Arc::new(SecuredListener::new(server, &properties))),
                    ),
                    Err(error) => problems.push(format!("listener {name}: {error}")),
                }
            }
        }
        problems.extend(loaded.load_admin_port(config).err());
        problems.extend(loaded.load_queue_ports(config).err());
        // A misspelled name would leave the listener without the setting.
        let is_known = |name: &str| {
            loaded.knows(&name.to_uppercase()) || loaded.knows(name) || protocol(&map, name).is_some()
        };
        let strays =
            set().filter_map(|key| Some((key, of_listener(key)?.0))).filter(|(_, name)| !is_known(name));
        problems.extend(strays.map(|(key, name)| format!("{key}: there is no listener named {name}")));
        let text = |key| reader.optional_text(key).filter(|text| !text.is_empty());
        match Authorizer::new(
            &text("super.users").unwrap_or_default(),
            reader.boolean("allow.everyone.if.no.acl.found"),
        ) {
            Ok(authorizer) if text("authorizer.class.name").is_some() => loaded.authorizer = Some(authorizer),
            Ok(_) => {}
            Err(error) => problems.push(error.to_string()),
        }
        loaded.audit = text("millrace.audit.log").map(|path| Arc::new(AuditLog::new(path.into())));
        loaded.load_token_settings(&reader);
        loaded.load_queue_users(config, &reader);
        if problems.is_empty() {
            return Ok(loaded);
        }
        Err(problems
            .into_iter()
            .map(|problem| ConfigError::new(ConfigErrorKind::InvalidValue, problem))
            .collect())
    }

    fn load_token_settings(&mut self, reader: &Reader<'_>) {
        let key = reader.optional_text("delegation.token.secret.key").filter(|key| !key.is_empty());
        let lifetime_ms = reader.i64("delegation.token.max.lifetime.ms");
        let renewal_ms = reader.i64("delegation.token.expiry.time.ms");
        self.token_issuer = key.map(|key| Arc::new(TokenIssuer::new(&key, lifetime_ms, renewal_ms)));
        self.token_check_interval =
            reader.milliseconds("delegation.token.expiry.check.interval.ms").min(INTERVAL_MAX);
    }

    /// Whether this node has a listener of that name, or knows it as a controller listener.
    pub(crate) fn knows(&self, listener: &str) -> bool {
        self.dialing.contains_key(listener)
    }

    /// How to connect to another node's listener. `None` is plaintext.
    pub(crate) fn dialing(&self, listener: &str) -> Result<Option<Arc<ClientSecurity>>, String> {
        self.dialing.get(listener).cloned().flatten().transpose()
    }

    /// Whether the settings have a user with this name, which cannot be deleted.
    pub(crate) fn has_configured_user(&self, name: &str) -> bool {
        self.default_user.as_ref().is_some_and(|it| it.name() == name)
            || self.client_logins().iter().any(|server| server.plain_users().any(|it| it == name))
    }

    /// A line about each secured listener.
    pub(crate) fn describe(&self) -> impl Iterator<Item = String> {
        self.listeners.iter().map(|(name, listener)| {
            let ServerSecurity { protocol, tls, sasl, .. } = &listener.server;
            let mut parts = vec![protocol.name().to_owned()];
            parts.extend(sasl.iter().flat_map(SaslServer::mechanisms).map(ToString::to_string));
            let authenticates = listener.server.authenticates() || ListenerKind::named(name).is_some();
            parts.extend((!authenticates).then(|| "clients may be anonymous".to_owned()));
            parts.extend(tls.as_ref().map(|tls| {
                let seconds = u64::try_from(tls.expires_unix_s()).unwrap_or(0);
                format!(
                    "certificate valid until {}",
                    humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(seconds))
                )
            }));
            format!("{name}: {}", parts.join(", "))
        })
    }

    /// Fetch the signing keys of OAuth issuers where that is due. It blocks.
    pub(crate) fn refresh_keys(&self) {
        for (listener, sasl) in
            self.listeners.iter().filter_map(|(name, it)| Some((name, it.server.sasl.as_ref()?)))
        {
            if let Err(error) = sasl.refresh_keys() {
                tracing::warn!(listener, %error, "cannot fetch the OAuth signing keys; the previous ones stay in use");
            }
        }
    }

    /// Whether there may be stores or keys to keep current.
    pub(crate) fn needs_watching(&self) -> bool {
        !self.listeners.is_empty() || self.dialing.values().flatten().flatten().any(|it| it.tls.is_some())
    }

    /// Each listener whose new stores were refused, or whose certificate clients would refuse, or other nodes if it `has_peers`, with the cause.
    pub(crate) fn refused_certificates(&self, has_peers: bool) -> impl Iterator<Item = (&str, String)> {
        self.listeners.iter().filter_map(move |(name, listener)| {
            let tls = listener.server.tls.as_ref()?;
            let kept = tls.refused_reload().map(|error| format!("the previous stores stay in use: {error}"));
            let refusal = tls.refusal_by_nodes().filter(|_| has_peers).or_else(|| tls.refusal_by_clients());
            Some((&**name, kept.or_else(|| Some(refusal?.to_string()))?))
        })
    }
}

impl SecuredListener {
    /// How long a login with this mechanism is valid, if the settings limit that.
    pub(crate) fn session_lifetime(&self, mechanism: Mechanism) -> Option<Duration> {
        self.session_lifetimes.iter().find(|(known, _)| *known == mechanism).map(|(_, lifetime)| *lifetime)
    }

    fn new(server: ServerSecurity, properties: &Properties) -> Self {
        const LIFETIME: &str = "connections.max.reauth.ms";
        let lifetimes = server.sasl.iter().flat_map(SaslServer::mechanisms).filter_map(|mechanism| {
            let own = properties.get(&format!("{mechanism}.{LIFETIME}").to_lowercase());
            let ms = own.or_else(|| properties.get(LIFETIME))?.parse().ok().filter(|ms| *ms > 0)?;
            Some((*mechanism, Duration::from_millis(ms).min(INTERVAL_MAX)))
        });
        let session_lifetimes = lifetimes.collect();
        let frame_bytes = properties.get("sasl.server.max.receive.size").and_then(|text| text.parse().ok());
        Self {
            server,
            session_lifetimes,
            login_frame_bytes_max: frame_bytes.unwrap_or(usize::MAX).min(LOGIN_FRAME_BYTES_MAX),
        }
    }
}

/// The settings of one listener: those with its prefix override the others.
fn properties_of(
    settings: &Settings,
    listener: &str,
    protocol: SecurityProtocol,
    is_controller: bool,
) -> Properties {
    const INTER_BROKER: &str = "sasl.mechanism.inter.broker.protocol";
    // As in Kafka (KIP-684), so that a setting meant for SSL listeners does not lock out the clients of this one.
    let is_inherited = |key: &str| is_security(key) && !(protocol.has_sasl() && key == "ssl.client.auth");
    let common =
        settings.iter().map(|(key, value)| (key.as_str(), value)).filter(|(key, _)| is_inherited(key));
    let mechanism = settings.get("sasl.mechanism.controller.protocol").filter(|_| is_controller);
    let own = settings.iter().filter_map(|(key, value)| {
        let (name, _) = of_listener(key).filter(|(name, _)| name.eq_ignore_ascii_case(listener))?;
        Some((&key["listener.name.".len() + name.len() + 1..], value))
    });
    common.chain(mechanism.map(|mechanism| (INTER_BROKER, mechanism))).chain(own).collect()
}

impl fmt::Debug for Security {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Security").finish_non_exhaustive()
    }
}

/// It follows from the settings, which are compared themselves.
impl PartialEq for Security {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Security {}
