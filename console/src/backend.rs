//! What the console needs from the broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ::security::Principal;
use ::security::acl::{Acls, Action, Authorizer, Operation, ResourceType};
use ::security::sasl::ScramUsers;
use admin::Caller;
use bytes::Bytes;

use crate::Result;

/// The subject of a question that is a Kafka request. The request and its response are frames with their size prefix.
pub const KAFKA_SUBJECT: &str = "kafka";

/// The broker. Every method may block, and has a timeout.
pub trait Backend: Send + Sync + 'static {
    /// Check and audit a login. Returns the user, and for a token how long it stays valid.
    fn log_in(
        &self,
        listener: &'static str,
        caller: &Caller,
        attempt: Attempt,
    ) -> Result<(Principal, Option<Duration>)>;

    /// The current users and ACLs.
    fn rules(&self) -> Result<Rules>;

    /// Add an event to the audit log.
    fn audit(&self, user: &User, event: Event);

    /// The registered brokers.
    fn nodes(&self) -> Result<Vec<Node>>;

    /// Ask each of `nodes` at the same time, and return their answers in that order. Without a user, the broker itself asks.
    fn ask(
        &self,
        user: Option<&User>,
        nodes: &[i32],
        subject: &str,
        question: &[u8],
        timeout: Duration,
    ) -> Result<Vec<Result<Bytes>>>;

    /// The user's view of queues.
    fn queues(&self, user: &User) -> Result<Box<dyn management::Session>>;
}

/// How a caller tries to log in.
pub enum Attempt {
    /// With an `Authorization` header, or else with its certificate.
    Request(Option<management::Login>),
    /// With the user name and password from the login form.
    Form(String, String),
    /// Through the identity provider. Holds the user that the console has verified, or why there is none.
    Provider(std::result::Result<Principal, &'static str>),
}

/// The authenticated sender of a request.
#[derive(Debug, Clone)]
pub struct User {
    /// Its name.
    pub principal: Principal,
    /// Where this request comes from.
    pub address: SocketAddr,
    /// The listener that received it.
    pub listener: &'static str,
}

/// What the console itself adds to the audit log.
#[derive(Debug)]
pub enum Event {
    /// The ACLs do not allow an operation on the resource with this type and name.
    Denied(Operation, ResourceType, String),
    /// The user has ended a session.
    Logout,
}

/// A registered broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    /// Its node id.
    pub id: i32,
    /// The controller considers it down.
    pub is_fenced: bool,
}

/// A snapshot of the users and ACLs.
#[derive(Clone, Default)]
pub struct Rules {
    /// `None` if everything is allowed.
    pub authorizer: Option<Authorizer>,
    /// All ACLs.
    pub acls: Arc<Acls>,
    /// The stored users.
    pub users: Arc<ScramUsers>,
}

impl Rules {
    /// Whether the ACLs allow an action.
    #[must_use]
    pub fn allow(&self, action: Action<'_>) -> bool {
        self.authorizer.as_ref().is_none_or(|it| it.decide(&self.acls, action).is_allowed())
    }
}
