//! What is known of a client connection from its acceptance to its end.

use std::cell::{Cell, Ref, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::{Notify, Permit};
use security::acl::Operation;
use security::sasl::ServerLogin;
use storage::AppendLine;

use super::affinity::Affinity;
use super::login::Login;
use super::share_session::ShareSession;
use crate::access::{Client, Decisions, Guard, Resource};
use crate::quotas::ClientLimits;

/// One client connection, as handlers know it. Lives on the shard that serves the connection.
#[derive(Debug)]
pub struct Session {
    /// The connection's number on its shard.
    pub connection_id: u64,
    /// The name of the listener that accepted it.
    pub listener: Arc<str>,
    /// The address that the client connected to.
    pub local_addr: SocketAddr,
    /// The client's own address.
    pub peer_addr: SocketAddr,
    /// Always anonymous. [`Session::user`] says who the client is.
    pub principal: Principal,
    pub(crate) login: RefCell<Login>,
    decisions: RefCell<Decisions>,
    /// What it calls itself, in its newest request.
    client_id: RefCell<Option<Rc<str>>>,
    /// What it runs.
    software: RefCell<Option<ClientSoftware>>,
    /// Shared by its Produce requests that were sent to a long line and have no answer yet.
    in_long_line: Rc<()>,
    /// Memory of the answer that is being built, other than to a Produce: there is one at a time.
    answer_memory: RefCell<Vec<Permit>>,
    /// The limits of the last client, if there are quotas.
    pub(crate) quota_limits: RefCell<Option<Rc<ClientLimits>>>,
    /// Taken out while a request uses it.
    pub(crate) share: RefCell<Option<Box<ShareSession>>>,
    pub(super) affinity: RefCell<Affinity>,
    /// The fetch session of its last fetch, or 0.
    pub(crate) fetch_session: Cell<i32>,
    /// The other end is a broker, and its hello has been answered.
    pub(crate) is_greeted: Cell<bool>,
    muted_until: Cell<Option<Monotonic>>,
    ending: Cell<bool>,
    end_began: Notify,
}

/// What a session takes along to another shard.
#[derive(Debug)]
pub(crate) struct MovedSession {
    listener: Arc<str>,
    addresses: [SocketAddr; 2],
    login: Login,
    software: Option<ClientSoftware>,
    affinity: Affinity,
    is_greeted: bool,
}

/// Who a client is before it authenticates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// Nobody in particular: it was not asked.
    Anonymous,
}

/// The library that a client runs, as it says itself (KIP-511).
#[derive(Debug)]
struct ClientSoftware {
    name: String,
    version: String,
    is_librdkafka: bool,
}

impl Session {
    /// A connection that was just accepted.
    #[must_use]
    pub fn new(
        connection_id: u64,
        listener: Arc<str>,
        local_addr: SocketAddr,
        peer_addr: SocketAddr,
    ) -> Self {
        Self {
            connection_id,
            listener,
            local_addr,
            peer_addr,
            principal: Principal::Anonymous,
            login: RefCell::default(),
            decisions: RefCell::default(),
            client_id: RefCell::default(),
            software: RefCell::default(),
            in_long_line: Rc::default(),
            answer_memory: RefCell::default(),
            quota_limits: RefCell::default(),
            share: RefCell::default(),
            affinity: RefCell::default(),
            fetch_session: Cell::new(0),
            is_greeted: Cell::new(false),
            muted_until: Cell::default(),
            ending: Cell::new(false),
            end_began: Notify::new(),
        }
    }

