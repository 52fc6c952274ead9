//! Logins with a password, a token or a certificate, and their end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use runtime::sync::Semaphore;
use runtime::{Clock, Effects, Monotonic};
use security::sasl::{Mechanism, SaslServer, ScramCredential, ScramHash, ScramUsers};
use security::{Account, ConfiguredUser, Principal, Proof};

use super::{Role, User, imported};
use crate::access::Client;
use crate::config::{ListenerKind, QueueProtocol};
use crate::metadata::StoredUser;
use crate::shard::services::ShardServices;

/// The password checks of a shard that are on worker threads at once, so that other work there is not queued behind them.
const CHECKS_MAX: usize = 2;

/// The stored users whose password a shard remembers.
const REMEMBERED_MAX: usize = 256;

struct Checks {
    turns: Semaphore,
    /// Quick hashes of passwords that have matched these stored credentials. HTTP clients log in with every request.
    remembered: RefCell<BTreeMap<String, (ConfiguredUser, StoredCredentials)>>,
}

type StoredCredentials = [Option<ScramCredential>; 2];

fn stored_credentials(users: &ScramUsers, name: &str) -> StoredCredentials {
    [ScramHash::Sha256, ScramHash::Sha512].map(|hash| users.get(name, hash).cloned())
}

impl Checks {
    fn remember(&self, users: &ScramUsers, user: ConfiguredUser) {
        let (mut remembered, stored) = (self.remembered.borrow_mut(), stored_credentials(users, user.name()));
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(user.name().to_owned(), (user, stored));
    }

    fn remembers(&self, users: &ScramUsers, name: &str, password: &str) -> bool {
        let remembered = self.remembered.borrow();
        remembered.get(name).is_some_and(|(user, stored)| {
            user.accepts(password) && *stored == stored_credentials(users, name)
        })
    }
}

