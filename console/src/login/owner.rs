//! Lets any node serve a login that another node started.
//!
//! The node that sets a cookie is its *owner*, and puts its id at the start of the value. Other nodes ask the owner on every
//! request and keep no copy, so a session that has ended there has ended everywhere.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ::security::Principal;
use ::security::sasl::ScramUsers;
use admin::http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::hash;
use super::oidc::{FlowKey, FlowSecrets};
use super::sessions::Sessions;
use crate::shared::lock;
use crate::{Console, Error, Result};

/// The subject of the questions that [`LoginStore::answer`] answers.
pub const LOGIN_SUBJECT: &str = "login";

const OWNER_TIMEOUT: Duration = Duration::from_secs(3);
/// After a timeout, an owner is not asked for this long, so that its cookies cannot occupy the threads that admit requests.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The sessions and the OIDC key that a node owns.
#[derive(Default)]
#[non_exhaustive]
pub struct LoginStore {
    /// By the name of the listener.
    sessions: Mutex<BTreeMap<&'static str, Sessions>>,
    flow_key: FlowKey,
}

/// A session's `key` is the hash of its cookie, so the cookie itself is never sent between nodes.
#[derive(Serialize, Deserialize)]
enum Question {
    Find { listener: String, key: String },
    Close { listener: String, key: String },
    FlowSecrets { flow: String },
}

impl LoginStore {
    /// Answer the console of any node. `users` must be current. It waits for a lock, so do not call it on a shard.
    pub fn answer(&self, question: &[u8], users: &ScramUsers) -> Result<Vec<u8>> {
        let user = match serde_json::from_slice(question).map_err(Error::bad_request)? {
            Question::Find { listener, key } => {
                lock(&self.sessions).get_mut(&*listener).and_then(|it| it.find(&key, users, Instant::now()))
            }
            Question::Close { listener, key } => {
                lock(&self.sessions).get_mut(&*listener).and_then(|it| it.close(&key))
            }
            Question::FlowSecrets { flow } => {
                return serde_json::to_vec(&self.flow_key.secrets(&flow)).map_err(Error::internal);
            }
        };
        serde_json::to_vec(&user.as_ref().map(Principal::name)).map_err(Error::internal)
    }
}

/// Sends each cookie of one listener to its owner, which may be this node.
pub(super) struct Owners {
    console: Arc<Console>,
    listener: &'static str,
    /// When each registered broker last timed out.
    timeouts: Mutex<BTreeMap<i32, Instant>>,
}

impl Owners {
    pub(super) fn new(console: Arc<Console>, listener: &'static str) -> Self {
        Self { console, listener, timeouts: Mutex::default() }
    }

    /// A random value that this node owns.
    pub(super) fn new_token(&self) -> String {
        format!("{}~{}", self.console.settings.node, ::security::random_text())
    }

    /// Start a session on this node, and return its token.
    pub(super) fn open(&self, principal: Principal, users: &ScramUsers, expires: Instant) -> String {
        let (store, token) = (self.console.logins(), self.new_token());
        lock(&store.sessions).entry(self.listener).or_default().open(hash(&token), principal, users, expires);
        token
    }

    /// The user of a valid session. There is none while the owner is unavailable, so that the user can log in on another node.
    pub(super) fn find(&self, token: &str, users: &ScramUsers) -> Option<Principal> {
        let question = Question::Find { listener: self.listener.to_owned(), key: hash(token) };
        self.ask::<String>(token, &question, users).ok()?.map(|name| Principal::user(&name))
    }

    /// End a session, and return its user. After an error, the session may still be valid.
    pub(super) fn close(&self, token: &str) -> Result<Option<Principal>> {
        let question = Question::Close { listener: self.listener.to_owned(), key: hash(token) };
        Ok(self.ask::<String>(token, &question, &ScramUsers::default())?.map(|name| Principal::user(&name)))
    }

    pub(super) fn flow_secrets(&self, flow: &str) -> Option<FlowSecrets> {
        self.ask(flow, &Question::FlowSecrets { flow: flow.to_owned() }, &ScramUsers::default()).ok()?
    }

    fn ask<A: DeserializeOwned>(
        &self,
        cookie: &str,
        question: &Question,
        users: &ScramUsers,
    ) -> Result<Option<A>> {
        let Some(owner) = cookie.split_once('~').and_then(|(id, _)| id.parse::<i32>().ok()) else {
            return Ok(None);
        };
        let question = serde_json::to_vec(question).map_err(Error::internal)?;
        let answer = if owner == self.console.settings.node {
            self.console.logins().answer(&question, users)
        } else {
            self.ask_other(owner, &question)
        };
        match answer {
            Ok(answer) => serde_json::from_slice(&answer).map_err(Error::internal),
            Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
            // The sender is not authenticated, so it gets no details about the cluster.
            Err(_) => Err(Error::unavailable("the broker that holds the session is unavailable; try again")),
        }
    }

    fn ask_other(&self, owner: i32, question: &[u8]) -> Result<Vec<u8>> {
        if lock(&self.timeouts).get(&owner).is_some_and(|time| time.elapsed() < RETRY_DELAY) {
            return Err(Error::unavailable("the owner timed out recently"));
        }
        let answer = self.console.backend.ask(None, &[owner], LOGIN_SUBJECT, question, OWNER_TIMEOUT)?.pop();
        let answer = answer.ok_or_else(|| Error::internal("an answer is missing"))?;
        if answer.as_ref().is_err_and(|error| error.status == StatusCode::GATEWAY_TIMEOUT) {
            lock(&self.timeouts).insert(owner, Instant::now());
        }
        answer.map(Vec::from)
    }
}