    /// Who the client has proved to be.
    pub fn user(&self) -> Ref<'_, security::Principal> {
        Ref::map(self.login.borrow(), |login| &login.principal)
    }

    /// The connection of a Kafka client, as operators see it.
    pub(crate) fn describe(&self) -> client::connections::Connection {
        let (user, id) = (self.user(), self.client_id.borrow());
        let id = id.as_deref().unwrap_or_default();
        client::connections::Connection::new("kafka", &self.listener, self.peer_addr, user.name(), id)
    }

    /// Note a completed SASL login.
    pub(crate) fn log_in(
        &self,
        principal: security::Principal,
        completed: &ServerLogin,
        lifetime: Option<(Duration, Monotonic)>,
    ) {
        let mut login = self.login.borrow_mut();
        (login.principal, login.mechanism, login.lifetime) =
            (principal, Some(completed.mechanism()), lifetime);
        login.used_token = completed.token_id().is_some();
        self.decisions.take();
    }

    /// Whether the client has authenticated, and not with a delegation token. Otherwise a token could create its own successor.
    pub(crate) fn may_manage_tokens(&self) -> bool {
        *self.user() != security::Principal::ANONYMOUS && !self.login.borrow().used_token
    }

    /// Call `act` with the client as the guard knows it.
    pub(crate) fn as_client<T>(&self, act: impl FnOnce(Client<'_>) -> T) -> T {
        act(Client { principal: &self.user(), address: self.peer_addr })
    }

    /// Whether the ACLs allow the client something.
    pub(crate) fn may(&self, guard: &Guard, operation: Operation, resource: Resource<'_>) -> bool {
        self.as_client(|client| guard.allows(client, &mut self.decisions.borrow_mut(), operation, resource))
    }

    /// Note that a request has something for the shard with this number.
    #[inline]
    pub(crate) fn visit(&self, shard: usize) {
        self.affinity.borrow_mut().visit(shard);
    }

    /// Whether nothing ties the connection to its shard: it is not throttled or ending, and has no share session.
    pub(crate) fn is_movable(&self) -> bool {
        self.share.borrow().is_none() && self.muted_until.get().is_none() && !self.is_ending()
    }

    /// Take what has to go along from shard `from` to shard `to`.
    pub(crate) fn move_out(&self, from: usize, to: usize, now: Monotonic) -> MovedSession {
        let mut affinity = self.affinity.take();
        affinity.note_move(from, to, now);
        let (listener, addresses) = (Arc::clone(&self.listener), [self.local_addr, self.peer_addr]);
        MovedSession {
            listener,
            addresses,
            login: self.login.take(),
            software: self.software.take(),
            affinity,
            is_greeted: self.is_greeted.get(),
        }
    }

    /// The session of a connection that has come from another shard.
    pub(super) fn moved_in(connection_id: u64, moved: MovedSession) -> Self {
        let MovedSession {
            listener,
            addresses: [local_addr, peer_addr],
            login,
            software,
            affinity,
            is_greeted,
        } = moved;
        let (software, affinity) = (RefCell::new(software), RefCell::new(affinity));
        let is_greeted = Cell::new(is_greeted);
        Self {
            login: RefCell::new(login),
            software,
            affinity,
            is_greeted,
            ..Self::new(connection_id, listener, local_addr, peer_addr)
        }
    }

    /// A session for one of several requests that another broker has handed on at a time. It does not have that broker's login.
    #[must_use]
    pub fn for_one_request(&self) -> Self {
        Self::new(self.connection_id, Arc::clone(&self.listener), self.local_addr, self.peer_addr)
    }

    /// Note what the client calls itself. Nearly all clients keep to one short name, which is then shared by their requests.
    #[inline]
    pub fn note_client_id(&self, client_id: Option<&str>) -> Option<Rc<str>> {
        let mut last = self.client_id.borrow_mut();
        if last.as_deref() != client_id {
            let noted = client_id.map(Rc::from);
            if client_id.is_some_and(|id| id.len() > SHARED_BYTES_MAX) {
                return noted;
            }
            *last = noted;
        }
        last.clone()
    }

    /// Have the connection take no request until then.
    pub(crate) fn mute_until(&self, end: Monotonic) {
        self.muted_until.set(self.muted_until.get().max(Some(end)));
    }

    /// Until when the connection is to take no request. Tells it once.
    pub fn take_mute(&self) -> Option<Monotonic> {
        self.muted_until.take()
    }

    /// Name and version of what the client runs; empty if it has not said.
    pub(crate) fn software(&self) -> (String, String) {
        self.software.borrow().as_ref().map(|it| (it.name.clone(), it.version.clone())).unwrap_or_default()
    }

    /// Whether the client is librdkafka, under its own name or that of a wrapper.
    pub(crate) fn is_librdkafka(&self) -> bool {
        self.software.borrow().as_ref().is_some_and(|it| it.is_librdkafka)
    }

    /// Note what the client runs.
    pub fn note_software(&self, name: &str, version: &str) {
        let is_librdkafka =
            name.starts_with("confluent-kafka") || name.contains("rdkafka") || version.contains("rdkafka");
        *self.software.borrow_mut() =
            Some(ClientSoftware { name: shortened(name), version: shortened(version), is_librdkafka });
    }

    /// The line for batches that would wait in `line` if they were alone: behind those of the connection that may still be in a
    /// long one, so that they are appended in order. What comes with a long line is to be kept until they are answered.
    #[must_use]
    pub fn line_behind(&self, line: AppendLine) -> (AppendLine, Option<Rc<()>>) {
        if line == AppendLine::Long || Rc::strong_count(&self.in_long_line) > 1 {
            (AppendLine::Long, Some(Rc::clone(&self.in_long_line)))
        } else {
            (AppendLine::Short, None)
        }
    }

    /// Keep memory for the answer that is being built until the client has taken it.
    pub fn keep_for_answer(&self, memory: Permit) {
        self.answer_memory.borrow_mut().push(memory);
    }

    /// What was kept for the answer that has been built.
    pub(crate) fn take_for_answer(&self) -> Vec<Permit> {
        self.answer_memory.take()
    }

    /// Whether the connection takes no more requests.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.ending.get()
    }

    /// Have the connection take no more requests, and those that wait for something be answered.
    pub fn begin_end(&self) {
        self.ending.set(true);
        self.end_began.notify_all();
    }

    /// Wait until the connection takes no more requests.
    pub async fn end_begun(&self) {
        while !self.is_ending() {
            self.end_began.notified().await;
        }
    }
}

