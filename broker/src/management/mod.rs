//! The backend of the management API. HTTP and JSON stay on the server's own threads, which call into one shard.

mod acls;
mod actions;
mod cluster;
mod consumption;
mod files;
mod global_parameters;
mod mqtt;
mod queries;
mod relays;
mod resources;
mod session;
mod startup;
mod storage;
mod users;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use ::management::{Backend, BrowserGuard, Error, Login, Management, Result, Session};
use admin::Caller;
use runtime::{Effects, Injector, injector};
use security::Principal;
use security::tls::TlsServer;

pub(crate) use self::queries::answer_peer;
pub(crate) use self::startup::load_definitions;
use crate::access::Client;
use crate::config::BrokerConfig;
use crate::queues::access::Credentials;
use crate::shard::services::ShardServices;

/// Enough for all workers of the servers, some of which call every broker at once.
const TASKS_MAX: usize = 1024;

type Shard<E> = Rc<ShardServices<E>>;
type Task<E> = Box<dyn FnOnce(&Shard<E>) + Send>;
pub(crate) type Tasks<E> = Injector<Task<E>>;

/// Run the tasks that the servers' threads send to this shard.
pub(crate) fn start<E: Effects>(shard: &Shard<E>) -> Tasks<E> {
    let (tasks, port) = injector::<Task<E>>(TASKS_MAX);
    let weak = Rc::downgrade(shard);
    shard.effects.spawn(async move {
        while let (Some(task), Some(shard)) = (port.recv().await, weak.upgrade()) {
            task(&shard);
        }
    });
    tasks
}

/// The logins of one management listener.
pub(crate) struct Listener<E: Effects> {
    name: &'static str,
    config: Arc<BrokerConfig>,
    tasks: Tasks<E>,
}

impl<E: Effects> Listener<E> {
    pub(crate) fn new(tasks: &Tasks<E>, config: &Arc<BrokerConfig>, name: &'static str) -> Self {
        Self { name, config: Arc::clone(config), tasks: tasks.clone() }
    }

    /// The API of this listener, which is bound to `address`.
    pub(crate) fn into_api(self, address: SocketAddr) -> Management {
        let guard = BrowserGuard {
            has_tls: self.tls_server().is_some(),
            is_loopback: address.ip().is_loopback(),
            allowed_hosts: self.config.management_allowed_hosts(),
        };
        Management::new(Box::new(self), guard)
    }

    /// A session for a user that the console has authenticated.
    pub(crate) fn resume(&self, user: Principal, address: SocketAddr) -> Result<Box<dyn Session>> {
        let credentials = Credentials::Resumed(user);
        session::open(
            &self.tasks,
            session::Attempt { listener: self.name, address, mechanism: "console", credentials },
        )
    }

    fn tls_server(&self) -> Option<&TlsServer> {
        self.config.security().listeners.get(self.name)?.server.tls.as_ref()
    }

    /// The mechanism for the audit log, and what to verify.
    pub(crate) fn credentials(
        &self,
        caller: &Caller,
        login: Option<Login>,
    ) -> Result<(&'static str, Credentials)> {
        Ok(match (login, self.tls_server(), caller.certificates.as_deref()) {
            // The well-known password would be a way around the identity provider.
            (Some(Login::Basic(_, password)), ..)
                if password == "guest" && self.config.has_console_oidc() =>
            {
                ("Basic", Credentials::Unacceptable("the password guest is refused while OIDC is configured"))
            }
            (Some(Login::Basic(user, password)), ..) => ("Basic", Credentials::Password { user, password }),
            (Some(Login::Bearer(token)), ..) => ("Bearer", Credentials::Token(token)),
            (None, Some(tls), chain @ Some(_)) => {
                ("TLS", Credentials::Certificate(tls.principal(chain).unwrap_or_default()))
            }
            // Browsers send credentials only after a challenge, so this is not logged as a failure.
            (None, ..) => return Err(Error::login_failed()),
        })
    }
}

impl<E: Effects> Backend for Listener<E> {
    fn tls(&self) -> Option<Arc<rustls::ServerConfig>> {
        self.tls_server().map(TlsServer::config)
    }

    fn handshake_failed(&self, address: SocketAddr, error: &io::Error) {
        let (listener, cause) = (self.name, security::tls::describe(error));
        let _overloaded = self.tasks.try_send(Box::new(move |shard| {
            let client = Client { principal: &Principal::ANONYMOUS, address };
            shard.current.guard.note_failed_login(shard.effects.clock(), client, listener, "TLS", &cause);
        }));
    }

    fn log_in(&self, caller: &Caller, login: Option<Login>) -> Result<Box<dyn Session>> {
        if let Some(name) = &caller.authenticated {
            return self.resume(Principal::user(name), caller.address);
        }
        let (mechanism, credentials) = self.credentials(caller, login)?;
        session::open(
            &self.tasks,
            session::Attempt { listener: self.name, address: caller.address, mechanism, credentials },
        )
    }
}
