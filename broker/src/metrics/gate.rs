//! Logins and authorization on the admin port, with the broker's certificates, users and ACLs.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use admin::{Caller, Gate, Refusal};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use security::acl::{CLUSTER, Operation, ResourceType};
use security::sasl::{LoginFailure, Mechanism, SaslServer};
use security::tls::TlsServer;
use security::{Principal, SecurityProtocol};

use super::stats_board::{KnownAccess, StatsBoard};
use super::thread_clock::ThreadClock;
use crate::access::{Client, Decisions, Guard};
use crate::config::{BrokerConfig, SecuredListener};

const LISTENER: &str = BrokerConfig::ADMIN_LISTENER;
const NOT_CURRENT: &str = "This node does not have the current users and ACLs yet; try again.\n";

pub(super) struct AdminGate {
    listener: Arc<SecuredListener>,
    board: Arc<StatsBoard>,
    guard: Mutex<Guard>,
    clock: ThreadClock,
    failure_delay: Duration,
}

/// Who a caller has proved to be.
struct Login {
    principal: Principal,
    /// `None` if it has sent no password or token.
    mechanism: Option<Mechanism>,
}

impl AdminGate {
    /// `None` if the port is open to all.
    pub(super) fn of(config: &BrokerConfig, board: &Arc<StatsBoard>) -> Option<Self> {
        let security = config.security();
        (config.admin_protocol() != SecurityProtocol::Plaintext).then(|| Self {
            listener: Arc::clone(security.listeners.get(LISTENER).expect("it was loaded with the settings")),
            board: Arc::clone(board),
            guard: Mutex::new(Guard::new(Arc::clone(security))),
            clock: ThreadClock::new(),
            failure_delay: config.failed_login_delay(),
        })
    }

    fn guard(&self) -> MutexGuard<'_, Guard> {
        self.guard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_failure(&self, address: SocketAddr, user: Option<&str>, mechanism: &str, cause: &str) {
        let principal = &user.map(Principal::user).unwrap_or_default();
        self.guard().note_failed_login(
            &self.clock,
            Client { principal, address },
            LISTENER,
            mechanism,
            cause,
        );
    }

    fn authenticate(&self, caller: &Caller, known: &KnownAccess) -> Result<Login, Refusal> {
        let (server, chain) = (&self.listener.server, caller.certificates.as_deref());
        let refuse = |cause: &str| {
            self.note_failure(caller.address, None, "TLS", cause);
            Refusal::new(403, "A valid client certificate is required.\n")
        };
        if chain.is_none() && server.tls.as_ref().is_some_and(TlsServer::requires_certificates) {
            return Err(refuse("no client certificate"));
        }
        if let Some(sasl) = &server.sasl {
            return self.check_header(sasl, caller, known);
        }
        let principal = server.tls.as_ref().map(|tls| tls.principal(chain)).transpose();
        Ok(Login {
            principal: principal.map_err(|error| refuse(&error.to_string()))?.unwrap_or_default(),
            mechanism: None,
        })
    }

    fn check_header(
        &self,
        sasl: &SaslServer,
        caller: &Caller,
        known: &KnownAccess,
    ) -> Result<Login, Refusal> {
        // Browsers send credentials only after a challenge, so this is not a failed login.
        let header = caller.authorization.as_deref().ok_or_else(|| challenge(sasl))?;
        let parts = |failure: LoginFailure| (failure.user, failure.cause);
        let (scheme, outcome) = match Credentials::parse(header) {
            Some(Credentials::Basic { user, password }) => {
                ("Basic", sasl.check_password(&known.image.users, &user, &password).map_err(parts))
            }
            Some(Credentials::Bearer(token)) => (
                "Bearer",
                sasl.check_bearer_token(token).map(|it| (it, Mechanism::OAuthBearer)).map_err(parts),
            ),
            None => ("HTTP", Err((None, "malformed Authorization header"))),
        };
        let (principal, mechanism) = outcome.map_err(|(user, cause)| {
            self.note_failure(caller.address, user.as_deref(), scheme, cause);
            let mut refusal = if known.is_current { challenge(sasl) } else { Refusal::new(503, NOT_CURRENT) };
            refusal.delay = self.failure_delay;
            refusal
        })?;
        Ok(Login { principal, mechanism: Some(mechanism) })
    }
}

impl Gate for AdminGate {
    fn tls(&self) -> Option<Arc<rustls::ServerConfig>> {
        self.listener.server.tls.as_ref().map(TlsServer::config)
    }

    fn handshake_failed(&self, address: SocketAddr, error: &io::Error) {
        self.note_failure(address, None, "TLS", &security::tls::describe(error));
    }

    fn is_public(&self, path: &str) -> bool {
        matches!(path, "/health/live" | "/health/ready" | "/health/accepting")
    }

    fn admit(&self, caller: &Caller) -> Result<(), Refusal> {
        let known = self.board.access();
        let Login { principal, mechanism } = self.authenticate(caller, &known)?;
        let (guard, client) = (self.guard(), Client { principal: &principal, address: caller.address });
        let needs_metadata = match &guard.security.authorizer {
            Some(authorizer) => !authorizer.is_super_user(&principal),
            None => matches!(mechanism, Some(Mechanism::Scram(_))),
        };
        if needs_metadata && !known.is_current {
            return Err(Refusal::new(503, NOT_CURRENT));
        }
        if principal != Principal::ANONYMOUS {
            guard.note_login(&self.clock, client, LISTENER, mechanism.map_or("TLS", Mechanism::name));
        }
        guard.replace_acls(&known.image.acls);
        let cluster = (ResourceType::Cluster, CLUSTER);
        if guard.allows(client, &mut Decisions::default(), Operation::Describe, cluster) {
            return Ok(());
        }
        guard.note_denial(&self.clock, client, "HTTP", Operation::Describe, cluster);
        Err(Refusal::new(403, "This page needs the Describe permission on the cluster.\n"))
    }
}

/// Status 401, with the schemes that the enabled mechanisms allow.
fn challenge(sasl: &SaslServer) -> Refusal {
    let mut refusal = Refusal::new(401, "Valid credentials are required.\n");
    if sasl.mechanisms().iter().any(|it| *it != Mechanism::OAuthBearer) {
        refusal.challenges.push(r#"Basic realm="Millrace", charset="UTF-8""#);
    }
    if sasl.mechanisms().contains(&Mechanism::OAuthBearer) {
        refusal.challenges.push(r#"Bearer realm="Millrace""#);
    }
    refusal
}

/// The content of an `Authorization` header.
enum Credentials<'a> {
    Basic { user: String, password: String },
    Bearer(&'a str),
}

impl<'a> Credentials<'a> {
    fn parse(header: &'a [u8]) -> Option<Self> {
        let (scheme, value) = str::from_utf8(header).ok()?.split_once(' ')?;
        match &*scheme.to_ascii_lowercase() {
            "basic" => {
                let decoded = BASE64_STANDARD.decode(value.trim()).ok()?;
                let (user, password) = str::from_utf8(&decoded).ok()?.split_once(':')?;
                Some(Self::Basic { user: user.to_owned(), password: password.to_owned() })
            }
            "bearer" => Some(Self::Bearer(value.trim())),
            _ => None,
        }
    }
}