/// For the log, beside the address.
impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.user(), self.listener)?;
        if let Some(client_id) = &*self.client_id.borrow() {
            write!(f, " as {:?}", shortened(client_id))?;
        }
        if let Some(ClientSoftware { name, version, .. }) = &*self.software.borrow() {
            write!(f, " with {name} {version}")?;
        }
        Ok(())
    }
}

impl Principal {
    /// The name of the user.
    #[must_use]
    pub const fn name(&self) -> &str {
        match self {
            Self::Anonymous => "ANONYMOUS",
        }
    }
}

/// As Kafka writes it.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name())
    }
}

/// As much of a client's words as is kept for the log.
fn shortened(text: &str) -> String {
    text.chars().take(KEPT_CHARS_MAX).collect()
}

const KEPT_CHARS_MAX: usize = 100;

/// A longer name of a client is not kept between its requests.
pub(crate) const SHARED_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> Session {
        let address = |text: &str| text.parse().expect("an address");
        Session::new(7, Arc::from("OUT"), address("10.0.0.1:9092"), address("10.0.0.2:5000"))
    }

    #[test]
    fn the_log_says_what_the_client_has_said() {
        let session = session();
        assert_eq!(session.to_string(), "User:ANONYMOUS on OUT");
        session.note_client_id(Some("a\nb"));
        session.note_software("librdkafka", &"9".repeat(1000));
        let version = "9".repeat(KEPT_CHARS_MAX);
        let expected = format!("User:ANONYMOUS on OUT as \"a\\nb\" with librdkafka {version}");
        assert_eq!(session.to_string(), expected);
    }

    #[test]
    fn who_follows_a_long_one_waits_behind_it() {
        let session = session();
        let line = |line| session.line_behind(line);
        assert!(matches!(line(AppendLine::Short), (AppendLine::Short, None)));
        let (_, first) = line(AppendLine::Long);
        let (_, second) = line(AppendLine::Short);
        drop(first);
        assert_eq!(line(AppendLine::Short).0, AppendLine::Long, "the second is still there");
        drop(second);
        assert_eq!(line(AppendLine::Short).0, AppendLine::Short);
    }

    #[test]
    fn requests_of_one_client_share_its_name() {
        let session = session();
        let first = session.note_client_id(Some("a")).expect("a name");
        let second = session.note_client_id(Some("a")).expect("a name");
        assert!(Rc::ptr_eq(&first, &second));
        assert_eq!(session.note_client_id(Some("b")).as_deref(), Some("b"));
        assert_eq!(session.note_client_id(None), None);
        let long = "x".repeat(30_000);
        assert_eq!(session.note_client_id(Some(&long)).as_deref(), Some(&*long));
        assert_eq!(session.to_string(), "User:ANONYMOUS on OUT", "it takes no memory of an idle connection");
    }
}
