//! Who is at the other end of a connection, and the limits on connections that have not shown it yet.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use runtime::sync::{Semaphore, oneshot};
use runtime::{Clock, Effects, Monotonic, Net};
use security::Principal;
use security::sasl::{Mechanism, ScramCredential, ServerLogin};
use security::tls::TlsServer;

use crate::access::Client;
use crate::metadata::StoredUser;
use crate::shard::services::ShardServices;
use crate::transport::Channel;

/// The connections of a shard that may be in a TLS handshake or a SASL login. Each can hold about 100 KiB.
const PENDING_MAX: usize = 512;
/// The handshake computations of a shard that are on worker threads at once, so that other work there is not queued behind them.
const HANDSHAKE_TURNS: usize = 2;

/// What a connection has proved. It moves with the connection.
#[derive(Default)]
pub(crate) struct Login {
    pub(crate) principal: Principal,
    pub(crate) is_encrypted: bool,
    /// The mechanism of its completed SASL login.
    pub(crate) mechanism: Option<Mechanism>,
    /// That login used a delegation token.
    pub(crate) used_token: bool,
    /// How long its login is valid, and when that ends.
    pub(crate) lifetime: Option<(Duration, Monotonic)>,
    /// A SASL login in progress, and whether its messages come without request headers.
    pub(crate) exchange: Option<(Box<ServerLogin>, bool)>,
    /// The login in progress has used stored users that may be out of date.
    pub(crate) saw_old_users: bool,
    /// The stored credential at the time of a SCRAM login, until the broker has caught up and found it unchanged.
    pub(crate) unconfirmed: Option<Box<ScramCredential>>,
    /// The stored user whose password it has used.
    pub(crate) stored: Option<StoredUser>,
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.principal.fmt(formatter)
    }
}

/// The pending logins of a shard, either on its listeners for clients or on those for nodes.
pub(crate) struct PendingLogins {
    /// By age. Dropping a sender closes its connection.
    evictions: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
    handshake_turns: Semaphore,
}

/// Takes a login off the list when its future ends or is dropped.
struct Listed<'a>(&'a PendingLogins, u64);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.evictions.borrow_mut().remove(&self.1);
    }
}

impl PendingLogins {
    pub(super) fn new() -> Self {
        Self { evictions: RefCell::default(), handshake_turns: Semaphore::new(HANDSHAKE_TURNS) }
    }

    /// The output of `login`, or why the connection with this number has to be closed first. When too many are pending, the oldest gives way,
    /// so that silent connections cannot keep others out.
    pub(crate) async fn supervise<E: Effects, T>(
        &self,
        shard: &ShardServices<E>,
        id: u64,
        login: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        let ((eviction, evicted), _listed) = (oneshot::channel(), Listed(self, id));
        if self.evictions.borrow().len() >= PENDING_MAX {
            self.evictions.borrow_mut().pop_first();
        }
        self.evictions.borrow_mut().insert(id, eviction);
        let clock = shard.effects.clock();
        match clock
            .finish_by(clock.now() + shard.config().login_timeout(), select(pin!(login), evicted))
            .await
        {
            Some(Either::Left((output, _))) => Ok(output),
            Some(Either::Right(_)) => Err("too many connections are logging in"),
            None => Err("it took longer than millrace.login.timeout.ms"),
        }
    }

    /// Do the slow part of a SASL login's next step on a worker thread, if it has one. `None` if the worker fails.
    pub(crate) async fn derive_keys<E: Effects>(
        &self,
        effects: &E,
        mut login: Box<ServerLogin>,
    ) -> Option<Box<ServerLogin>> {
        if !login.needs_keys() {
            return Some(login);
        }
        let _turn = self.handshake_turns.acquire(1).await;
        let derived = effects.compute(move || {
            login.derive_keys();
            login
        });
        derived.await.ok()
    }

    /// Do the TLS handshake of a new connection. `None` if it fails.
    pub(super) async fn accept_tls<E: Effects>(
        &self,
        shard: &Rc<ShardServices<E>>,
        (listener, tls): (&str, &TlsServer),
        id: u64,
        (socket, address): (<E::Net as Net>::Stream, SocketAddr),
    ) -> Option<(Channel<E>, Login)> {
        let (guard, clock) = (&shard.current.guard, shard.effects.clock());
        let has_sasl = guard.security.listeners.get(listener).is_some_and(|it| it.server.sasl.is_some());
        let handshake = async {
            let channel = Channel::accept(shard.effects.clone(), socket, tls, &self.handshake_turns).await?;
            let principal = if has_sasl {
                Principal::ANONYMOUS
            } else {
                channel.principal(tls).map_err(io::Error::other)?
            };
            Ok::<_, io::Error>((channel, principal))
        };
        match self.supervise(shard, id, handshake).await.map_err(io::Error::other).flatten() {
            Ok((channel, principal)) => {
                if principal != Principal::ANONYMOUS {
                    guard.note_login(clock, Client { principal: &principal, address }, listener, "TLS");
                }
                Some((channel, Login { principal, is_encrypted: true, ..Login::default() }))
            }
            // Health checks connect and leave.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) =>
            {
                None
            }
            Err(error) => {
                guard.note_failed_login(
                    clock,
                    Client { principal: &Principal::ANONYMOUS, address },
                    listener,
                    "TLS",
                    &error.to_string(),
                );
                None
            }
        }
    }
}