/// What a client presents.
pub(crate) enum Credentials {
    /// The password may be an OAuth token. The user name is then ignored.
    Password {
        user: String,
        password: String,
    },
    Token(String),
    /// The subject of a certificate that the TLS handshake has verified.
    Certificate(Principal),
    /// A user whose ID token the console has verified.
    Verified(Principal),
    /// A user that is logged in to the console. The login is not audited again.
    Resumed(Principal),
    /// The broker itself, when it loads definitions or runs a relay. No ACL restricts it.
    Broker,
    /// Nothing, where the protocol's settings allow that.
    Anonymous,
    /// Something that the protocol refuses for this reason.
    Unacceptable(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginError {
    Refused,
    /// The broker's users and ACLs may be out of date.
    NotReady,
}

/// What ends a login.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Validity {
    stored: Option<StoredUser>,
    expires: Option<Monotonic>,
}

/// The user, if it exists, and the cause. Both are for the log only.
type Failure = (Option<String>, &'static str);

/// Check a client's credentials. A refusal is counted, logged, audited and delayed.
pub(crate) async fn log_in<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    listener: impl Into<Arc<str>>,
    address: SocketAddr,
    mechanism: &str,
    credentials: Credentials,
) -> Result<User, LoginError> {
    let (guard, clock) = (&shard.current.guard, shard.effects.clock());
    let listener: &Arc<str> = &listener.into();
    shard.replicas.up_to_date().await;
    if shard.replicas.may_lag() {
        return Err(LoginError::NotReady);
    }
    let is_new = !matches!(credentials, Credentials::Resumed(_));
    let is_broker = matches!(credentials, Credentials::Broker);
    let is_http = ListenerKind::named(listener).is_some_and(|it| it.protocol == QueueProtocol::Management);
    // New credentials would end the console session that this login opens.
    let verified = verify(shard, credentials, !is_http || mechanism == "Basic").await;
    let admitted = verified.and_then(|(principal, validity)| {
        let user = User::new(guard, principal, listener, address, validity);
        if is_http && user.lacks_management_tag(shard) {
            return Err((Some(user.name().to_owned()), "the user has no management tag"));
        }
        Ok(User { is_broker, is_unrestricted: user.is_unrestricted || is_broker, ..user })
    });
    match admitted {
        Ok(user) => {
            if is_new {
                guard.note_login(clock, user.client(), listener, mechanism);
            }
            Ok(user)
        }
        Err((user, cause)) => {
            let principal = &user.as_deref().map(Principal::user).unwrap_or_default();
            guard.note_failed_login(clock, Client { principal, address }, listener, mechanism, cause);
            clock.sleep(shard.config().failed_login_delay()).await;
            Err(LoginError::Refused)
        }
    }
}

async fn verify<E: Effects>(
    shard: &Rc<ShardServices<E>>,
    credentials: Credentials,
    replaces_hash: bool,
) -> Result<(Principal, Validity), Failure> {
    let (security, access) = (Arc::clone(&shard.current.guard.security), shard.image().access().clone());
    let users = Arc::clone(&access.users);
    let (user, secret) = match credentials {
        Credentials::Certificate(principal) if principal == Principal::ANONYMOUS => {
            return Err((None, "no client certificate"));
        }
        Credentials::Certificate(principal)
        | Credentials::Verified(principal)
        | Credentials::Resumed(principal) => return Ok((principal, Validity::default())),
        Credentials::Anonymous | Credentials::Broker => {
            return Ok((Principal::ANONYMOUS, Validity::default()));
        }
        Credentials::Unacceptable(cause) => return Err((None, cause)),
        Credentials::Password { user, password } => (Some(user), password),
        Credentials::Token(token) => (None, token),
    };
    // A stored user with the name of the default user replaces it.
    let default = security
        .default_user
        .as_ref()
        .filter(|it| user.as_deref() == Some(it.name()) && !users.contains(it.name()));
    if let Some(default) = default.filter(|it| it.accepts(&secret)) {
        return Ok((Principal::user(default.name()), Validity::default()));
    }
    let wrong_default = default.map(|it| (Some(it.name().to_owned()), "wrong password"));
    let checks =
        shard.extension(|| Checks { turns: Semaphore::new(CHECKS_MAX), remembered: RefCell::default() });
    if let Some(name) = user.as_deref().filter(|name| checks.remembers(&users, name, &secret)) {
        return Ok((Principal::user(name), Validity { stored: access.stored_user(name), expires: None }));
    }
    let _turn = checks.turns.acquire(1).await;
    let (claimed, stored) = (user.as_deref().map(|name| ConfiguredUser::new(name, &secret)), users.clone());
    let imported = user.as_deref().and_then(|name| users.imported_hash(name)).map(|_| secret.clone());
    let checked = shard.effects.compute(move || match user {
        Some(user) => Proof::by_password(&security.client_logins(), &stored, &user, &secret),
        None => Proof::by_token(&security.client_logins(), &secret),
    });
    let checked = checked.await.map_err(|_| (None, "no worker thread could check the password"))?;
    let proof = checked.map_err(|failure| wrong_default.unwrap_or((failure.user, failure.cause)))?;
    if let Some(user) = claimed.filter(|_| proof.is_stored_user) {
        match imported {
            Some(password) if replaces_hash => imported::replace_hash(shard, &users, user.name(), password),
            Some(_) => {}
            None => checks.remember(&users, user),
        }
    }
    let expires = proof.lifetime.map(|lifetime| shard.effects.clock().now() + lifetime);
    let stored = access.stored_user(proof.principal.name()).filter(|_| proof.is_stored_user);
    Ok((proof.principal, Validity { stored, expires }))
}

/// Whether a client can still log in with this name. Certificates and tokens can name any user.
pub(crate) fn may_log_in<E: Effects>(shard: &ShardServices<E>, name: &str) -> bool {
    let security = &shard.current.guard.security;
    let takes_tokens = |server: &&SaslServer| server.mechanisms().contains(&Mechanism::OAuthBearer);
    name != Principal::ANONYMOUS.name()
        && (shard.image().access().users.contains(name)
            || security.has_configured_user(name)
            || security.client_logins().iter().any(takes_tokens)
            || shard.config().mqtt_takes_certificates())
}

impl User {
    /// Whether its RabbitMQ tags keep it out of the management API and the console. An ACL on the cluster overrides them.
    fn lacks_management_tag<E: Effects>(&self, shard: &ShardServices<E>) -> bool {
        let guard = &shard.current.guard;
        guard.users.borrow().account(self.name()).is_some_and(Account::lacks_management_tag)
            && !(guard.security.authorizer.is_some() && self.has_role(shard, Role::Monitor))
    }

    /// When its token expires, if it has logged in with one.
    pub(crate) const fn expires(&self) -> Option<Monotonic> {
        self.validity.get().expires
    }

    /// Why the client's connection to `vhost` has to be closed, if it has.
    pub(crate) fn revoked<E: Effects>(&self, shard: &ShardServices<E>, vhost: &str) -> Option<&'static str> {
        let Validity { stored, expires } = self.validity.get();
        if expires.is_some_and(|end| end <= shard.effects.clock().now()) {
            Some("credential expired")
        } else if stored.is_some_and(|it| shard.image().access().has_deleted(self.name(), it)) {
            Some("the user was deleted")
        } else {
            (!self.has_role(shard, Role::Member(vhost))).then_some("access to the vhost was revoked")
        }
    }

    /// Continue the login with a new token or password of the same user.
    pub(crate) async fn update_secret<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        secret: String,
    ) -> Result<(), LoginError> {
        let credentials = Credentials::Password { user: self.name().to_owned(), password: secret };
        let renewed =
            log_in(shard, Arc::clone(&self.listener), self.address, "update-secret", credentials).await?;
        if renewed.principal != self.principal {
            return Err(LoginError::Refused);
        }
        self.validity.set(renewed.validity.get());
        Ok(())
    }
}
