//! The backend of the management API. HTTP and JSON stay on the server's own threads, which call into one shard.

mod acls;
mod actions;
mod cluster;
mod mqtt;
mod queries;
mod session;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::rc::Rc;
use std::sync::Arc;

use ::management::{Backend, BrowserGuard, Error, Login, Management, Result, Session};
use admin::{Caller, Server};
use runtime::{Clock, Effects, Injector, injector};
use security::Principal;
use security::tls::TlsServer;

pub(crate) use self::queries::answer_peer;
use crate::access::Client;
use crate::config::SecuredListener;
use crate::queues::access::Credentials;
use crate::shard::services::ShardServices;

/// Twice the connections of the server, each of which has one task waiting at most.
const TASKS_MAX: usize = 64;

type Shard<E> = Rc<ShardServices<E>>;
type Task<E> = Box<dyn FnOnce(&Shard<E>) + Send>;

/// Serve the API on `socket` until the result is dropped.
pub(crate) fn start<E: Effects>(
    shard: &Shard<E>,
    socket: TcpListener,
    name: &'static str,
) -> io::Result<Server> {
    let (config, (tasks, port)) = (shard.config(), injector(TASKS_MAX));
    let listener = Listener::<E> { name, security: config.security().listeners.get(name).cloned(), tasks };
    let guard = BrowserGuard {
        has_tls: listener.tls_server().is_some(),
        is_loopback: socket.local_addr()?.ip().is_loopback(),
        allowed_hosts: config.management_allowed_hosts(),
    };
    shard.extension(|| queries::Started(shard.effects.clock().now()));
    let weak = Rc::downgrade(shard);
    shard.effects.spawn(async move {
        while let (Some(task), Some(shard)) = (port.recv().await, weak.upgrade()) {
            task(&shard);
        }
    });
    Server::with_api(socket, Arc::new(Management::new(Box::new(listener), guard)))
}

struct Listener<E: Effects> {
    name: &'static str,
    security: Option<Arc<SecuredListener>>,
    tasks: Injector<Task<E>>,
}

impl<E: Effects> Listener<E> {
    fn tls_server(&self) -> Option<&TlsServer> {
        self.security.as_ref()?.server.tls.as_ref()
    }

    /// The mechanism for the audit log, and what to verify.
    fn credentials(&self, caller: &Caller, login: Option<Login>) -> Result<(&'static str, Credentials)> {
        Ok(match (login, self.tls_server(), caller.certificates.as_deref()) {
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
        let (listener, cause) = (self.name, error.to_string());
        let _overloaded = self.tasks.try_send(Box::new(move |shard| {
            let client = Client { principal: &Principal::ANONYMOUS, address };
            shard.current.guard.note_failed_login(shard.effects.clock(), client, listener, "TLS", &cause);
        }));
    }

    fn log_in(&self, caller: &Caller, login: Option<Login>) -> Result<Box<dyn Session>> {
        let (mechanism, credentials) = self.credentials(caller, login)?;
        session::open(
            &self.tasks,
            session::Attempt { listener: self.name, address: caller.address, mechanism, credentials },
        )
    }
}
